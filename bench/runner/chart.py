"""Draws Diwan's CPU time per operation beside that of its peers, and beside the limit."""

from collections.abc import Mapping, Sequence
from html import escape
from typing import NamedTuple

from .report import format_number
from .results import DIWAN

TITLE = "CPU time per operation, in µs. Shorter is better, and each group has its own scale"
LIMIT = "A server that does nothing"
OWN_COLOUR, PEER_COLOUR, LIMIT_COLOUR = "#2b6cb0", "#c05621", "#a0aec0"
WIDTH = 820
BAR_LEFT = 200
BAR_WIDTH_MAX = 340
BAR_HEIGHT = 13
ROW_HEIGHT = 16
GROUP_GAP = 12
MARGIN = 40


class Comparison(NamedTuple):
    label: str
    own: float
    peers: Mapping[str, float]
    limit: float | None


def draw_group(comparison: Comparison, top: int) -> list[str]:
    """Returns one row for each bar. The bars start at zero."""
    bars = [(DIWAN, comparison.own, OWN_COLOUR)]
    bars += [(peer.replace("`", ""), cost, PEER_COLOUR) for peer, cost in comparison.peers.items()]
    if comparison.limit is not None:
        bars.append((LIMIT, comparison.limit, LIMIT_COLOUR))
    cost_max = max(cost for _, cost, _ in bars)

    rows = []
    for number, (name, cost, colour) in enumerate(bars):
        y = top + ROW_HEIGHT * number
        width = round(BAR_WIDTH_MAX * cost / cost_max)
        factor = "" if name == DIWAN else f" ({format_number(cost / comparison.own)}×)"
        bar = f'<rect x="{BAR_LEFT}" y="{y}" width="{width}" height="{BAR_HEIGHT}" fill="{colour}"/>'
        rows.append(f'{bar}<text x="{BAR_LEFT + width + 6}" y="{y + 11}">{escape(name)}: {format_number(cost)}{factor}</text>')
    return rows


def draw_chart(comparisons: Sequence[Comparison]) -> str:
    """Returns an SVG image."""
    shapes = ['<rect width="100%" height="100%" fill="white"/>', f'<text x="10" y="22" font-weight="bold">{TITLE}</text>']
    top = MARGIN
    for comparison in comparisons:
        rows = draw_group(comparison, top)
        shapes += [f'<text x="{BAR_LEFT - 10}" y="{top + 11}" text-anchor="end">{escape(comparison.label)}</text>', *rows]
        top += ROW_HEIGHT * len(rows) + GROUP_GAP

    header = f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{top}" font-family="sans-serif" font-size="12">'
    return "\n".join([header, *shapes, "</svg>\n"])
