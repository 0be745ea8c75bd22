"""Calls every method of Nacos 3's Java clients on Nacos 3.1 and on Diwan, and compares the results."""

import argparse
import json
import sys
import tempfile
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from . import servers, table
from .areas import AREAS
from .differences import ABSENT, ACCEPTED, Accepted, Difference, compare, find_entry, matches, read_accepted
from .driver import Json, java_driver
from .trial import Run, Trial

RECORDING = Path(__file__).parent / "nacos-3.1.0.jsonl"
RECORDED_CLIENT = "3.2.1"

Results = dict[str, Json]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="interop/check-nacos3", description=__doc__, epilog=f"Areas: {', '.join(AREAS)}.")
    parser.add_argument("--diwan", required=True, metavar="BINARY")
    parser.add_argument("--only", default="*", metavar="AREAS", help="patterns with *, separated by commas")
    parser.add_argument("--client", default=RECORDED_CLIENT, choices=[RECORDED_CLIENT, "3.1.1"], help="version of nacos-client")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--replay", action="store_true", help="use the recording, and do not start Nacos")
    mode.add_argument("--record", action="store_true", help="update the recording, and do not start Diwan")
    parser.add_argument("--write-table", action="store_true", help=f"update {table.PAGE.name}")
    parser.add_argument("--dump", type=Path, metavar="DIRECTORY", help="write each server's raw results and error messages there")
    options = parser.parse_args()

    options.areas = [area for area in AREAS if any(matches(pattern, area) for pattern in options.only.split(","))]
    options.is_complete = len(options.areas) == len(AREAS) and options.client == RECORDED_CLIENT
    if not options.areas:
        parser.error("--only selects no area")
    if options.client != RECORDED_CLIENT and (options.replay or options.record):
        parser.error(f"only the client {RECORDED_CLIENT} has a recording")
    if options.write_table and (options.record or not options.is_complete):
        parser.error(f"--write-table needs a run of all areas on Diwan, with the client {RECORDED_CLIENT}")
    return options


def area_of(call: str) -> str:
    return call.split(" | ")[0]


def read_recording(areas: list[str]) -> Results:
    rows = map(json.loads, RECORDING.read_text().splitlines()) if RECORDING.exists() else ()
    return {call: result for call, result in rows if area_of(call) in areas}


def write_results(path: Path, results: Results) -> None:
    rows = sorted(results.items(), key=lambda row: list(AREAS).index(area_of(row[0])))
    path.write_text("".join(json.dumps(row, ensure_ascii=False, separators=(",", ":")) + "\n" for row in rows))


def observe(options: argparse.Namespace, server: str, is_expected: Callable[[str, Json], bool] | None) -> Results:
    with tempfile.TemporaryDirectory() as name:
        data = Path(name) / server
        running = servers.nacos(data) if server == "nacos" else servers.diwan(options.diwan, data)
        with running, java_driver(options.client, Path(name) / "home") as driver:
            run = Run(driver, server == "nacos", is_expected)
            for area in options.areas:
                trial = Trial(run, area)
                AREAS[area](trial)
                trial.close()
            signatures = set(driver.send("signatures"))

    if options.dump:
        options.dump.mkdir(parents=True, exist_ok=True)
        write_results(options.dump / f"{server}.jsonl", run.raw_results)
    if len(options.areas) == len(AREAS) and (uncalled := signatures - run.called):
        sys.exit("\n".join(f"WRONG: no area calls {signature}" for signature in sorted(uncalled)))
    print(f"{server}: {len(run.results)} calls, of {len(signatures & run.called)} of the clients' {len(signatures)} methods")
    return run.results


def compare_all(nacos: Results, other: Results) -> dict[str, list[Difference]]:
    return {call: compare(call, nacos.get(call, ABSENT), other.get(call, ABSENT)) for call in nacos | other}


def reference_results(options: argparse.Namespace) -> Results:
    if options.client != RECORDED_CLIENT:
        return observe(options, "nacos", None)

    recording = read_recording(options.areas)
    if not options.replay:
        live = observe(options, "nacos", lambda call, result: recording.get(call) == result)
        if changes := [change for found in compare_all(recording, live).values() for change in found]:
            lines = [f"WRONG: {it.call}: {it.field} is {it.diwan:.300} on Nacos, but {it.nacos:.300} in the recording" for it in changes]
            sys.exit("\n".join(lines))
    return recording


def report(differences: dict[str, list[Difference]], accepted: list[Accepted]) -> bool:
    """Prints the differences that are not accepted. Returns true if there is none."""
    wrong: Counter[str] = Counter()
    for call, found in differences.items():
        if unlisted := [difference for difference in found if not find_entry(accepted, difference)]:
            wrong[area_of(call)] += 1
            print(f"WRONG: {call}")
            for difference in unlisted:
                print(f"    {difference.field} is {difference.diwan:.300}, but {difference.nacos:.300} on Nacos")

    same = sum(not found for found in differences.values())
    by_area = f" ({', '.join(f'{area} {count}' for area, count in wrong.items())})" if wrong else ""
    print(f"{len(differences)} calls: {same} same, {len(differences) - same - wrong.total()} accepted, {wrong.total()} wrong{by_area}")
    return not wrong


def stale_patterns(differences: dict[str, list[Difference]], accepted: list[Accepted]) -> list[str]:
    stale = []
    for entry in accepted:
        covered = [difference for found in differences.values() for difference in found if entry.covers(difference)]
        unused = [pattern for pattern in entry.calls if not any(matches(pattern, it.call) for it in covered)]
        unused += [pattern for pattern in entry.fields if not any(matches(pattern, it.field) for it in covered)]
        stale += [f"{ACCEPTED.name} lists a difference that does not occur: {entry.name}: {pattern}" for pattern in unused]
    return stale


def main() -> int:
    options = parse_options()
    if options.record:
        observed = observe(options, "nacos", None)
        write_results(RECORDING, read_recording([area for area in AREAS if area not in options.areas]) | observed)
        return 0

    accepted = read_accepted()
    nacos = reference_results(options)

    def is_expected(call: str, result: Json) -> bool:
        return all(find_entry(accepted, difference) for difference in compare(call, nacos.get(call, ABSENT), result))

    differences = compare_all(nacos, observe(options, "diwan", is_expected))

    problems = []
    if options.is_complete:
        problems = stale_patterns(differences, accepted)
        page = table.render(nacos, differences, accepted)
        if options.write_table:
            table.PAGE.write_text(page)
        elif not table.PAGE.exists() or table.PAGE.read_text() != page:
            problems.append(f"{table.PAGE.name} is out of date. Run interop/check-nacos3 --replay --write-table.")
    for problem in problems:
        print(f"WRONG: {problem}")
    return 0 if report(differences, accepted) and not problems else 1


sys.exit(main())
