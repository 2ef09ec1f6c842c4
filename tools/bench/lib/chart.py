"""Draws ratios and their intervals on a logarithmic axis, as SVG."""

import math
from collections.abc import Iterable, Iterator, Mapping
from html import escape

from .paired import Estimate

# The ratios to each rival, by workload and by group of workloads.
Groups = Mapping[str, Mapping[str, Mapping[str, Estimate]]]

LEFT, RIGHT, TOP, LINE = 300, 800, 64, 26
# These colours also differ for colour-blind readers.
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7")


def label(x: float, y: float, text: str, style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y + 4:.0f}" {style}>{escape(text)}</text>'


def bounds(found: Estimate) -> tuple[float, float]:
    return found.interval or (found.ratio, found.ratio)


class Axis:
    """Spans all intervals, and at least 1/4 to 4."""

    def __init__(self, estimates: Iterable[Estimate]) -> None:
        octaves = [-2, 2, *(math.log2(end) for found in estimates for end in bounds(found))]
        self._low, self._high = math.floor(min(octaves)), math.ceil(max(octaves))

    def position(self, ratio: float) -> int:
        share = (math.log2(ratio) - self._low) / (self._high - self._low)
        return round(LEFT + (RIGHT - LEFT) * share)

    def mark(self, found: Estimate, y: float, colour: str) -> str:
        """A point is hollow if its interval includes 1."""
        low, high = map(self.position, bounds(found))
        fill = colour if found.is_shown else "white"
        return (
            f'<g stroke="{colour}" stroke-width="1.5"><path d="M{low} {y:.0f}H{high}"/>'
            f'<circle cx="{self.position(found.ratio)}" cy="{y:.0f}" r="3" fill="{fill}"/></g>'
        )

    def grid(self, bottom: int) -> Iterator[str]:
        for octave in range(self._low, self._high + 1):
            x, colour = self.position(2.0**octave), "#ddd" if octave else "#555"
            yield f'<path d="M{x} {TOP}V{bottom}" stroke="{colour}"/>'
            text = f"1/{2**-octave}" if octave < 0 else str(2**octave)
            yield label(x, bottom + 12, text, 'text-anchor="middle"')
        yield label(self.position(1) - 10, TOP - 12, "← Martlet is slower", 'text-anchor="end"')
        yield label(self.position(1) + 10, TOP - 12, "Martlet is faster →")


def draw(groups: Groups) -> str:
    points = [point for rows in groups.values() for row in rows.values() for point in row.items()]
    colours = dict(zip(dict(points), COLOURS, strict=False))
    axis = Axis(found for _, found in points)
    parts = [label(10, 20, "Martlet's rate, divided by that of:")]
    for index, (rival, colour) in enumerate(colours.items()):
        parts.append(label(LEFT + 120 * index, 20, f"● {rival}", f'fill="{colour}"'))
    y = TOP
    for title, rows in groups.items():
        parts.append(label(10, y + LINE / 2, title, 'font-weight="bold"'))
        y += LINE
        for name, row in rows.items():
            parts.append(f'<path d="M20 {y}H{RIGHT}" stroke="#eee"/>')
            parts.append(label(20, y + LINE / 2, name))
            for index, (rival, found) in enumerate(row.items(), 1):
                parts.append(axis.mark(found, y + LINE * index / (len(row) + 1), colours[rival]))
            y += LINE
    size = f'width="{RIGHT + 30}" height="{y + 30}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} style="font: 13px sans-serif">'
    return "\n".join([head, f'<rect {size} fill="white"/>', *axis.grid(y), *parts, "</svg>\n"])
