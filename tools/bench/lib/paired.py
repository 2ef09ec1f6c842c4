"""Statistics of paired measurements: two targets, measured one after the other in each round.

A drift in the machine's speed affects both values of a pair, and cancels in their ratio.
"""

import math
from collections.abc import Mapping, Sequence
from statistics import fmean, geometric_mean, stdev
from typing import NamedTuple, TypeVar

Item = TypeVar("Item")
Series = Mapping[int, float]  # By round. A round in which the workload failed is absent.


class Estimate(NamedTuple):
    ratio: float
    interval: tuple[float, float] | None  # 95 % confidence. A single pair has none.
    pairs: int

    @property
    def is_shown(self) -> bool:
        """Whether the measurement shows a difference."""
        return self.interval is not None and not self.interval[0] <= 1 <= self.interval[1]

    def __str__(self) -> str:
        if self.interval is None:
            return f"{self.ratio:.2f}"
        return f"{self.ratio:.2f} ({self.interval[0]:.2f}–{self.interval[1]:.2f})"


def order(targets: Sequence[Item], round_number: int) -> Sequence[Item]:
    """Reverse the order in even rounds, so that each target precedes each other equally often."""
    return targets if round_number % 2 else targets[::-1]


def student_t(degrees: int) -> float:
    """Return the 97.5th percentile of Student's t distribution, within 0.5 %."""
    if degrees <= 5:
        return (12.706, 4.303, 3.182, 2.776, 2.571)[degrees - 1]
    return 1.96 + 2.372 / degrees + 2.823 / degrees**2 + 2.556 / degrees**3  # Fisher's expansion


def ratios(numerators: Series, denominators: Series) -> Series:
    """Return the ratio of each round in which both values are positive."""
    return {
        number: value / denominators[number]
        for number, value in numerators.items()
        if value > 0 and denominators.get(number, 0) > 0
    }


def combined(figures: Sequence[Series]) -> Series:
    """Return the geometric mean over several figures, for each round that has all of them."""
    return {
        number: geometric_mean(figure[number] for figure in figures)
        for number in (figures[0] if figures else ())
        if all(number in figure for figure in figures)
    }


def estimate(series: Series) -> Estimate | None:
    """Return the geometric mean of ratios, with the t interval of their logarithms."""
    logs = [math.log(ratio) for ratio in series.values()]
    if not logs:
        return None
    mean = math.exp(fmean(logs))
    if len(logs) == 1:
        return Estimate(mean, None, 1)
    margin = math.exp(student_t(len(logs) - 1) * stdev(logs) / math.sqrt(len(logs)))
    return Estimate(mean, (mean / margin, mean * margin), len(logs))
