"""The sentences that `figures` writes. They give only ratios that a run has shown."""

from collections.abc import Mapping

from .paired import Estimate
from .readings import factor

Ratios = Mapping[str, Estimate]  # By the workload's name in the manual.


def listed(items: list[str]) -> str:
    return " and ".join(filter(None, [", ".join(items[:-1]), items[-1]]))


def claims(ratios: Ratios) -> str:
    """State each gain or loss whose interval excludes 1, and name the other workloads."""
    sentences = []
    if shown := [
        f"{factor(each.ratio)} times as fast at {text}"
        for text, each in ratios.items()
        if each.is_shown
    ]:
        sentences.append(f"Martlet is {listed(shown)}.")
    if others := [text for text, each in ratios.items() if not each.is_shown]:
        sentences.append(f"There is no measurable difference for {listed(others)}.")
    return " ".join(sentences)


def losses(ratios: Ratios, rival: str) -> str:
    if names := [text for text, each in ratios.items() if each.is_shown and each.ratio < 1]:
        return f"{rival} is faster at {listed(names)}."
    return f"{rival} is not measurably faster at any of them."
