"""The values that `compare` measures, and the table of their paired ratios."""

from collections.abc import Iterable, Iterator, Sequence
from statistics import median
from typing import NamedTuple

from . import paired


class Figure(NamedTuple):
    name: str
    unit: str
    better: str  # "higher" or "lower"


IDLE_MEMORY = Figure("memory.idle", "MiB", "lower")
PEAK_MEMORY = Figure("memory.peak", "MiB", "lower")
MOUNT_MEMORY = Figure("memory.mount_peak", "MiB", "lower")
MEMORY = (IDLE_MEMORY, PEAK_MEMORY, MOUNT_MEMORY)
BACKGROUND_CPU = Figure("background_cpu", "%", "lower")
OTHER_CPU = Figure("other_cpu", "%", "lower")
CPU_SUFFIX = ".daemon_cpu"
FACTOR = "×"  # The unit of a quotient of two other figures.

Values = dict[Figure, dict[int, float]]  # One target's values, by figure and round.


def show(value: float) -> str:
    digits = 0 if value >= 100 else 1 if value >= 10 else 2 if value >= 0.1 else 3
    return f"{value:,.{digits}f}"


def markdown(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [f"| {' | '.join(row)} |" for row in (head, *rows)]
    lines.insert(1, "|---|" + "--:|" * (len(head) - 1))
    return "\n".join(lines)


class Comparison:
    """A target against a baseline. A ratio above 1 always means that the target is better."""

    def __init__(self, values: dict[str, Values], baseline: str, target: str) -> None:
        self._names = (baseline, target)
        self._values = (values[baseline], values[target])
        self._figures = {figure.name: figure for each in self._values for figure in each}

    def _ratios(self, name: str) -> paired.Series:
        if not (figure := self._figures.get(name)):
            return {}
        baseline, target = (each.get(figure, {}) for each in self._values)
        if figure.better == "higher":
            return paired.ratios(target, baseline)
        return paired.ratios(baseline, target)

    def estimates(self) -> dict[str, paired.Estimate]:
        return {
            name: found for name in self._figures if (found := paired.estimate(self._ratios(name)))
        }

    def _cells(self, name: str) -> list[str]:
        """Return the unit, the two medians and the ratio."""
        if not (figure := self._figures.get(name)):
            return [""] * 4
        medians = [show(median(v[figure].values())) if figure in v else "–" for v in self._values]
        return [figure.unit, *medians, str(paired.estimate(self._ratios(name)) or "–")]

    def _mean_cells(self, names: Iterable[str]) -> list[str]:
        series = [ratios for name in names if (ratios := self._ratios(name))]
        return ["", "", "", str(paired.estimate(paired.combined(series)) or "–")]

    def _rows(self) -> Iterator[list[str]]:
        names = [
            name
            for name, figure in self._figures.items()
            if figure not in (*MEMORY, BACKGROUND_CPU, OTHER_CPU)
            and not name.endswith(CPU_SUFFIX)
        ]
        for name in names:
            yield [f"`{name}`", *self._cells(name), *self._cells(name + CPU_SUFFIX)]
        # A quotient repeats other rows, and a share near zero would dominate the mean.
        names = [name for name in names if self._figures[name].unit not in (FACTOR, "%")]
        cpu_names = [name + CPU_SUFFIX for name in names]
        yield ["geometric mean", *self._mean_cells(names), *self._mean_cells(cpu_names)]

    def table(self) -> str:
        head = ["workload", "unit", *self._names, "ratio", "CPU", *self._names, "ratio"]
        return markdown(head, self._rows())
