"""Runs the same scenarios with a stock client against RocketMQ and against three Diwan nodes, and compares all fields.

The seed determines the client, the settings, the messages and the calls, but not the timing.
"""

import argparse
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from namespaces import isolated
from nat_layout import NatLayout

from . import plan, systems
from .differences import Difference, compare, read_assignments, show
from .jvm import Jvm, Thrown
from .run import Run
from .systems import DIWAN, System

CONCURRENT_SCENARIOS = 12
SHOWN_CHARACTERS_MAX = 400
ABORTED = "aborted"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="check-mq-fields", description=__doc__)
    parser.add_argument("--diwan", type=Path, required=True, help="the binary")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--count", type=int, default=1, help="number of consecutive seeds")
    parser.add_argument("--client", choices=plan.CLIENTS, help="use this client instead of the seed's")
    names = [scenario.name for scenario in plan.SCENARIOS]
    parser.add_argument("--only", nargs="+", choices=names, metavar="SCENARIO", help=f"run only these of: {', '.join(names)}")
    parser.add_argument("--logs", type=Path, help="keep the logs and all observations below this directory")
    return parser.parse_args()


class Seed:
    """Runs scenarios, and keeps their observations by scenario and system."""

    def __init__(self, number: int, client: str, jvms: list[Jvm], compared: list[System]) -> None:
        self._number = number
        self._client = client
        self._jvms = jvms
        self._systems = compared
        self.observations: dict[str, dict[str, dict[str, object]]] = defaultdict(dict)
        self.diwan_runs: dict[str, Run] = {}
        self.durations_s: dict[str, int] = {}

    def run(self, scenarios: Sequence[plan.Scenario]) -> None:
        with ThreadPoolExecutor(CONCURRENT_SCENARIOS * len(self._systems)) as pool:
            pairs = [(scenario, system) for scenario in scenarios for system in self._systems]
            runs = [pool.submit(self._run_one, scenario, system) for scenario, system in pairs if scenario.runs_on(system.name)]
        for run in runs:
            run.result()

    def _run_one(self, scenario: plan.Scenario, system: System) -> None:
        started = time.monotonic()
        run = Run(system, self._jvms, self._client, scenario.name, self._number)
        try:
            with run.started():
                scenario.function(run)
        except (Thrown, AssertionError, OSError, LookupError) as error:
            run.record(ABORTED, repr(error))

        self.durations_s[f"{scenario.name} on {system.name}"] = round(time.monotonic() - started)
        self.observations[scenario.name][system.name] = run.observations()
        if system.name == DIWAN:
            self.diwan_runs[scenario.name] = run


def observe(arguments: argparse.Namespace, client: str, scenarios: list[plan.Scenario]) -> Seed:
    directory = arguments.logs
    with contextlib.ExitStack() as running:
        layout = NatLayout(arguments.diwan, directory, systems.DIWAN_SETTINGS)
        hosts = [layout.add_application_host() for _ in range(2)]
        jvms = [running.enter_context(Jvm(host, client, directory / f"client-{host.ip}")) for host in hosts]
        originals = [running.enter_context(systems.rocketmq(release, directory, {host.ip for host in hosts})) for release in plan.releases_of(client)]
        diwan = systems.diwan(running.enter_context(layout))

        seed = Seed(arguments.seed, client, jvms, [*originals, diwan])
        seed.run([scenario for scenario in scenarios if not scenario.stops_a_node])
        if later := [scenario for scenario in scenarios if scenario.stops_a_node]:
            systems.stop_first_node(layout, diwan)
            seed.run(later)
    return seed


def judge(seed: Seed) -> tuple[list[Difference], int]:
    """Returns the wrong values, and the number of intended differences."""
    assignments = read_assignments()
    wrong, intended_count = [], 0
    for scenario, by_system in seed.observations.items():
        actual = by_system[DIWAN]
        expected = {name: observations for name, observations in by_system.items() if name != DIWAN}
        aborted = {name: observations[ABORTED] for name, observations in by_system.items() if ABORTED in observations}
        if aborted:
            wrong.append(Difference(scenario, (ABORTED,), {name: aborted.get(name, False) for name in expected}, aborted.get(DIWAN, False)))

        for observation, promised in seed.diwan_runs[scenario].promises.items():
            if actual[observation] != promised:
                wrong.append(Difference(scenario, (observation,), {"promised": promised}, actual[observation]))

        for difference in compare(scenario, expected, actual):
            is_consequence = aborted and len(difference.path) <= 1
            if any(assignment.covers(difference) for assignment in assignments):
                intended_count += 1
            elif not is_consequence:
                wrong.append(difference)
    return wrong, intended_count


def report(seed: Seed, wrong: list[Difference]) -> None:
    """Prints one line for all differences that have the same field and values."""
    kinds = defaultdict(list)
    for difference in wrong:
        values = [f"{name}: {show(value):.{SHOWN_CHARACTERS_MAX}}" for name, value in {**difference.expected, DIWAN: difference.actual}.items()]
        text = f"{difference.field or difference.observation}: {' | '.join(values)}"
        kinds[re.sub(rf"\bm\d+\b|{difference.scenario}", "", text)].append((difference, text))

    for instances in kinds.values():
        first, text = instances[0]
        others = sorted({difference.scenario for difference, _ in instances} - {first.scenario})
        print(f"WRONG {first.scenario}, {first.path[0]}: {text}" if first.field else f"WRONG {first.scenario}: {text}")
        if len(instances) > 1:
            print(f"    {len(instances)} times" + (f", also in {', '.join(others)}" if others else ""))

    for scenario in dict.fromkeys(difference.scenario for difference in wrong):
        if choices := seed.diwan_runs[scenario].choices:
            print(f"choices of {scenario}: {choices}")


def run_seed(arguments: argparse.Namespace) -> bool:
    started = time.monotonic()
    client = arguments.client or plan.client_of(arguments.seed)
    scenarios = plan.scenarios_of(arguments.seed, client)
    if arguments.only:
        scenarios = [scenario for scenario in plan.SCENARIOS if scenario.name in arguments.only]

    seed = observe(arguments, client, scenarios)
    (arguments.logs / "observations.json").write_text(json.dumps(seed.observations, indent=1, ensure_ascii=False))
    (arguments.logs / "durations.json").write_text(json.dumps(seed.durations_s, indent=1))
    wrong, intended_count = judge(seed)
    report(seed, wrong)

    count = sum(len(by_system[DIWAN]) for by_system in seed.observations.values())
    print(
        f"seed {arguments.seed} (client {client}) {'FAILED' if wrong else 'passed'} in {time.monotonic() - started:.0f} s: "
        f"{len(scenarios)} scenarios, {count} observations, {intended_count} fields differ as listed, {len(wrong)} are wrong"
    )
    return not wrong


def run_all(arguments: argparse.Namespace) -> bool:
    """Starts this program again for each seed, in namespaces of its own."""
    read_assignments()
    has_passed = True
    for seed in range(arguments.seed, arguments.seed + arguments.count):
        with tempfile.TemporaryDirectory() as temporary:
            logs = arguments.logs or Path(temporary)
            logs.mkdir(parents=True, exist_ok=True)
            directory = tempfile.mkdtemp(prefix=f"seed-{seed}-", dir=logs.absolute())
            # A later option replaces an earlier one.
            command = [sys.executable, "-u", "-B", "-P", "-m", str(__package__), *sys.argv[1:], "--seed", str(seed), "--logs", directory]
            has_passed &= subprocess.call(isolated(command)) == 0
    return has_passed


def main() -> None:
    arguments = parse_arguments()
    has_passed = run_seed(arguments) if os.getpid() == 1 else run_all(arguments)
    sys.exit(0 if has_passed else 1)


main()
