"""Compares what stock executors see of Diwan with what they see of xxl-job-admin 2.5.0."""

import argparse
import json
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from pathlib import Path

from .deployment import migrated_node, with_executors
from .differences import PAGE, compare, read_accepted
from .scenarios import KINDS, Scenario, draw
from .trial import Observations, Trial

RECORDING = Path(__file__).parent / "xxl-job-admin-2.5.0.jsonl"
# A scenario spends most of its time waiting.
CONCURRENT_SCENARIOS = 45


def observe(url: str, scenarios: dict[str, Scenario], directory: Path) -> dict[str, Observations]:
    with with_executors(url, directory) as deployment, ThreadPoolExecutor(CONCURRENT_SCENARIOS) as pool:

        def run(scenario: Scenario) -> Observations:
            trial = Trial(deployment)
            try:
                scenario(trial)
                trial.settle()
                return trial.observe()
            except (OSError, LookupError, AssertionError) as error:
                return {"aborted": repr(error)}

        return dict(zip(scenarios, pool.map(run, scenarios.values()), strict=True))


def read_recording() -> dict[str, Observations]:
    return dict(map(json.loads, RECORDING.read_text().splitlines())) if RECORDING.exists() else {}


def record(observed: dict[str, Observations]) -> None:
    rows = sorted({**read_recording(), **observed}.items())
    RECORDING.write_text("".join(json.dumps(row, ensure_ascii=False, separators=(",", ":")) + "\n" for row in rows))


def judge(original: dict[str, Observations], diwan: dict[str, Observations], is_complete: bool) -> bool:
    accepted = read_accepted()
    differences = [difference for name in diwan for difference in compare(name, original[name], diwan[name])]
    unlisted = [difference for difference in differences if not any(row.covers(difference) for row in accepted)]
    unused = [row for row in accepted if is_complete and not any(map(row.covers, differences))]

    for it in unlisted:
        print(f"WRONG: {it.scenario}: {it.field} is {it.diwan}, but {it.original} with XXL-JOB")
    for row in unused:
        print(f"WRONG: {PAGE.name} lists a difference that does not occur: {row}")
    field_count = sum(map(len, diwan.values()))
    print(f"{len(diwan)} scenarios, {field_count} fields, {len(differences) - len(unlisted)} listed and {len(unlisted)} other differences")
    return not unlisted and not unused


def main() -> int:
    parser = argparse.ArgumentParser(prog="interop/check-job-fields", description=__doc__)
    parser.add_argument("--diwan", required=True, metavar="BINARY")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=1, help="number of consecutive seeds")
    parser.add_argument("--only", metavar="PATTERN", help="run the scenarios with these names instead; '*' is all")
    parser.add_argument("--original", metavar="URL", help="use this running xxl-job-admin instead of the recording")
    parser.add_argument("--record", action="store_true", help="store the observations of --original, and do not run Diwan")
    options = parser.parse_args()
    if options.record and not options.original:
        parser.error("--record needs --original")

    if options.only:
        scenarios = {name: scenario for kind in KINDS for name, scenario in kind.items() if fnmatchcase(name, options.only)}
    else:
        scenarios = {name: scenario for seed in range(options.seed, options.seed + options.count) for name, scenario in draw(seed).items()}
    if not scenarios:
        parser.error("no scenario is selected")

    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        original = observe(options.original, scenarios, directory / "original") if options.original else read_recording()
        if aborted := {name: fields for name, fields in original.items() if "aborted" in fields}:
            sys.exit(f"WRONG: scenarios have failed with xxl-job-admin: {aborted}")
        if options.record:
            record(original)
            return 0

        with migrated_node(options.diwan, directory / "node") as url:
            diwan = observe(url, scenarios, directory / "diwan")
    return 0 if judge(original, diwan, options.only == "*") else 1


sys.exit(main())
