"""Builds `diwan` with profile-guided optimisation: an instrumented build, the training loads, and the final build."""

import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from . import ROOT, TARGET
from .build import SHIPPED_PROFILE, run_cargo, select_binaries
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


def build_with_flag(flag: str, target: Path, binaries: Sequence[str], variables: Sequence[str] = ()) -> None:
    """Both builds must select the same packages. Otherwise their symbols differ, and the profile is silently ignored."""
    flags = "\x1f".join([*os.environ.get("RUSTFLAGS", "").split(), flag])
    # Build scripts and macros are instrumented too.
    variables = [*variables, f"CARGO_ENCODED_RUSTFLAGS={flags}", f"LLVM_PROFILE_FILE={os.devnull}"]
    run_cargo([f"--target-dir={target}", *select_binaries(binaries)], variables)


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
    # Without Git, the binary does not contain its commit. A commit that changes no code then keeps the profile.
    build_with_flag("-Cprofile-generate", INSTRUMENTED_TARGET, training_programs, [f"GIT_DIR={os.devnull}"])

    if not PROFILE.exists() or PROFILE.stat().st_mtime < (INSTRUMENTED_PROGRAMS / "diwan").stat().st_mtime:
        record_profile(tool)
    build_with_flag(f"-Cprofile-use={PROFILE}", TARGET, ["diwan"])
