"""Builds Diwan, installs its peers, and runs benchmarks. bench/README.md describes the method.

A full run of the committed code on an idle machine is published: it replaces the system's file in bench/results and its
tables in docs/reference/benchmarks.md. Any other run prints its tables, and writes its results to target/bench.
"""

import argparse
import datetime
import os
import resource
import subprocess
import sys
import tempfile
from pathlib import Path

from systems import BENCHMARKS

from . import INTEROP, ROOT, TARGET, machine
from .benchmark import Run
from .publish import RESULTS, generate_files, headline_ratio
from .report import format_results
from .results import Conditions, Results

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
PUBLISHED_ROUNDS_MIN = 5
SECONDS_DEFAULT = 5
IDLE_CORES_MAX = 0.1
SCRATCH = TARGET / "bench"


def parse_peer(text: str) -> tuple[str, Path]:
    name, _, path = text.partition("=")
    if name != "mosn" or not Path(path).is_file():
        raise argparse.ArgumentTypeError("expected mosn=PATH, where PATH is a file")
    return name, Path(path).resolve()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("systems", nargs="*", metavar="SYSTEM", help=f"any of {', '.join(BENCHMARKS)}; all by default")
    parser.add_argument("--rounds", type=int, default=PUBLISHED_ROUNDS_MIN)
    parser.add_argument("--seconds", type=int, default=SECONDS_DEFAULT, help="the duration of one case in one round")
    parser.add_argument("--quick", action="store_true", help="only check that the benchmarks work: one short round with little data")
    parser.add_argument("--programs", type=Path, metavar="DIRECTORY", help="use these binaries, such as target/debug, instead of building them")
    parser.add_argument("--peer", type=parse_peer, action="append", default=[], metavar="NAME=PATH", help="the program of a peer without a package")
    parser.add_argument("--check", action="store_true", help="only verify that the published page matches bench/results")
    parser.add_argument("--report", action="store_true", help="only generate the published page from bench/results")
    parser.add_argument("--list", action="store_true", help="only print the systems")
    # The process that has been started in a network namespace measures this system.
    parser.add_argument("--measure", help=argparse.SUPPRESS)
    arguments = parser.parse_args()

    if unknown := [system for system in arguments.systems if system not in BENCHMARKS]:
        parser.error(f"unknown system {unknown[0]}; choose from {', '.join(BENCHMARKS)}")
    if min(arguments.rounds, arguments.seconds) < 1:
        parser.error("--rounds and --seconds must be positive")
    if arguments.quick:
        arguments.rounds = arguments.seconds = 1
    return arguments


def prepare(systems: list[str], arguments: argparse.Namespace) -> None:
    """Does all that needs the network or the processors, so that the machine is idle afterwards."""
    benchmarks = [BENCHMARKS[system] for system in systems]
    parts = {part for benchmark in benchmarks for part in benchmark.parts}
    subprocess.run([INTEROP / "setup", "namespaces", *sorted(parts)], check=True)
    for benchmark in benchmarks:
        benchmark.install()

    if arguments.programs is None:
        build({program for benchmark in benchmarks for program in benchmark.programs})


def build(programs: set[str]) -> None:
    binaries = sorted(programs - OTHER_PROGRAMS.keys())
    selections = [[*(f"--package={package}" for package in PACKAGES), *(f"--bin={binary}" for binary in binaries)]]
    selections += [selection for program, selection in OTHER_PROGRAMS.items() if program in programs]

    for selection in selections:
        subprocess.run(["cargo", "build", "--locked", "--profile", SHIPPED_PROFILE, *selection], cwd=ROOT, check=True)


def measure(system: str, arguments: argparse.Namespace) -> None:
    """Runs one benchmark. This process is the first one in its namespaces, so no server outlives it."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    programs = (arguments.programs or TARGET / SHIPPED_PROFILE).resolve()

    # The directory for temporary files may be in memory, where a sync costs nothing.
    SCRATCH.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="data-", dir=SCRATCH) as work:
        conditions = Conditions(
            commit=machine.describe_commit(),
            date=datetime.date.today().isoformat(),
            profile=programs.name,
            hardware=machine.describe_hardware(SCRATCH),
            software=machine.describe_software(),
            rounds=min(arguments.rounds, BENCHMARKS[system].rounds_max or arguments.rounds),
            seconds=arguments.seconds,
        )
        run = Run(programs, Path(work), Results(conditions), arguments.quick, dict(arguments.peer))

        before = machine.cpu_times()
        with run.scope():
            BENCHMARKS[system].measure(run)
        after = machine.cpu_times()

    run.results.stolen_share = round((after.stolen - before.stolen) / (after.total - before.total), 3)
    run.results.write(SCRATCH / f"{system}.json")


def find_obstacle_to_publishing(arguments: argparse.Namespace) -> str | None:
    if arguments.quick:
        return "a quick run has less data and load than its tables state"
    if arguments.programs:
        return "the binaries were not built by this command"
    if arguments.rounds < PUBLISHED_ROUNDS_MIN or arguments.seconds < SECONDS_DEFAULT:
        return "the run is too short"
    if machine.has_uncommitted_code():
        return "the code has uncommitted changes"
    if (cores := machine.count_busy_cores(seconds=5)) > IDLE_CORES_MAX:
        return f"other processes use {cores:.1f} cores"
    return None


def run_system(system: str, arguments: argparse.Namespace) -> bool:
    """Measures a system in a network that has only loopback, because some peers listen on all addresses."""
    obstacle = find_obstacle_to_publishing(arguments)
    print(f"== {system}" + (f" (not published: {obstacle})" if obstacle else ""))

    user = [] if os.geteuid() == 0 else ["--map-root-user"]
    namespaces = ["unshare", *user, "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if subprocess.run([*namespaces, sys.executable, "-u", "-m", "runner", *sys.argv[1:], "--measure", system]).returncode != 0:
        return False

    benchmark = BENCHMARKS[system]
    results = Results.read(SCRATCH / f"{system}.json")
    print(f"\n{format_results(system, benchmark.method, results)}\n")
    if benchmark.headline:
        print(f"{benchmark.headline.label}: {headline_ratio(benchmark.headline, results):.2f} times Diwan's CPU time\n")

    if obstacle is None:
        results.write(RESULTS / f"{system}.json")
        write_report()
    return True


def write_report() -> None:
    for path, content in generate_files(BENCHMARKS).items():
        path.write_text(content)


def check_report() -> None:
    for path, content in generate_files(BENCHMARKS).items():
        if not path.exists() or path.read_text() != content:
            sys.exit(f"{path.relative_to(ROOT)} does not match bench/results; run `bench/run --report`")


def main() -> None:
    arguments = parse_arguments()
    if arguments.list:
        print(*BENCHMARKS, sep="\n")
    elif arguments.check:
        check_report()
    elif arguments.report:
        write_report()
    elif arguments.measure:
        measure(arguments.measure, arguments)
    else:
        systems = arguments.systems or list(BENCHMARKS)
        try:
            prepare(systems, arguments)
        except subprocess.CalledProcessError as error:
            print(f"cannot prepare the benchmarks: {error}", file=sys.stderr)
            sys.exit(error.returncode)

        if failed := [system for system in systems if not run_system(system, arguments)]:
            sys.exit(f"these benchmarks have failed: {', '.join(failed)}")


main()
