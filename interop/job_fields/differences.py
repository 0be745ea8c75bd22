"""Compares observations, and reads the accepted differences from the table in the docs."""

import json
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from .trial import Observations

PAGE = Path(__file__).parents[2] / "docs/reference/xxl-job-fields.md"


@dataclass(frozen=True)
class Difference:
    """A field with two values. In a row of the table, each part is a pattern with `*`."""

    scenario: str
    field: str
    original: str
    diwan: str

    def covers(self, other: "Difference") -> bool:
        pairs = zip(vars(other).values(), vars(self).values(), strict=True)
        return all(any(fnmatchcase(text, choice) for choice in pattern.split("`, `")) for text, pattern in pairs)


def read_accepted() -> list[Difference]:
    rows = [line.split(" | ")[:4] for line in PAGE.read_text().splitlines() if line.startswith("| `")]
    return [Difference(*(cell.strip("| `") for cell in row)) for row in rows]


def compare(scenario: str, original: Observations, diwan: Observations) -> list[Difference]:
    """Returns the fields that differ. A run that only one side has shows in the number of runs."""

    def show(observations: Observations, field: str) -> str:
        return json.dumps(observations[field], ensure_ascii=False) if field in observations else "absent"

    def is_on_both_sides(field: str) -> bool:
        role, number, *_ = [*field.split("."), ""]
        return not number.isdigit() or all(int(number) <= side.get(f"{role}.runs", 0) for side in (original, diwan))

    fields = filter(is_on_both_sides, {**original, **diwan})
    pairs = (Difference(scenario, field, show(original, field), show(diwan, field)) for field in fields)
    return [pair for pair in pairs if pair.original != pair.diwan]
