"""Finds the differences between observations, and looks them up in the table of intended differences.

The table, with the reasons, is in docs/reference/mq.md. Each row of rocketmq/observed/differences.tsv assigns observations
to one of its features. The rows of this check have the scenario `fields:PATTERN`, and `*` in their columns matches any text.
"""

import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

ASSIGNMENTS = Path(__file__).parents[1] / "rocketmq/observed/differences.tsv"
REFERENCE = Path(__file__).parents[2] / "docs/reference/mq.md"
ABSENT = "<absent>"


class Difference(NamedTuple):
    scenario: str
    # The observation, followed by the names of the nested fields.
    path: tuple[str, ...]
    # The values by release of RocketMQ.
    expected: Mapping[str, Any]
    actual: Any

    @property
    def field(self) -> str:
        return ".".join(self.path[1:])

    @property
    def observation(self) -> str:
        return f"{self.path[0]}: {self.field}" if self.field else self.path[0]


class Assignment(NamedTuple):
    scenario: str
    observation: str
    result: str
    feature: str

    def covers(self, difference: Difference) -> bool:
        texts = (f"fields:{difference.scenario}", difference.observation, show(difference.actual))
        return all(re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text, re.DOTALL) for pattern, text in zip(self, texts, strict=False))


def show(value: object) -> str:
    """Quotes all strings except shapes, so that the string "1" differs from the number."""
    is_shape = isinstance(value, str) and re.fullmatch(r"<[^<]*>", value)
    return str(value) if is_shape else json.dumps(value, ensure_ascii=False, sort_keys=True)


def compare(scenario: str, expected: Mapping[str, Any], actual: Any, path: tuple[str, ...] = ()) -> Iterator[Difference]:
    """Yields the innermost fields whose value in `actual` is that of no release in `expected`."""
    if actual in expected.values():
        return

    fields = _fields_of(actual)
    comparable = {release: _fields_of(value) for release, value in expected.items() if _is_same_kind(value, actual)}
    if not fields or not comparable:
        yield Difference(scenario, path, expected, actual)
        return

    for name in dict.fromkeys(name for source in (*comparable.values(), fields) for name in source):
        values = {release: source.get(name, ABSENT) for release, source in comparable.items()}
        yield from compare(scenario, values, fields.get(name, ABSENT), (*path, name))


def _fields_of(value: Any) -> dict[str, Any]:
    if isinstance(value, list):
        return {str(index): item for index, item in enumerate(value)}
    return value if isinstance(value, dict) else {}


def _is_same_kind(first: Any, second: Any) -> bool:
    """A result and an exception have no fields in common, and neither have lists of different lengths."""
    if isinstance(first, dict) and isinstance(second, dict):
        return ("exception" in first) == ("exception" in second)
    return isinstance(first, list) and isinstance(second, list) and len(first) == len(second)


def read_assignments() -> list[Assignment]:
    """Raises an AssertionError if a row names a feature for which the reference gives no reason."""
    assignments = [Assignment(*line.split("\t")) for line in ASSIGNMENTS.read_text().splitlines()[1:]]

    section = REFERENCE.read_text().partition("\n## Differences from RocketMQ\n")[2].partition("\n## ")[0]
    features = re.findall(r"^\| (.+?) \| .+ \| .+ \|$", section, re.MULTILINE)
    if missing := sorted({assignment.feature for assignment in assignments} - set(features)):
        raise AssertionError(f"WRONG: {ASSIGNMENTS.name} names features that the table of differences in {REFERENCE.name} lacks: {missing}")
    return assignments
