"""Reads the recorded output of a measurement, and rounds its figures for the manual."""

import json
import math
import re
from pathlib import Path
from statistics import median

from .paired import Estimate
from .results import Comparison, Figure, Values

NUMBER = r"(\d[\d,]*(?:\.\d+)?)"
# The unit in which `bench cell` prints a time, and its seconds.
TIME_UNITS = {"days": 86_400, "h": 3_600, "min": 60, "s": 1, "ms": 0.001}


def rounded(value: float) -> str:
    """Two significant digits."""
    if not value:
        return "0"
    value = float(f"{value:.2g}")
    return f"{value:,.{max(0, 1 - math.floor(math.log10(value)))}f}"


def factor(value: float) -> str:
    """A small ratio has two decimals, so that rounding does not hide its side of 1."""
    return f"{value:.2f}" if value < 1.1 else rounded(value)


def with_interval(found: Estimate) -> str:
    bounds = f" ({'–'.join(map(factor, found.interval))})" if found.interval else ""
    return factor(found.ratio) + bounds


def time(seconds: float) -> str:
    for unit, size, least in ("h", 3_600, 5_400), ("min", 60, 100), ("s", 1, 0.1):
        if seconds >= least:
            return f"{rounded(seconds / size)} {unit}"
    return f"{rounded(seconds * 1e3)} ms"


class Output:
    """The text that a measurement has printed."""

    def __init__(self, name: str, text: str) -> None:
        self._name, self._text = name, text

    def match(self, pattern: str) -> re.Match[str]:
        """Each # of the pattern stands for a number. A second match could be a wrong figure."""
        found = list(re.finditer(pattern.replace("#", NUMBER), self._text, re.MULTILINE))
        if len(found) != 1:
            raise ValueError(f"the output of {self._name} has '{pattern}' {len(found)} times")
        return found[0]

    def numbers(self, pattern: str) -> list[float]:
        return [float(group.replace(",", "")) for group in self.match(pattern).groups()]

    def number(self, pattern: str) -> float:
        return self.numbers(pattern)[0]

    def seconds(self, pattern: str) -> float:
        """The time that follows the pattern."""
        value, unit = self.match(rf"{pattern} +# ({'|'.join(TIME_UNITS)})\b").groups()
        return float(value) * TIME_UNITS[unit]

    def estimate(self, pattern: str) -> Estimate:
        """The ratio and its interval that follow the pattern."""
        ratio, low, high = self.numbers(pattern + r" # \(#–#\)")[-3:]
        return Estimate(ratio, (low, high), pairs=0)

    def part(self, head: str) -> "Output":
        """The lines from one that starts with `head` up to the next empty one."""
        return Output(f"{self._name}, '{head}',", self.match(rf"^{re.escape(head)}.*(\n.+)*")[0])


class Compared:
    """The values that `compare` has saved. Ratios are those of the target martlet."""

    def __init__(self, file: Path) -> None:
        saved = json.loads(file.read_text())
        if failures := saved["failures"]["martlet"]:
            raise ValueError(f"{failures[0]} failed on Martlet; repeat {file.stem}")
        self._figures = {name: Figure(name, **each) for name, each in saved["figures"].items()}
        self._values: dict[str, Values] = {
            target: {
                self._figures[name]: {int(number): value for number, value in series.items()}
                for name, series in measured.items()
            }
            for target, measured in saved["by_round"].items()
        }

    def median(self, target: str, name: str) -> float | None:
        """None if the workload has failed in every round."""
        series = self._values[target].get(self._figures[name])
        return median(series.values()) if series else None

    def ratios(self, baseline: str) -> dict[str, Estimate]:
        return Comparison(self._values, baseline, "martlet").estimates()


class Readings:
    """The results of all measurements of one program."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def output(self, name: str) -> Output:
        return Output(name, (self._folder / "figures" / name).read_text())

    def compared(self, name: str) -> Compared:
        return Compared(self._folder / f"{name}.json")
