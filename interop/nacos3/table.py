"""Renders the page of the docs that has one row for each call."""

from collections import Counter
from pathlib import Path

from .areas import AREAS
from .differences import Accepted, Difference, find_entry
from .driver import Json

PAGE = Path(__file__).parents[2] / "docs/reference/nacos-3-clients.md"

INTRODUCTION = """\
# Nacos 3's clients on Diwan

`interop/check-nacos3` calls every public method of Nacos' Java client 3.2.1 and its maintainer client, on Nacos 3.1.0
and on Diwan. Both servers require a login. The check compares the whole result of each call, the class and the code of
each exception, and the events that listeners receive. It ignores times, generated IDs, the order of unordered lists and
the text of error messages.

`interop/check-nacos3 --replay --write-table` generates this page. The reasons come from `interop/nacos3/accepted.toml`.
"""


def render(nacos: dict[str, Json], differences: dict[str, list[Difference]], accepted: list[Accepted]) -> str:
    totals = Counter(call.split(" | ")[0] for call in differences)
    different = Counter(call.split(" | ")[0] for call, found in differences.items() if found)

    lines = [INTRODUCTION, "| Area | Subject | Calls | Same | Different |", "|---|---|--:|--:|--:|"]
    for area, function in AREAS.items():
        lines.append(f"| [{area}](#{area}) | {function.__doc__} | {totals[area]} | {totals[area] - different[area]} | {different[area]} |")

    lines += ["", "## Reasons for the differences", "", "| Name | Reason |", "|---|---|"]
    lines += [f"| {entry.name} | {' '.join(entry.reason.split())} |" for entry in accepted]

    for area in AREAS:
        lines += ["", f"## {area}", "", "| Case | Call | Nacos 3.1 | Diwan |", "|---|---|---|---|"]
        for call, found in differences.items():
            call_area, case, what = call.split(" | ")
            if call_area == area:
                lines.append(f"| {case} | `{what}` | {_outcome(nacos.get(call, {}))} | {_verdict(found, accepted)} |")
    return "\n".join(lines) + "\n"


def _outcome(result: Json) -> str:
    if "error" in result:
        return f"error {result['error'].get('code', '')}".strip()
    if "status" in result:
        return f"status {result['status']}"
    if (events := result.get("events", result.get("eventSet"))) is not None:
        return "1 event" if len(events) == 1 else f"{len(events)} events"
    return str(result["value"]).lower() if isinstance(result.get("value"), bool) else "succeeds"


def _verdict(differences: list[Difference], accepted: list[Accepted]) -> str:
    fields_by_reason: dict[str, set[str]] = {}
    for difference in differences:
        entry = find_entry(accepted, difference)
        field = next(part for part in reversed(difference.field.split(".")) if not part.isdigit())
        fields_by_reason.setdefault(entry.name if entry else "**not accepted**", set()).add(f"`{field}`")
    return "; ".join(f"{', '.join(sorted(fields))}: {reason}" for reason, fields in fields_by_reason.items()) or "same"
