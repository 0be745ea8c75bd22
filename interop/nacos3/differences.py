"""Compares two results field by field, and reads the accepted differences."""

import json
import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .driver import Json

ACCEPTED = Path(__file__).parent / "accepted.toml"
ABSENT = object()


@dataclass(frozen=True)
class Difference:
    call: str
    field: str
    nacos: str
    diwan: str


@dataclass(frozen=True)
class Accepted:
    """An entry of accepted.toml. Its patterns may contain `*`."""

    name: str
    reason: str
    calls: list[str]
    fields: list[str]
    nacos: str = "*"
    diwan: str = "*"

    def covers(self, difference: Difference) -> bool:
        return (
            any(matches(pattern, difference.call) for pattern in self.calls)
            and any(matches(pattern, difference.field) for pattern in self.fields)
            and matches(self.nacos, difference.nacos)
            and matches(self.diwan, difference.diwan)
        )


def matches(pattern: str, text: str) -> bool:
    return re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text) is not None


def read_accepted() -> list[Accepted]:
    return [Accepted(name, **entry) for name, entry in tomllib.loads(ACCEPTED.read_text()).items()]


def find_entry(accepted: list[Accepted], difference: Difference) -> Accepted | None:
    return next((entry for entry in accepted if entry.covers(difference)), None)


def compare(call: str, nacos: Json, diwan: Json) -> list[Difference]:
    """Returns the innermost fields that differ. If only one side has failed, the field is `result`."""
    if nacos is ABSENT or diwan is ABSENT or ("error" in nacos) != ("error" in diwan):
        return [Difference(call, "result", _show(nacos), _show(diwan))]
    return [Difference(call, ".".join(path), _show(left), _show(right)) for path, left, right in _unequal([], nacos, diwan)]


def _unequal(path: list[str], left: Json, right: Json) -> Iterator[tuple[list[str], Json, Json]]:
    if isinstance(left, dict) and isinstance(right, dict):
        for name in left | right:
            yield from _unequal([*path, name], left.get(name, ABSENT), right.get(name, ABSENT))
    elif isinstance(left, list) and isinstance(right, list) and len(left) == len(right):
        for index, items in enumerate(zip(left, right, strict=True)):
            yield from _unequal([*path, str(index)], *items)
    elif _show(left) != _show(right):
        yield path, left, right


def _show(value: Json) -> str:
    return "absent" if value is ABSENT else json.dumps(value, ensure_ascii=False, separators=(",", ":"))
