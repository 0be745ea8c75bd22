"""Builds `diwan` with profile-guided optimisation: an instrumented build, the training loads, and the final build."""

import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from . import ROOT, TARGET
from .build import SHIPPED_PROFILE, select_binaries
from .children import run_command, run_isolated
from .processes import output_of

INSTRUMENTED_TARGET = TARGET / "instrumented"
INSTRUMENTED_PROGRAMS = INSTRUMENTED_TARGET / SHIPPED_PROFILE
# Cargo compiles everything again when this file changes.
PROFILE = INSTRUMENTED_TARGET / "diwan.profdata"


def find_profile_tool() -> Path:
    """Returns the compiler's own `llvm-profdata`. That of another version of LLVM cannot read the raw profiles."""
    tool = Path(output_of("rustc", "--print", "target-libdir", cwd=ROOT).strip()).parent / "bin/llvm-profdata"
    if not tool.exists():
        run_command(["rustup", "component", "add", "llvm-tools"], cwd=ROOT)
    return tool


def build_with_flag(flag: str, target: Path, binaries: Sequence[str]) -> None:
    """Both builds must select the same packages. Otherwise their symbols differ, and the profile is silently ignored."""
    flags = "\x1f".join([*os.environ.get("RUSTFLAGS", "").split(), flag])
    # Build scripts and macros are instrumented too.
    variables = [f"CARGO_ENCODED_RUSTFLAGS={flags}", f"LLVM_PROFILE_FILE={os.devnull}"]
    cargo = ["cargo", "build", "--locked", f"--profile={SHIPPED_PROFILE}", f"--target-dir={target}"]
    run_command(["env", *variables, *cargo, *select_binaries(binaries)], cwd=ROOT)


def record_profile(tool: Path) -> None:
    with tempfile.TemporaryDirectory(dir=INSTRUMENTED_TARGET) as directory:
        training = [sys.executable, "-u", "-m", "runner", "--measure=training", f"--programs={INSTRUMENTED_PROGRAMS}"]
        if not run_isolated(["env", f"LLVM_PROFILE_FILE={directory}/%m.profraw", *training]):
            sys.exit("the training loads have failed; they need Linux with network namespaces")

        # A sparse profile omits the functions that never ran. They are then optimised as usual, and not for size.
        merged = Path(directory, PROFILE.name)
        run_command([tool, "merge", "--sparse", f"--output={merged}", *Path(directory).glob("*.profraw")])
        merged.replace(PROFILE)


def build_optimised_binary(training_programs: Sequence[str]) -> None:
    tool = find_profile_tool()
    build_with_flag("-Cprofile-generate", INSTRUMENTED_TARGET, training_programs)

    if not PROFILE.exists() or PROFILE.stat().st_mtime < (INSTRUMENTED_PROGRAMS / "diwan").stat().st_mtime:
        record_profile(tool)
    build_with_flag(f"-Cprofile-use={PROFILE}", TARGET, ["diwan"])
