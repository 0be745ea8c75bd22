"""Compares two database proxies with one plain database, on servers whose settings a seed draws.

The seed determines the settings and the statements. Each seed runs all checks, and reports every failure.
"""

import argparse
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from random import Random

from db_operations.servers import create_empty

from . import concurrency, diagnostics, statements
from .deployment import Deployment, deploy
from .servers import ConfiguredDatabase
from .settings import draw
from .trial import Trial

Check = Callable[[Trial], None]

CHECKS: list[Check] = [
    diagnostics.reported_differences,
    statements.acknowledged_writes,
    statements.results,
    statements.repeated_keys,
    statements.table_definitions,
    statements.generated_keys,
    statements.datetime_keys,
    statements.masked_values,
    concurrency.retry_after_lock_timeout,
    concurrency.deadlock_across_shards,
    concurrency.lock_then_insert,
    concurrency.skip_locked,
    concurrency.query_timeout,
    concurrency.session_id_per_proxy,
    concurrency.pinned_connections,
    concurrency.full_pools,
    concurrency.readiness,
    concurrency.transfers,
    # These two change the servers, so they run last.
    diagnostics.reported_grants,
    statements.expired_connections,
]


def run_check(check: Check, deployment: Deployment, seed: int) -> list[str]:
    """Returns the failures. Each check has its own generator, so that it draws the same statements when it runs alone."""
    trial = Trial(deployment, Random(f"{seed} {check.__name__}"))
    try:
        trial.reset_items()
        check(trial)
    except Exception as error:
        frames = traceback.extract_tb(error.__traceback__)
        frame = next((frame for frame in frames if frame.name == check.__name__), frames[-1])
        trial.wrong.append(f"{Path(frame.filename).name}:{frame.lineno}: {type(error).__name__}: {error!s:.500}")
    finally:
        trial.close()
    return trial.wrong


def run_seed(binary: str, seed: int, checks: list[Check], servers: list[ConfiguredDatabase]) -> bool:
    started = time.monotonic()
    drawn = draw(seed)
    print(f"seed {seed}: {drawn}")

    failed = []
    try:
        with tempfile.TemporaryDirectory() as directory, deploy(binary, Path(directory), drawn, servers[0], servers[1:]) as deployment:
            for check in checks:
                if failures := run_check(check, deployment, seed):
                    failed.append(check.__name__)
                for failure in failures:
                    print(f"WRONG seed {seed}, {check.__name__}: {failure}")
    except AssertionError as error:
        failed.append("start")
        print(f"WRONG seed {seed}, start: {error}")

    # A failure can leave prepared branches, whose locks would block the next seed.
    if failed:
        for server in servers:
            server.discard()
    print(f"seed {seed} {'failed ' + ', '.join(failed) if failed else 'passed'} ({time.monotonic() - started:.0f} s)")
    return not failed


def main() -> None:
    names = [check.__name__ for check in CHECKS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--diwan", required=True)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=1, help="number of consecutive seeds")
    parser.add_argument("--only", nargs="+", choices=names, default=names, metavar="CHECK", help=f"run only these of: {', '.join(names)}")
    arguments = parser.parse_args()
    checks = [check for check in CHECKS if check.__name__ in arguments.only]

    # An exit, unlike the default action of the signal, stops the servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        directory = Path(name)
        create_empty(directory / "empty")
        servers = [ConfiguredDatabase(server, directory, directory / "empty") for server in ("plain", "ds_0", "ds_1")]
        try:
            seeds = range(arguments.seed, arguments.seed + arguments.count)
            failed = [seed for seed in seeds if not run_seed(arguments.diwan, seed, checks, servers)]
        finally:
            for server in servers:
                server.discard()

    if undocumented := diagnostics.undocumented_grants():
        print(f"WRONG: docs/guides/db.md does not list these grants of the proxy's account: {undocumented}")
    print(f"{len(seeds) - len(failed)} of {len(seeds)} seeds passed" + (f"; failed: {failed}" if failed else ""))
    sys.exit(1 if failed or undocumented else 0)


main()
