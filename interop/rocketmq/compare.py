#!/usr/bin/env python3
"""Sends the same raw requests to RocketMQ or to three Diwan nodes.

    compare.py record LIBRARIES >observed/VERSION.tsv   prints the observations of the RocketMQ whose jars are in LIBRARIES
    compare.py check DIWAN [SCENARIO...]                compares the observations of a Diwan binary with the tables

Diwan must behave as RocketMQ 5.5.0 does. observed/differences.tsv lists each exception with Diwan's result, and names
the row of the table in docs/reference/mq.md that gives the reason.
"""

import argparse
import sys
import tempfile
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))
from scenarios import SCENARIOS, Context, Observations
from servers import Deployment, diwan_node, rocketmq
from testkit import cluster, eventually

TABLES = Path(__file__).parent / "observed"
CHECK_INTERVAL_MS = 300
ROCKETMQ_SETTINGS = {"autoCreateTopicEnable": "false", "transactionTimeOut": CHECK_INTERVAL_MS, "transactionCheckInterval": CHECK_INTERVAL_MS}
# The long election timeout keeps the leader stable on a slow host.
DIWAN_SETTINGS = f"""create_topics = false
transaction_check_after_ms = {CHECK_INTERVAL_MS}
transaction_check_every_ms = {CHECK_INTERVAL_MS}
[raft]
election_timeout_ms = 3000
"""

# Results by scenario and observation.
Table = dict[tuple[str, str], str]


def observe(deployment: Deployment, selected: Collection[str]) -> Table:
    """Runs the scenarios concurrently, because most of their time is spent waiting."""

    def run(scenario: Callable[[Context], Observations]) -> Table:
        name = scenario.__name__
        context = Context(deployment, deployment.connect(), name, f"{name}_group")
        context.admin.put_topic(context.topic)
        context.admin.put_group(context.group)

        table = {}
        try:
            for observation, result in scenario(context):
                table[name, observation] = str(result)
        except (OSError, LookupError, ValueError, AssertionError) as error:
            table[name, "aborted"] = repr(error)
        return table

    with ThreadPoolExecutor(len(selected)) as pool:
        tables = pool.map(run, [scenario for scenario in SCENARIOS if scenario.__name__ in selected])
        return {key: result for table in tables for key, result in table.items()}


def read_table(name: str, selected: Collection[str]) -> Table:
    rows = (line.split("\t") for line in (TABLES / f"{name}.tsv").read_text().splitlines()[1:])
    return {(scenario, observation): result for scenario, observation, result, *_ in rows if scenario in selected}


def record(libraries: Path, directory: Path, selected: Collection[str]) -> bool:
    with rocketmq(libraries, directory, ROCKETMQ_SETTINGS) as deployment:
        table = observe(deployment, selected)

    print("scenario", "observation", "result", sep="\t")
    for key, result in table.items():
        print(*key, result, sep="\t")
    return all(observation != "aborted" for _, observation in table)


def check(binary: Path, directory: Path, selected: Collection[str]) -> bool:
    nodes, deployments = zip(*(diwan_node(binary, directory / str(number), DIWAN_SETTINGS) for number in range(3)), strict=True)
    with cluster(nodes):
        eventually("the name server lists all nodes", lambda: len(deployments[0].brokers()) == len(nodes))
        actual = observe(deployments[0], selected)

    release_4, release_5, differences = (read_table(name, selected) for name in ("4.9.8", "5.5.0", "differences"))
    expected = release_5 | differences
    wrong = [key for key in expected | actual if actual.get(key) != expected.get(key)]
    for key in wrong:
        print(f"WRONG {': '.join(key)}: {actual.get(key)} | expected: {expected.get(key)} | 4.9.8: {release_4.get(key)}")

    print(f"{len(expected)} observations, {len(differences)} intended differences, {len(wrong)} wrong")
    return not wrong


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["record", "check"])
    parser.add_argument("path", type=Path)
    parser.add_argument("scenarios", nargs="*")
    arguments = parser.parse_args()

    names = {scenario.__name__ for scenario in SCENARIOS}
    if unknown := set(arguments.scenarios) - names:
        parser.error(f"unknown scenarios: {', '.join(sorted(unknown))}")

    action = record if arguments.action == "record" else check
    with tempfile.TemporaryDirectory() as directory:
        return 0 if action(arguments.path.resolve(), Path(directory), arguments.scenarios or names) else 1


if __name__ == "__main__":
    sys.exit(main())
