"""The ratios as horizontal bars on a logarithmic scale, in plain SVG."""

import math
from collections.abc import Sequence
from html import escape

from .report import Row

WIDTH, LABELS, TOP, LINE = 860, 400, 44, 22
BETTER, WORSE = "#2a7f62", "#b5533c"


def svg(rows: Sequence[Row]) -> str:
    """To the right of the line in the middle Floe is better, to the left Kafka."""
    bars = [(row["workload"], row["ratio"]) for row in rows if row["ratio"]]
    # Powers of ten, at least one in each direction.
    decades = max([1, *(math.ceil(abs(math.log10(value))) for _, value in bars)])
    middle = (LABELS + WIDTH - 50) / 2
    decade = (WIDTH - 50 - LABELS) / 2 / decades
    height = TOP + LINE * len(bars) + 10
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" font-family="sans-serif" font-size="13">',
        f'<rect width="{WIDTH}" height="{height}" fill="white"/>',
        '<text x="10" y="18" font-weight="bold">Floe relative to Apache Kafka (above 1x, Floe is better)</text>',
    ]
    for power in range(-decades, decades + 1):
        x = middle + power * decade
        name = f"{10**power}x" if power >= 0 else f"1/{10**-power}"
        parts.append(
            f'<line x1="{x:.0f}" x2="{x:.0f}" y1="{TOP - 4}" y2="{height - 8}" stroke="{"#444" if power == 0 else "#ddd"}"/>'
        )
        parts.append(f'<text x="{x:.0f}" y="{TOP - 9}" text-anchor="middle" fill="#666">{name}</text>')
    for number, (workload, value) in enumerate(bars):
        y, length = TOP + LINE * number, math.log10(value) * decade
        left, right = sorted((middle, middle + length))
        parts.append(f'<text x="{LABELS - 10}" y="{y + 15}" text-anchor="end">{escape(workload)}</text>')
        parts.append(
            f'<rect x="{left:.1f}" y="{y + 3}" width="{right - left:.1f}" height="{LINE - 6}" fill="{BETTER if value >= 1 else WORSE}"/>'
        )
        at, anchor = (right + 5, "start") if value >= 1 else (left - 5, "end")
        parts.append(f'<text x="{at:.1f}" y="{y + 15}" text-anchor="{anchor}">{value:.2g}</text>')
    return "\n".join([*parts, "</svg>"]) + "\n"
