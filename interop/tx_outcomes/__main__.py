"""Runs transfers with Seata's stock clients behind NAT, and lets the databases judge each outcome.

The seed determines the client, the database server, the transfers and their disturbances, but not the timing.
"""

import argparse
import contextlib
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from pathlib import Path

from namespaces import isolated
from nat_layout import NatLayout

from . import plan
from .application import Instance
from .books import Books
from .case import Deployment
from .coordinator import Coordinator
from .database import Database
from .history import History
from .kills import START_TIMEOUT_S, Kills
from .scenario import Scenario

PRINTED_LINES_MAX = 50


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="check-tx-outcomes", description=__doc__)
    parser.add_argument("--diwan", type=Path, required=True, help="the binary")
    parser.add_argument("--mysql", type=Path, required=True, help="the directory in which interop/setup has installed MySQL")
    parser.add_argument("--seed", type=int, nargs="+", default=[1], help="the seeds, or the first one with --count")
    parser.add_argument("--count", type=int, default=1, help="number of consecutive seeds")
    parser.add_argument("--client", choices=plan.VERSIONS, help="use this client instead of the seed's")
    parser.add_argument("--database", choices=plan.SERVERS, help="use this server instead of the seed's")
    parser.add_argument("--logs", type=Path, help="keep the logs and the histories below this directory")
    parser.add_argument("--plan", action="store_true", help="only print the transfers")
    return parser.parse_args()


def report(seed: int, label: str, scenario: Scenario, history: History) -> None:
    transfers = {case.transfer.name: case.transfer for case in scenario.cases}
    for subject in dict.fromkeys(violation.subject for violation in history.violations):
        for violation in history.violations:
            if violation.subject == subject:
                print(f"WRONG: seed {seed} ({label}), {subject}: {violation.invariant}: {' '.join(violation.detail.split())[:600]}")
        lines = history.lines(subject)
        if len(lines) > PRINTED_LINES_MAX:
            lines[PRINTED_LINES_MAX - 10 : -9] = ["..."]
        print(f"  {transfers.get(subject, subject)}", *lines, sep="\n  ")


def run_seed(seed: int, label: str, deployment: Deployment, directory: Path) -> bool:
    started = time.monotonic()
    history = deployment.history
    scenario = Scenario(deployment, plan.warm_up(seed), plan.draw(seed))
    try:
        scenario.run()
    finally:
        report(seed, label, scenario, history)
        histories = ["\n".join([str(case.transfer), *history.lines(case.transfer.name)]) for case in scenario.cases]
        (directory / f"seed-{seed}.txt").write_text("\n\n".join(histories) + "\n")

    outcomes = ", ".join(f"{count} {status}" for status, count in Counter(case.outcome for case in scenario.cases).most_common())
    stuck = sum(case.was_stuck for case in scenario.cases)
    verdict = "FAILED" if history.violations else "passed"
    print(f"seed {seed} ({label}) {verdict} in {time.monotonic() - started:.0f} s: {outcomes}; {stuck} were stuck")
    return not history.violations


def run_pair(arguments: argparse.Namespace, directory: Path) -> bool:
    """Runs the seeds of one client and one server on the same processes."""
    version, server = arguments.client, arguments.database
    with contextlib.ExitStack() as running:
        layout = running.enter_context(NatLayout(arguments.diwan, directory))
        database = running.enter_context(Database(server, directory, arguments.mysql))
        database.create_schema()

        instances = [Instance(number, layout.add_application_host(), directory, version, server) for number in range(2)]
        for instance in instances:
            running.enter_context(instance.spawn())
        for instance in instances:
            instance.wait_until_ready(START_TIMEOUT_S, interval_s=0.3)

        coordinator = Coordinator(layout)
        results = []
        for seed in arguments.seed:
            history = History()
            deployment = Deployment(version, coordinator, instances, Books(database), Kills(layout, coordinator, instances, history), history)
            results.append(run_seed(seed, f"client {version}, {server}", deployment, directory))
    return all(results)


def run_all(arguments: argparse.Namespace) -> bool:
    """Starts this program again for each pair of a client and a server, in namespaces of its own."""
    seeds_by_pair = defaultdict(list)
    for seed in sorted({first + offset for first in arguments.seed for offset in range(arguments.count)}):
        seeds_by_pair[arguments.client or plan.version_of(seed), arguments.database or plan.server_of(seed)].append(seed)

    has_passed = True
    for (version, server), seeds in seeds_by_pair.items():
        if arguments.plan:
            for seed in seeds:
                print(f"seed {seed} (client {version}, {server})", *plan.draw(seed), sep="\n  ")
            continue

        with tempfile.TemporaryDirectory() as temporary:
            logs = arguments.logs or Path(temporary)
            logs.mkdir(parents=True, exist_ok=True)
            directory = tempfile.mkdtemp(prefix=f"{version}-{server}-", dir=logs.absolute())
            options = ["--diwan", arguments.diwan, "--mysql", arguments.mysql, "--logs", directory, "--client", version, "--database", server]
            command = [sys.executable, "-u", "-B", "-m", __package__, *options, "--seed", *seeds]
            has_passed &= subprocess.call(isolated([str(word) for word in command])) == 0
    return has_passed


def main() -> None:
    arguments = parse_arguments()
    has_passed = run_pair(arguments, arguments.logs) if os.getpid() == 1 else run_all(arguments)
    sys.exit(0 if has_passed else 1)


main()
