"""The results of one system, as they are stored in JSON."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import NamedTuple, Self

DIWAN = "Diwan"


class ReportError(Exception):
    """A fault in a results file or in the page. Its message is one line for the user."""


class Figure(NamedTuple):
    """A measured quantity. More is better if it is a rate, and less is better otherwise."""

    name: str
    unit: str


Figures = dict[Figure, float]


@dataclass
class Row:
    name: str
    unit: str
    # The value of each round, by product.
    values: dict[str, list[float]] = field(default_factory=dict)


@dataclass
class Table:
    title: str
    products: list[str]
    rows: list[Row] = field(default_factory=list)

    def add(self, product: str, figures: Figures) -> None:
        for figure, value in figures.items():
            if not any((row.name, row.unit) == figure for row in self.rows):
                self.rows.append(Row(*figure))
            row = next(row for row in self.rows if (row.name, row.unit) == figure)
            row.values.setdefault(product, []).append(round(value, 3))


@dataclass
class WarmUp:
    product: str
    costs: list[float]
    is_steady: bool


@dataclass
class Conditions:
    commit: str
    date: str
    profile: str
    hardware: str
    software: str
    rounds: int
    seconds: int
    # The paragraph that describes the benchmark as it was at that commit.
    method: str


@dataclass
class Results:
    conditions: Conditions
    tables: list[Table] = field(default_factory=list)
    warm_ups: list[WarmUp] = field(default_factory=list)
    # The share of the processors' time that the hypervisor withheld.
    stolen_share: float = 0

    def write(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(asdict(self), indent=1, ensure_ascii=False) + "\n")

    @classmethod
    def read(cls, path: Path) -> Self:
        stored = json.loads(path.read_text())
        tables = [Table(table["title"], table["products"], [Row(**row) for row in table["rows"]]) for table in stored["tables"]]
        warm_ups = [WarmUp(**warm_up) for warm_up in stored["warm_ups"]]
        return cls(Conditions(**stored["conditions"]), tables, warm_ups, stored["stolen_share"])
