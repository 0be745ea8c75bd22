#!/usr/bin/env python3
"""changed.py BASE: prints the packages whose tests can notice how the working tree differs from the commit BASE."""

import json
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

# A change of these files can alter every build or test.
SHARED_FILES = ("Cargo.toml", ".cargo/", ".config/", ".ci/test-runner")
# This package's tests read the Markdown files, the manifests and deploy/, and follow links to any file.
REPOSITORY_TESTS = "diwan-cli"
PATH_LITERAL = re.compile(r'"[./]*([\w.-]+/[\w./-]*)"')


@dataclass(frozen=True)
class Package:
    name: str
    directory: str
    dependencies: frozenset[str]
    dev_dependencies: frozenset[str]
    # The strings in its source that look like paths, without a leading `../`.
    paths: frozenset[str]

    def reads(self, file: str) -> bool:
        return any(f"/{file}".endswith(f"/{path}") or file.startswith(path.rstrip("/") + "/") for path in self.paths)


def select(packages: list[Package], files: Iterable[str], locked: Iterable[str] = (), *, has_deletions: bool = False) -> set[str]:
    """Returns the packages to test. `locked` names the packages that Cargo.lock now resolves differently."""
    rebuilt = set(locked)
    readers = {REPOSITORY_TESTS} if has_deletions else set()
    for file in files:
        if file.startswith(SHARED_FILES):
            return {package.name for package in packages}

        if file.endswith((".md", "Cargo.toml")) or file.startswith("deploy/"):
            readers.add(REPOSITORY_TESTS)

        owners = [package for package in packages if file.startswith(package.directory + "/")]
        if owners:
            owner = max(owners, key=lambda package: len(package.directory))
            is_test = file.startswith(owner.directory + "/tests/")
            (readers if is_test else rebuilt).add(owner.name)
        if not file.endswith((".rs", "Cargo.toml")):
            # The file can be compiled into the package, as the console is into the node.
            rebuilt.update(package.name for package in packages if package.reads(file))

    rebuilt = with_dependents(rebuilt, {package.name: package.dependencies for package in packages})
    return {
        package.name for package in packages if package.name in rebuilt | readers or package.dev_dependencies & rebuilt
    }


def with_dependents(names: set[str], dependencies: dict[str, frozenset[str]]) -> set[str]:
    while dependents := {name for name, used in dependencies.items() if used & names} - names:
        names = names | dependents
    return names


def changed_third_party(old_lock: str, new_lock: str) -> set[str]:
    """Returns the third-party packages whose entry is new, with the third-party packages that depend on them."""
    old_entries = tomllib.loads(old_lock).get("package", [])
    entries = [entry for entry in tomllib.loads(new_lock)["package"] if "source" in entry]

    dependencies: dict[str, frozenset[str]] = {}
    for entry in entries:
        used = frozenset(dependency.split()[0] for dependency in entry.get("dependencies", []))
        dependencies[entry["name"]] = dependencies.get(entry["name"], frozenset()) | used
    return with_dependents({entry["name"] for entry in entries if entry not in old_entries}, dependencies)


def read_packages() -> list[Package]:
    metadata = json.loads(output_of("cargo", "metadata", "--no-deps", "--format-version=1"))
    sources = [file for file in git_files("ls-files", "--cached", "--others", "--exclude-standard") if file.endswith(".rs")]

    packages = []
    for package in metadata["packages"]:
        directory = Path(package["manifest_path"]).parent.relative_to(metadata["workspace_root"]).as_posix()
        own_sources = [Path(file) for file in sources if file.startswith(directory + "/")]
        text = "".join(source.read_text() for source in own_sources if source.exists())

        used = frozenset(dependency["name"] for dependency in package["dependencies"] if dependency["kind"] != "dev")
        used_by_tests = frozenset(dependency["name"] for dependency in package["dependencies"]) - used
        packages.append(Package(package["name"], directory, used, used_by_tests, frozenset(PATH_LITERAL.findall(text))))
    return packages


def git_files(command: str, *arguments: str) -> list[str]:
    return output_of("git", command, "-z", *arguments).split("\0")[:-1]


def output_of(*command: str) -> str:
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        sys.exit(f"failed: {' '.join(command)}")
    return result.stdout


def main(base: str) -> None:
    files = git_files("diff", "--name-only", "--no-renames", base, "--")
    files += git_files("ls-files", "--others", "--exclude-standard")
    locked = changed_third_party(output_of("git", "show", f"{base}:Cargo.lock"), Path("Cargo.lock").read_text())

    has_deletions = not all(Path(file).exists() for file in files)
    for name in sorted(select(read_packages(), files, locked, has_deletions=has_deletions)):
        print(name)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
