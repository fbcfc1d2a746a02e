"""An SVG with one row per figure, one column per server and one line per node."""

from collections.abc import Sequence
from html import escape

from ..deployment import SHARD_COUNT
from .readings import FIGURES, Reading

WIDTH = 320
HEIGHT = 80
COLUMN_WIDTH = WIDTH + 80
ROW_HEIGHT = HEIGHT + 50


def draw(readings: Sequence[Reading]) -> str:
    servers = list(dict.fromkeys(reading.server for reading in readings))
    seconds_max = max(reading.seconds for reading in readings)
    size = f'width="{len(servers) * COLUMN_WIDTH}" height="{len(FIGURES) * ROW_HEIGHT + 40}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">',
        f'<rect {size} fill="#fff"/>',
        '<text x="20" y="22">One line per node. The colored shard is never restarted.</text>',
    ]
    for row, figure in enumerate(FIGURES):
        of_figure = [reading for reading in readings if reading.figure == figure]
        value_max = 1.1 * max(reading.value for reading in of_figure) or 1
        for column, server in enumerate(servers):
            lines.append(f'<g transform="translate({60 + column * COLUMN_WIDTH} {60 + row * ROW_HEIGHT})">')
            lines.append(f'<text y="-7" font-weight="bold">{escape(server)}: {figure}</text>')
            lines += _panel([reading for reading in of_figure if reading.server == server], seconds_max, value_max)
            lines.append("</g>")
    return "\n".join([*lines, "</svg>", ""])


def _panel(readings: Sequence[Reading], seconds_max: float, value_max: float) -> list[str]:
    lines = [
        f'<rect width="{WIDTH}" height="{HEIGHT}" fill="none" stroke="#ddd"/>',
        f'<text x="-5" y="5" text-anchor="end">{value_max:,.0f}</text>',
        f'<text x="-5" y="{HEIGHT}" text-anchor="end">0</text>',
        f'<text x="{WIDTH}" y="{HEIGHT + 14}" text-anchor="end">{seconds_max / 60:.1f} min</text>',
    ]
    for node in reversed(range(2 * SHARD_COUNT)):
        color = "#b5532a" if node % SHARD_COUNT == 0 else "#a8adb4"
        points = " ".join(
            f"{WIDTH * reading.seconds / seconds_max:.1f},{HEIGHT * (1 - reading.value / value_max):.1f}"
            for reading in readings
            if reading.node == node
        )
        lines.append(f'<polyline fill="none" stroke="{color}" points="{points}"/>')
    return lines
