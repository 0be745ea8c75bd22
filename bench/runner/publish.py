"""Generates the page of results and its chart from the files in bench/results."""

import json
import statistics
from collections.abc import Mapping
from pathlib import Path

from . import BENCH, ROOT
from .benchmark import Benchmark, Headline
from .build import SHIPPED_PROFILE
from .chart import TITLE, Comparison, draw_chart
from .report import format_results, replace_block
from .results import DIWAN, ReportError, Results

RESULTS = BENCH / "results"
PAGE = ROOT / "docs/reference/benchmarks.md"
CHART = ROOT / "docs/images/benchmarks.svg"
PUBLISHED_ROUNDS_MIN = 5
PUBLISHED_SECONDS_MIN = 5


def compare_headline(headline: Headline, results: Results) -> Comparison:
    """Returns the medians of the headline's row. A peer or a limit that was added after the run is left out."""
    for row in (row for table in results.tables for row in table.rows if row.name == headline.row):
        medians = {product: statistics.median(values) for product, values in row.values.items()}
        if peers := {peer: medians[peer] for peer in headline.peers if peer in medians}:
            return Comparison(headline.label, medians[DIWAN], peers, medians.get(headline.limit or ""))
    raise ReportError(f"the results lack the comparison {headline}")


def find_unmet_condition(benchmark: Benchmark, results: Results) -> str | None:
    conditions = results.conditions
    rounds_min = benchmark.limit_rounds(PUBLISHED_ROUNDS_MIN)
    if conditions.profile != SHIPPED_PROFILE:
        return f"the profile is {conditions.profile}, not {SHIPPED_PROFILE}"
    if conditions.rounds < rounds_min:
        return f"rounds is {conditions.rounds}, and the minimum is {rounds_min}"
    if conditions.seconds < PUBLISHED_SECONDS_MIN:
        return f"seconds is {conditions.seconds}, and the minimum is {PUBLISHED_SECONDS_MIN}"

    for row in (row for table in results.tables for row in table.rows):
        for product, values in row.values.items():
            if len(values) != conditions.rounds:
                return f"the row {row.name!r} has {len(values)} values for {product} in {conditions.rounds} rounds"
    return None


def read_publishable(path: Path, benchmark: Benchmark) -> Results:
    try:
        results = Results.read(path)
        unmet_condition = find_unmet_condition(benchmark, results)
    except FileNotFoundError:
        raise ReportError(f"{path} is missing; restore it, or run `bench/run {path.stem}`") from None
    except (json.JSONDecodeError, UnicodeDecodeError) as error:
        raise ReportError(f"{path} is not valid JSON: {error}") from None
    except (AttributeError, KeyError, TypeError) as error:
        raise ReportError(f"{path} is not a results file: {error!r}") from None

    if unmet_condition:
        raise ReportError(f"{path} cannot be published: {unmet_condition}")
    return results


def generate_files(benchmarks: Mapping[str, Benchmark], directory: Path = RESULTS) -> dict[Path, str]:
    """Returns the content of the page and of the chart. Each benchmark must have results."""
    page = PAGE.read_text()
    comparisons = []
    for system, benchmark in benchmarks.items():
        results = read_publishable(directory / f"{system}.json", benchmark)
        page = replace_block(page, system, format_results(system, results))
        if benchmark.headline:
            comparisons.append(compare_headline(benchmark.headline, results))

    if not comparisons:
        return {PAGE: page}
    return {PAGE: replace_block(page, "chart", f"![{TITLE}](../images/{CHART.name})"), CHART: draw_chart(comparisons)}


def write_report(benchmarks: Mapping[str, Benchmark], directory: Path = RESULTS) -> None:
    for path, content in generate_files(benchmarks, directory).items():
        path.write_text(content)


def check_report(benchmarks: Mapping[str, Benchmark]) -> None:
    for path, content in generate_files(benchmarks).items():
        if not path.exists() or path.read_text() != content:
            raise ReportError(f"{path.relative_to(ROOT)} does not match bench/results; run `bench/run --report`")


def publish(path: Path, benchmarks: Mapping[str, Benchmark], directory: Path = RESULTS) -> None:
    """Stores the results file of one system, and updates the page."""
    read_publishable(path, benchmarks[path.stem]).write(directory / path.name)

    # Another new system may still be waiting for its first results.
    measured = {system: benchmark for system, benchmark in benchmarks.items() if (directory / f"{system}.json").exists()}
    write_report(measured, directory)
