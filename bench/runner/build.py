"""Builds the programs, and records the code from which they were built."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from . import ROOT, TARGET
from .children import run_command
from .processes import output_of

SHIPPED_PROFILE = "dist"
PACKAGES = ["diwan-cli", "diwan-bench", "diwan-bench-bindings", "diwan-load", "diwan-kv"]
# The separate workspaces have no shipped profile, and their programs belong next to the others.
SEPARATE_WORKSPACE = [f"--config=profile.{SHIPPED_PROFILE}.inherits='release'", f"--target-dir={TARGET}"]
# The programs that are not binaries of PACKAGES, and the arguments with which Cargo builds them.
OTHER_PROGRAMS = {
    "examples/throughput": ["--package=diwan-service-saga", "--example=throughput"],
    "diwan-bench-guard": ["--manifest-path=bench/guard/Cargo.toml", *SEPARATE_WORKSPACE],
    "diwan-bench-spans": ["--manifest-path=bench/spans/Cargo.toml", "--bin=diwan-bench-spans", *SEPARATE_WORKSPACE],
    "ingest": ["--manifest-path=bench/spans/Cargo.toml", "--bin=ingest", *SEPARATE_WORKSPACE],
}
# Git pathspecs for all files that can affect a measurement. Only tests compile Markdown files in.
CODE = [".", ":!*.md", ":!docs/images", ":!bench/results"]


@dataclass(frozen=True)
class Source:
    """The state of the working tree at the start of the build."""

    root: Path
    # A copy that is not a Git checkout has no commit.
    commit: str | None
    is_clean: bool

    @classmethod
    def record(cls, root: Path = ROOT) -> Self:
        # Git would otherwise use the repository of a parent directory.
        if not (root / ".git").exists():
            return cls(root, None, is_clean=False)

        commit = output_of("git", "rev-parse", "--short=8", "HEAD", cwd=root).strip()
        return cls(root, commit, is_clean=not differs_from(commit, root))

    def find_obstacle_to_publishing(self) -> str | None:
        if self.commit is None:
            return "this copy is not a Git checkout"
        if not self.is_clean:
            return "the code had uncommitted changes at the build"
        if differs_from(self.commit, self.root):
            return f"the code has changed since the build of commit {self.commit}"
        return None


def differs_from(commit: str, root: Path) -> bool:
    changed = output_of("git", "diff", "--name-only", commit, "--", *CODE, cwd=root)
    untracked = output_of("git", "ls-files", "--others", "--exclude-standard", "--", *CODE, cwd=root)
    return bool(changed or untracked)


def find_build_override(environment: Mapping[str, str]) -> str | None:
    """Returns the name of a variable that makes the build differ from that of a release."""
    names = (name for name in environment if name in ("RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS") or name.startswith("CARGO_PROFILE_"))
    return next(names, None)


def find_missing_programs(directory: Path, programs: set[str]) -> list[str]:
    return sorted(name for name in programs if not ((directory / name).is_file() and os.access(directory / name, os.X_OK)))


def select_binaries(binaries: Sequence[str]) -> list[str]:
    return [*(f"--package={package}" for package in PACKAGES), *(f"--bin={binary}" for binary in binaries)]


def run_cargo(selection: Sequence[str], variables: Sequence[str] = ()) -> None:
    run_command(["env", *variables, "cargo", "build", "--locked", f"--profile={SHIPPED_PROFILE}", *selection], cwd=ROOT)


def build(programs: set[str]) -> None:
    """Builds without a profile of training loads, as users build their own programs."""
    binaries = sorted(programs - OTHER_PROGRAMS.keys())
    selections = [select_binaries(binaries)] if binaries else []
    selections += [selection for program, selection in OTHER_PROGRAMS.items() if program in programs]

    for selection in selections:
        run_cargo(selection)
