"""Draws Diwan's advantage over its peers as bars on a logarithmic axis."""

import math
from collections.abc import Mapping
from html import escape

from .report import format_number

TITLE = "CPU time of the peer as a multiple of Diwan's"
WIDTH = 760
AXIS_LEFT = 340
AXIS_RIGHT = 690
ROW_HEIGHT = 26
BAR_HEIGHT = 16
MARGIN = 44


def draw_chart(ratios: Mapping[str, float]) -> str:
    """Returns an SVG image. A bar starts at 1, and points to the left where Diwan loses."""
    lowest = math.floor(math.log10(min(1, *ratios.values())))
    highest = math.ceil(math.log10(max(10, *ratios.values())))
    bottom = MARGIN + ROW_HEIGHT * len(ratios)

    def position(ratio: float) -> int:
        return round(AXIS_LEFT + (AXIS_RIGHT - AXIS_LEFT) * (math.log10(ratio) - lowest) / (highest - lowest))

    shapes = ['<rect width="100%" height="100%" fill="white"/>', f'<text x="10" y="22" font-weight="bold">{TITLE}</text>']
    for exponent in range(lowest, highest + 1):
        tick = 10.0**exponent
        shapes.append(f'<path d="M{position(tick)} {MARGIN - 6}V{bottom}" stroke="#ccc"/>')
        shapes.append(f'<text x="{position(tick)}" y="{bottom + 18}" text-anchor="middle">{tick:g}×</text>')

    for number, (label, ratio) in enumerate(sorted(ratios.items(), key=lambda item: -item[1])):
        top = MARGIN + ROW_HEIGHT * number
        left, right = sorted([position(1), position(ratio)])
        colour = "#2b6cb0" if ratio >= 1 else "#c05621"
        shapes.append(f'<text x="{AXIS_LEFT - 10}" y="{top + 13}" text-anchor="end">{escape(label)}</text>')
        shapes.append(f'<rect x="{left}" y="{top}" width="{right - left}" height="{BAR_HEIGHT}" fill="{colour}"/>')
        shapes.append(f'<text x="{right + 6}" y="{top + 13}">{format_number(ratio)}×</text>')

    header = f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{bottom + 28}" font-family="sans-serif" font-size="13">'
    return "\n".join([header, *shapes, "</svg>\n"])
