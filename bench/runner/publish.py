"""Generates the page of results and its chart from the files in bench/results."""

from collections.abc import Mapping
from pathlib import Path

from . import BENCH, ROOT
from .benchmark import Benchmark, Headline
from .chart import TITLE, draw_chart
from .report import advantage, format_results, replace_block
from .results import Results

RESULTS = BENCH / "results"
PAGE = ROOT / "docs/reference/benchmarks.md"
CHART = ROOT / "docs/images/benchmarks.svg"


def headline_ratio(headline: Headline, results: Results) -> float:
    rows = (row for table in results.tables for row in table.rows if row.name == headline.row and headline.peer in row.values)
    ratio = next((advantage(row, headline.peer) for row in rows), None)
    if ratio is None:
        raise ValueError(f"the results lack the comparison {headline}")
    return ratio


def generate_files(benchmarks: Mapping[str, Benchmark], directory: Path = RESULTS) -> dict[Path, str]:
    """Returns the content of the page and of the chart. The block of a system without results is left alone."""
    page = PAGE.read_text()
    ratios = {}
    for system, benchmark in benchmarks.items():
        path = directory / f"{system}.json"
        if not path.exists():
            continue

        results = Results.read(path)
        page = replace_block(page, system, format_results(system, benchmark.method, results))
        if benchmark.headline:
            ratios[benchmark.headline.label] = headline_ratio(benchmark.headline, results)

    if not ratios:
        return {PAGE: page}
    return {PAGE: replace_block(page, "chart", f"![{TITLE}](../images/{CHART.name})"), CHART: draw_chart(ratios)}
