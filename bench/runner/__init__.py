"""The parts of `bench/run` that all benchmarks share. The benchmarks themselves are in `systems`."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BENCH = ROOT / "bench"
INTEROP = ROOT / "interop"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
