"""Combines failures and operator actions on two database proxies and replicated shards, during transfers.

The seed determines the steps and their targets, but not the timing of the processes.
"""

import argparse
import random
import tempfile
from pathlib import Path

from .bank import Bank
from .deployment import Deployment
from .steps import NAMES, Steps

STEPS_PER_SEED = 3


def run_seed(deployment, seed, arguments):
    generator = random.Random(seed)
    with Bank(deployment, seed, arguments.delay_ms / 1000) as bank:
        bank.wait_for_progress()
        for name in (arguments.steps or generator.choices(NAMES, k=STEPS_PER_SEED)) * arguments.repeat:
            print(f"seed {seed}: {name}", flush=True)
            getattr(Steps(bank, generator), name)()
            deployment.wait_for_primaries()
            bank.wait_for_progress()

    print(f"seed {seed} passed: {bank.verify()}", flush=True)
    for shard in deployment.shards:
        shard.synchronise()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--diwan", required=True)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=1, help="number of consecutive seeds")
    parser.add_argument("--steps", nargs="+", choices=NAMES, help="run these steps instead of random ones")
    parser.add_argument("--repeat", type=int, default=1, help="number of times that the steps run")
    parser.add_argument("--delay-ms", type=int, default=100, help="pause of each client between its transfers")
    arguments = parser.parse_args()

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        deployment = Deployment(arguments.diwan, Path(directory))
        try:
            for seed in range(arguments.seed, arguments.seed + arguments.count):
                run_seed(deployment, seed, arguments)
        finally:
            deployment.stop()


main()
