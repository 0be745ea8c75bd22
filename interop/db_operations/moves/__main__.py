"""Moves a database into other shards during writes and failures, and compares each row with one plain database.

The seed determines the layout, the steps and the statements, but not the timing of the processes.
"""

import argparse
import os
import sys
import tempfile
import time
from pathlib import Path

from .layouts import LAYOUTS, create_layout
from .move import Move, Servers
from .scenario import ENDINGS, Scenario
from .self_test import check_judge
from .steps import STAGES, STEPS

# Central European Time, in which one hour of each year occurs twice.
TIME_ZONE = "CET-1CEST,M3.5.0,M10.5.0/3"


def parse_step(text: str) -> str:
    name, _, stage = text.partition("@")
    if name not in STEPS:
        raise argparse.ArgumentTypeError(f"unknown step {name}")
    if stage and stage not in STEPS[name].stages:
        raise argparse.ArgumentTypeError(f"the stages of {name} are {', '.join(STEPS[name].stages)}")
    return text


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"Steps: {', '.join(STEPS)}. Stages: {', '.join(STAGES)}.")
    parser.add_argument("--diwan", required=True)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=1, help="number of consecutive seeds")
    parser.add_argument("--steps", nargs="*", type=parse_step, metavar="STEP[@STAGE]", help="run these steps instead of random ones")
    parser.add_argument("--layout", choices=LAYOUTS)
    parser.add_argument("--ending", choices=ENDINGS)
    parser.add_argument("--delay-ms", type=int, default=100, help="pause of each client between its transactions")
    parser.add_argument("--self-test", action="store_true", help="after each seed, require that the judge notices damaged rows")
    return parser.parse_args()


def run_seed(servers: Servers, directory: Path, seed: int, arguments: argparse.Namespace) -> None:
    started = time.monotonic()
    scenario = Scenario.draw(seed, arguments.steps, arguments.layout, arguments.ending)
    print(f"seed {seed}: {scenario}")

    directory.mkdir()
    move = Move(arguments.diwan, directory, servers, create_layout(scenario.layout, servers.pairs), seed, arguments.delay_ms / 1000)
    with move.deployed():
        summary = scenario.run(move)
        if arguments.self_test:
            check_judge(move)
    print(f"seed {seed} passed in {time.monotonic() - started:.0f} s: {summary}")


def main() -> None:
    arguments = parse_arguments()
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    os.environ["TZ"] = TIME_ZONE

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        servers = Servers(Path(directory))
        try:
            for seed in range(arguments.seed, arguments.seed + arguments.count):
                run_seed(servers, Path(directory) / f"seed-{seed}", seed, arguments)
        finally:
            servers.stop()


main()
