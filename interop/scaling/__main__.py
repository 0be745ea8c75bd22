"""Scales a cluster with the settings of the Helm chart while stock clients start. A seed adds pods, and draws one more step."""

import argparse
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from namespaces import isolated, start_router

from .release import Invariant, Release
from .steps import GROWING_STEPS, LATER_STEPS, STEPS, check_xids

# The steps that break each invariant with the binary and the chart of release 95008b73.
KNOWN_FAULTS = {
    "add-by-command": {Invariant.STARTS, Invariant.SERVICES, Invariant.PORTS},
    "restart-alone": {Invariant.INSTANCES},
    "miss-rotation": {Invariant.TOKEN},
    "restart-in-turn": {Invariant.LEADERS},
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="interop/check-scaling", description=__doc__)
    parser.add_argument("--diwan", type=Path, required=True, help="the binary")
    parser.add_argument("--chart", type=Path, default=Path(__file__).resolve().parents[2] / "deploy/helm")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=1, help="the number of consecutive seeds")
    parser.add_argument("--steps", help=f"runs these steps, separated by commas: {', '.join(STEPS)}")
    parser.add_argument("--known-faults", action="store_true", help="requires that the faults of release 95008b73 are found")
    parser.add_argument("--work", type=Path, help=argparse.SUPPRESS)
    return parser.parse_args()


def run_steps(options: argparse.Namespace) -> int:
    """Runs one seed inside its namespaces."""
    # Process 1 ignores this signal unless it has a handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    os.environ["HOME"] = str(options.work)
    start_router()

    release = Release(options.diwan, options.chart, options.work, random.Random(options.seed))
    try:
        release.install()
        check_xids(release)
        for name in options.steps.split(","):
            STEPS[name](release)
    finally:
        for invariant, detail in release.violations.items():
            print(f"{'found' if options.known_faults else 'WRONG'} {invariant.name} ({invariant.value}): {detail}")

    if options.known_faults:
        return 0 if KNOWN_FAULTS[options.steps] <= set(release.violations) else 1
    return 1 if release.violations else 0


def run_seed(options: argparse.Namespace, seed: int, steps: str | None) -> bool:
    rng = random.Random(f"steps {seed}")
    steps = steps or f"{rng.choice(list(GROWING_STEPS))},{rng.choice(list(LATER_STEPS))}"
    work = tempfile.mkdtemp(prefix=f"scaling-{seed}-")
    arguments = ["--diwan", str(options.diwan.resolve()), "--chart", str(options.chart.resolve()), "--seed", str(seed), "--steps", steps]
    arguments += ["--known-faults"] if options.known_faults else []

    started = time.monotonic()
    has_passed = subprocess.call(isolated([sys.executable, "-B", "-u", "-m", "scaling", *arguments, "--work", work])) == 0
    if has_passed:
        print(f"ok seed {seed}: {steps} ({time.monotonic() - started:.0f} s)", flush=True)
        shutil.rmtree(work)
    else:
        print(f"FAILED seed {seed}: the logs are in {work}; replay it with interop/check-scaling {' '.join(arguments)}", flush=True)
    return has_passed


def main() -> int:
    options = parse_options()
    if options.work:
        return run_steps(options)

    if options.known_faults:
        results = [run_seed(options, options.seed, steps) for steps in KNOWN_FAULTS]
    else:
        results = [run_seed(options, seed, options.steps) for seed in range(options.seed, options.seed + options.count)]
    return 0 if all(results) else 1


sys.exit(main())
