"""Draws histories of lanes, drains and failures, and lets stock Spring Cloud, Dubbo and SOFARPC callers judge them.

The seed determines the layout, Dubbo's register mode and the steps, but not the timing.
"""

import argparse
import contextlib
import os
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

from namespaces import isolated
from testkit import TIMEOUT_S

from .deployment import CONFIGURATION, LAYOUTS, REGISTER_MODES, START_TIMEOUT_S, Deployment
from .history import TRANSIENT, History
from .judge import Judge
from .model import BASE, Instance, Model


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="check-lanes", description=__doc__)
    parser.add_argument("--diwan", type=Path, required=True, help="the binary")
    parser.add_argument("--seed", type=int, nargs="+", default=[1], help="the seeds, or the first one with --count")
    parser.add_argument("--count", type=int, default=1, help="number of consecutive seeds")
    parser.add_argument("--layout", choices=LAYOUTS, help="use this layout instead of the seed's")
    parser.add_argument("--register-mode", choices=REGISTER_MODES, help="use this register mode of Dubbo instead of the seed's")
    parser.add_argument("--logs", type=Path, help="keep the logs below this directory")
    return parser.parse_args()


def start_permanent_instances(deployment: Deployment, layout: str) -> Model:
    instances = {name: Instance(name, sites[0], is_running=name not in TRANSIENT) for name, sites in deployment.sites.items()}
    model = Model(instances, is_behind_nat=layout == "nat", values={BASE: f"{BASE}/0"})
    deployment.diwan("config", "put", CONFIGURATION, "-", stdin=f"lanes.value={model.values[BASE]}")
    deployment.archive_classes(instances["back-1"])

    for service in ("back", "front"):
        for process in [deployment.spawn(instance) for instance in model.running(service)]:
            process.wait_until_ready(START_TIMEOUT_S, interval_s=0.3)
    return model


def run_group(arguments: argparse.Namespace) -> bool:
    """Runs the seeds of one layout and one register mode with the same nodes and callers."""
    label = f"{arguments.layout}, register mode {arguments.register_mode}"
    has_passed = True
    with contextlib.ExitStack() as running:
        deployment = Deployment(running, arguments.diwan, arguments.logs, arguments.layout, arguments.register_mode)
        model = start_permanent_instances(deployment, arguments.layout)
        judge = Judge(deployment, model)
        judge.wait_for_calls(TIMEOUT_S)

        for seed in arguments.seed:
            print(f"seed {seed} ({label})")
            judge.begin(seed)
            History(deployment, model, judge, seed).run()

            verdict = "FAILED" if judge.kinds else "passed"
            print(f"seed {seed} ({label}) {verdict} in {judge.elapsed_s:.0f} s", *judge.kinds, sep="\n  ")
            has_passed &= not judge.kinds
    return has_passed


def run_all(arguments: argparse.Namespace) -> bool:
    """Starts this program again for each pair of a layout and a register mode, in namespaces of its own."""
    groups = defaultdict(list)
    for seed in sorted({first + offset for first in arguments.seed for offset in range(arguments.count)}):
        layout = arguments.layout or LAYOUTS[seed % len(LAYOUTS)]
        groups[layout, arguments.register_mode or REGISTER_MODES[seed % len(REGISTER_MODES)]].append(seed)

    has_passed = True
    for (layout, register_mode), seeds in groups.items():
        with tempfile.TemporaryDirectory() as temporary:
            logs = arguments.logs or Path(temporary)
            logs.mkdir(parents=True, exist_ok=True)
            directory = tempfile.mkdtemp(prefix=f"{layout}-{register_mode}-", dir=logs.absolute())
            options = ["--diwan", arguments.diwan.absolute(), "--logs", directory, "--layout", layout, "--register-mode", register_mode]
            command = [sys.executable, "-u", "-B", "-m", __package__, *options, "--seed", *seeds]
            has_passed &= subprocess.call(isolated([str(word) for word in command])) == 0
    return has_passed


def main() -> None:
    arguments = parse_arguments()
    has_passed = run_group(arguments) if os.getpid() == 1 else run_all(arguments)
    sys.exit(0 if has_passed else 1)


main()
