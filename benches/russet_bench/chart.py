"""The README's chart, drawn from the recorded results of `large-node`."""

from collections.abc import Sequence
from html import escape

from . import ROOT, results

PATH = ROOT / "docs/images/benchmark.svg"
PANELS = {
    "1 GB of 200 B: CPU time per GET (µs)": "CPU time per pipelined GET, 200 B",
    "1 GB of 200 B: CPU time per SET (µs)": "CPU time per pipelined SET, 200 B",
    "1 GB of 10,000 B: BGSAVE (s)": "BGSAVE under writes, 10 KB",
    "1 GB of 10,000 B: restart (s)": "Restart with a save, 10 KB",
}
TITLE = "A full cluster master of 1 GB (shorter is better)"
BAR_WIDTH_MAX = 190


def draw(rows: Sequence[results.Result]) -> str:
    lines = [
        '<svg xmlns="http://www.w3.org/2000/svg" width="760" height="262" font-family="sans-serif" font-size="13">',
        '<rect width="760" height="262" rx="6" fill="#fff"/>',
        f'<text x="20" y="28" font-size="15" font-weight="bold">{TITLE}</text>',
    ]
    for index, (case, title) in enumerate(PANELS.items()):
        x, y = 20 + index % 2 * 370, 60 + index // 2 * 105
        bars = [row for row in rows if (row.benchmark, row.case) == ("large-node", case) and row.unit != "ratio"]
        # The chart shows only the build of the packages.
        bars = [bar for bar in bars if bar.server != "release"]
        longest = max(float(bar.median) for bar in bars)
        lines.append(f'<text x="{x}" y="{y}" font-weight="bold">{title}</text>')
        for bar in bars:
            y, width = y + 23, round(BAR_WIDTH_MAX * float(bar.median) / longest)
            color = "#b5532a" if bar.server == "Russet" else "#a8adb4"
            lines.append(f'<text x="{x}" y="{y}">{escape(bar.server)}</text>')
            lines.append(f'<rect x="{x + 95}" y="{y - 13}" width="{width}" height="17" fill="{color}"/>')
            lines.append(f'<text x="{x + 101 + width}" y="{y}">{bar.median} {bar.unit}</text>')
    return "\n".join([*lines, "</svg>", ""])


if __name__ == "__main__":
    PATH.write_text(draw(results.read(results.PATH)), encoding="utf-8")
