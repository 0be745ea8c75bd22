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

from systems import BENCHMARKS, EXCERPTS

from . import INTEROP, TARGET, machine
from .benchmark import Run
from .build import SHIPPED_PROFILE, Source, build, find_build_override, find_missing_programs
from .children import Interrupted, raise_on_stop_signals, run_command, run_isolated
from .optimise import build_optimised_binary
from .publish import PUBLISHED_ROUNDS_MIN, PUBLISHED_SECONDS_MIN, check_report, publish, write_report
from .report import format_results
from .results import Conditions, ReportError, Results
from .scratch import DATA_PREFIX, SCRATCH, lock_scratch

IDLE_CORES_MAX = 0.1
RUNNABLE = BENCHMARKS | EXCERPTS


def parse_peer(text: str) -> tuple[str, Path]:
    name, _, path = text.partition("=")
    if name not in ("mosn", "baseline") or not Path(path).is_file():
        raise argparse.ArgumentTypeError("expected mosn=PATH or baseline=PATH, where PATH is a file")
    return name, Path(path).resolve()


def parse_build(text: str) -> tuple[str, Path]:
    name, _, path = text.partition("=")
    if not path or not Path(path).is_dir():
        raise argparse.ArgumentTypeError("expected NAME=DIRECTORY")
    return name, Path(path).resolve()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("systems", nargs="*", metavar="SYSTEM", help=f"any of {', '.join(BENCHMARKS)}; all by default. Also {', '.join(EXCERPTS)}")
    parser.add_argument("--rounds", type=int, default=PUBLISHED_ROUNDS_MIN)
    parser.add_argument("--seconds", type=int, default=PUBLISHED_SECONDS_MIN, help="the duration of one case in one round")
    parser.add_argument("--quick", action="store_true", help="only check that the benchmarks work: one short round with little data")
    parser.add_argument("--programs", type=Path, metavar="DIRECTORY", help="use these binaries, such as target/debug, instead of building them")
    parser.add_argument("--peer", type=parse_peer, action="append", default=[], metavar="NAME=PATH", help="the program of a peer without a package")
    parser.add_argument("--build", type=parse_build, action="append", default=[], metavar="NAME=DIRECTORY", help="another build for `builds`")
    parser.add_argument("--check", action="store_true", help="only verify that the published page matches bench/results")
    parser.add_argument("--report", action="store_true", help="only generate the published page from bench/results")
    parser.add_argument("--optimise", action="store_true", help="only build target/dist/diwan, as a release does")
    parser.add_argument("--list", action="store_true", help="only print the systems")
    # The process that has been started in a network namespace measures this system.
    parser.add_argument("--measure", help=argparse.SUPPRESS)
    parser.add_argument("--built-commit", help=argparse.SUPPRESS)
    arguments = parser.parse_args()

    if unknown := [system for system in arguments.systems if system not in RUNNABLE]:
        parser.error(f"unknown system {unknown[0]}; choose from {', '.join(RUNNABLE)}")
    if "mesh-baseline" in arguments.systems and "baseline" not in dict(arguments.peer):
        parser.error("mesh-baseline needs --peer baseline=PATH, where PATH is another diwan")
    if min(arguments.rounds, arguments.seconds) < 1:
        parser.error("--rounds and --seconds must be positive")
    if arguments.quick:
        arguments.rounds = arguments.seconds = 1
    return arguments


def prepare(systems: list[str], arguments: argparse.Namespace) -> Source:
    """Does all that needs the network or the processors, so that the machine is idle afterwards."""
    benchmarks = [RUNNABLE[system] for system in systems]
    programs = {program for benchmark in benchmarks for program in benchmark.programs}
    if arguments.programs and (missing := find_missing_programs(arguments.programs, programs)):
        sys.exit(f"{arguments.programs} lacks these programs: {', '.join(missing)}; build them, or omit --programs")

    parts = {part for benchmark in benchmarks for part in benchmark.parts}
    run_command([INTEROP / "setup", "namespaces", *sorted(parts)])
    for benchmark in benchmarks:
        benchmark.install()

    source = Source.record()
    if arguments.programs is None:
        build(programs - {"diwan"})
        if "diwan" in programs:
            build_optimised_binary(EXCERPTS["training"].programs)
    return source


def measure(system: str, arguments: argparse.Namespace) -> None:
    """Runs one benchmark. This process is the first one in its namespaces, so no server outlives it."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    programs = (arguments.programs or TARGET / SHIPPED_PROFILE).resolve()

    with tempfile.TemporaryDirectory(prefix=DATA_PREFIX, dir=SCRATCH) as work:
        conditions = Conditions(
            commit=arguments.built_commit,
            date=datetime.date.today().isoformat(),
            profile=programs.name,
            hardware=machine.describe_hardware(SCRATCH),
            software=machine.describe_software(),
            rounds=RUNNABLE[system].limit_rounds(arguments.rounds),
            seconds=arguments.seconds,
            method=" ".join(RUNNABLE[system].method.split()),
        )
        run = Run(programs, Path(work), Results(conditions), arguments.quick, dict(arguments.peer), dict(arguments.build))

        before = machine.cpu_times()
        with run.scope():
            RUNNABLE[system].measure(run)
        after = machine.cpu_times()

    run.results.stolen_share = round((after.stolen - before.stolen) / (after.total - before.total), 3)
    run.results.write(SCRATCH / f"{system}.json")


def find_obstacle_to_publishing(arguments: argparse.Namespace, source: Source) -> str | None:
    if arguments.quick:
        return "a quick run has less data and load than its tables state"
    if arguments.programs:
        return "the binaries were not built by this command"
    if arguments.rounds < PUBLISHED_ROUNDS_MIN or arguments.seconds < PUBLISHED_SECONDS_MIN:
        return "the run is too short"
    if variable := find_build_override(os.environ):
        return f"{variable} is set"
    if obstacle := source.find_obstacle_to_publishing():
        return obstacle
    if (cores := machine.count_busy_cores(seconds=5)) > IDLE_CORES_MAX:
        return f"other processes use {cores:.1f} cores"
    return None


def run_system(system: str, arguments: argparse.Namespace, source: Source) -> bool:
    """Measures a system in a network that has only loopback, because some peers listen on all addresses."""
    obstacle = "it has no section on the page" if system in EXCERPTS else find_obstacle_to_publishing(arguments, source)
    print(f"== {system}" + (f" (not published: {obstacle})" if obstacle else ""))

    if not run_isolated([sys.executable, "-u", "-m", "runner", "--measure", system, "--built-commit", source.commit or "unknown", *sys.argv[1:]]):
        return False

    print(f"\n{format_results(system, Results.read(SCRATCH / f'{system}.json'))}\n")

    # The benchmark reads scripts and configurations from the working tree while it runs.
    if obstacle := obstacle or source.find_obstacle_to_publishing():
        print(f"{system} is not published: {obstacle}")
        return True

    try:
        publish(SCRATCH / f"{system}.json", BENCHMARKS)
    except ReportError as error:
        print(error, file=sys.stderr)
        return False
    return True


def run_systems(arguments: argparse.Namespace) -> None:
    systems = arguments.systems or list(BENCHMARKS)
    source = prepare(systems, arguments)
    if failed := [system for system in systems if not run_system(system, arguments, source)]:
        sys.exit(f"these benchmarks have failed: {', '.join(failed)}")


def build_release() -> None:
    run_command([INTEROP / "setup", "namespaces"])
    build_optimised_binary(EXCERPTS["training"].programs)


def main() -> None:
    arguments = parse_arguments()
    if arguments.list:
        print(*BENCHMARKS, sep="\n")
    elif arguments.check:
        check_report(BENCHMARKS)
    elif arguments.report:
        write_report(BENCHMARKS)
    elif arguments.measure:
        measure(arguments.measure, arguments)
    else:
        raise_on_stop_signals()
        with lock_scratch():
            if arguments.optimise:
                build_release()
            else:
                run_systems(arguments)


try:
    main()
except ReportError as error:
    sys.exit(str(error))
except subprocess.CalledProcessError as error:
    print(f"cannot prepare the benchmarks: {error}", file=sys.stderr)
    sys.exit(error.returncode)
except Interrupted as interruption:
    print(interruption, file=sys.stderr)
    sys.exit(interruption.exit_code)
