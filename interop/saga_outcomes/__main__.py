"""Runs sagas on three nodes with an HTTP bank and a payment provider, and lets their books judge each outcome.

The seed determines the settings, the transfers and their disturbances, but neither the timing nor the node of a request.
"""

import argparse
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import testkit
from tx_outcomes.history import History

from . import definitions, plan
from .case import statuses
from .cluster import Cluster
from .participants import serve
from .scenario import Scenario

PRINTED_HISTORIES_MAX = 3
PRINTED_LINES_MAX = 50


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="check-saga-outcomes", description=__doc__)
    parser.add_argument("--diwan", type=Path, required=True, help="the binary")
    parser.add_argument("--seed", type=int, nargs="+", default=[1], help="the seeds, or the first one with --count")
    parser.add_argument("--count", type=int, default=1, help="number of consecutive seeds")
    parser.add_argument("--logs", type=Path, help="keep the logs and the histories below this directory")
    parser.add_argument("--plan", action="store_true", help="only print the transfers")
    return parser.parse_args()


def report(seed: int, scenario: Scenario, history: History) -> None:
    """Prints the first violation of each invariant, and the histories of the first transfers among them."""
    counts = Counter(violation.invariant for violation in history.violations)
    examples = [next(violation for violation in history.violations if violation.invariant == invariant) for invariant in counts]
    for violation in examples:
        subjects = f"{violation.subject} and {counts[violation.invariant] - 1} more"
        print(f"WRONG: seed {seed}, {subjects}: {violation.invariant}: {' '.join(violation.detail.split())[:600]}")

    for subject in list(dict.fromkeys(violation.subject for violation in examples))[:PRINTED_HISTORIES_MAX]:
        case = scenario.cases.get(subject)
        print(f"  {case.transfer if case else subject}", *history.lines(subject)[:PRINTED_LINES_MAX], sep="\n  ")


def summarize(scenario: Scenario) -> str:
    cases = scenario.cases.values()
    outcomes = Counter("/".join(filter(None, statuses(case.outcome))) for case in cases if case.outcome)
    verbs = Counter(verb for case in cases for verb in case.applied_verbs)
    receipts = Counter(receipt.outcome for case in cases for receipt in case.receipts)
    return "; ".join(", ".join(f"{count} {name}" for name, count in counts.most_common()) for counts in (outcomes, verbs, receipts) if counts)


def run_seed(seed: int, binary: Path, directory: Path, *, has_waits: bool) -> bool:
    started = time.monotonic()
    drawn = plan.draw(seed, has_waits=has_waits)
    history = History()
    cluster = Cluster(binary, directory, drawn, history)
    scenario = Scenario(drawn, cluster, history)

    with serve(scenario.bank) as bank_url, serve(scenario.provider) as provider_url, testkit.cluster(cluster.nodes):
        machines = definitions.Definitions(bank_url, provider_url, has_waits=has_waits).all()
        check = definitions.check(binary, machines, directory, "--strict")
        assert check.returncode == 0, f"WRONG: the checker rejects the definitions:\n{check.stdout}"
        for machine in machines:
            response = cluster.request("POST", "/machines", machine)
            assert response.status == 200, f"WRONG: cannot store {machine['Name']}: {response}"

        try:
            scenario.run()
        finally:
            report(seed, scenario, history)
            histories = ["\n".join([str(case.transfer), *history.lines(name)]) for name, case in scenario.cases.items()]
            (directory / "histories.txt").write_text("\n\n".join(histories) + "\n")

    verdict = "FAILED" if history.violations else "passed"
    settings = f"logs = {drawn.logs}, keep_ended_ms = {drawn.keep_ended_ms}"
    print(f"seed {seed} ({settings}) {verdict} in {time.monotonic() - started:.0f} s: {summarize(scenario)}")
    return not history.violations


def main() -> None:
    arguments = parse_arguments()
    with tempfile.TemporaryDirectory() as temporary:
        has_waits = definitions.supports_waits(arguments.diwan, Path(temporary))
    if not has_waits:
        print("This binary has no Wait state, so approvals and payments are left out.")

    has_passed = True
    for seed in sorted({first + offset for first in arguments.seed for offset in range(arguments.count)}):
        if arguments.plan:
            print(f"seed {seed}", *plan.draw(seed, has_waits=has_waits).transfers, sep="\n  ")
            continue

        with tempfile.TemporaryDirectory() as temporary:
            logs = arguments.logs or Path(temporary)
            logs.mkdir(parents=True, exist_ok=True)
            directory = Path(tempfile.mkdtemp(prefix=f"seed-{seed}-", dir=logs.absolute()))
            has_passed &= run_seed(seed, arguments.diwan, directory, has_waits=has_waits)
    sys.exit(0 if has_passed else 1)


main()
