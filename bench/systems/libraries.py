"""Comparisons in which one program measures several libraries, and alternates between them itself."""

from collections.abc import Callable, Mapping

from runner.benchmark import Run
from runner.results import Figures, Table


def compare_libraries(run: Run, title: str, measure: Callable[[], Mapping[str, Figures]]) -> None:
    """Adds a table. `measure` runs one round, and returns the figures of each library."""
    table = Table(title, [])
    for number in range(run.results.conditions.rounds):
        print(f"{title}: round {number + 1}")
        libraries = measure()

        table.products = list(libraries)
        for library, figures in libraries.items():
            table.add(library, figures)
    run.results.tables.append(table)
