"""Turns results into the tables of docs/reference/benchmarks.md."""

import math
import re
import statistics
import textwrap

from .results import DIWAN, ReportError, Results, Row, Table

LINE_COLUMNS = 120
STOLEN_SHARE_MAX = 0.05


def format_number(value: float) -> str:
    """Rounds to three significant digits."""
    if value == 0:
        return "0"

    rounded = float(f"{value:.3g}")
    decimals = 2 - math.floor(math.log10(abs(rounded)))
    return f"{rounded:,.{max(decimals, 0)}f}"


def advantage(row: Row, product: str) -> float | None:
    """Returns how many times better Diwan's median is than another product's. Below 1, Diwan loses."""
    if product == DIWAN or DIWAN not in row.values or product not in row.values:
        return None

    own = statistics.median(row.values[DIWAN])
    other = statistics.median(row.values[product])
    if min(own, other) <= 0:
        return None
    return own / other if row.unit.endswith("/s") else other / own


def format_cell(row: Row, product: str) -> str:
    if product not in row.values:
        return ""

    values = row.values[product]
    cell = format_number(statistics.median(values))
    if len(values) > 1:
        cell += f" ({format_number(min(values))} to {format_number(max(values))})"

    ratio = advantage(row, product)
    if ratio is None:
        return cell
    return f"{cell}, {format_number(ratio)}×" if ratio >= 1 else f"{cell}, **{format_number(ratio)}×**"


def format_table(table: Table) -> str:
    lines = [[table.title, *table.products], ["---"] * (len(table.products) + 1)]
    for row in table.rows:
        name = f"{row.name} per second" if row.unit == "/s" else f"{row.name}, {row.unit}"
        lines.append([name, *(format_cell(row, product) for product in table.products)])
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def format_results(system: str, results: Results) -> str:
    conditions = results.conditions
    origin = (
        f"`bench/run {system}` measured commit {conditions.commit} with the profile `{conditions.profile}`. "
        f"Rounds: {conditions.rounds}. Machine: {conditions.hardware}; {conditions.software}. "
        f"The hypervisor withheld {results.stolen_share:.0%} of the CPU time."
    )
    if results.stolen_share > STOLEN_SHARE_MAX:
        origin += " The rates and latencies in this section are therefore unreliable."
    for product in dict.fromkeys(warm_up.product for warm_up in results.warm_ups if not warm_up.is_steady):
        origin += f" The cost of {product} was not steady at the end of its warm-up."

    def wrap(text: str) -> str:
        return textwrap.fill(text, LINE_COLUMNS, break_long_words=False, break_on_hyphens=False)

    return "\n\n".join([wrap(conditions.method), *map(format_table, results.tables), wrap(origin)])


def replace_block(page: str, name: str, content: str) -> str:
    """Replaces the text between the comments `<!-- NAME -->` and `<!-- end -->`."""
    block = re.search(rf"^<!-- {re.escape(name)} -->\n(.*?)^<!-- end -->$", page, re.DOTALL | re.MULTILINE)
    if block is None:
        raise ReportError(f"the page of results has no block from <!-- {name} --> to <!-- end -->")
    if marker := re.search(r"^<!-- \S+ -->", block[1], re.MULTILINE):
        raise ReportError(f"the page of results lacks <!-- end --> between <!-- {name} --> and {marker[0]}")

    return f"{page[:block.start(1)]}{content}\n{page[block.end(1):]}"
