"""Reduces a failing sequence of test steps by delta debugging."""

from collections.abc import Callable


def shrink_steps(count: int, fails: Callable[[list[int]], str]) -> str:
    """Returns the report of the shortest failing subsequence found, or "" if nothing fails.

    `fails` runs the steps with the given numbers and returns a report, or "" if they pass.
    """
    steps, parts = list(range(count)), 2
    report = fails(steps)
    while report and parts <= len(steps) > 1:
        size = len(steps) // parts
        for start in range(0, len(steps), size):
            fewer = steps[:start] + steps[start + size :]
            if text := fails(fewer):
                steps, parts, report = fewer, max(parts - 1, 2), text
                break
        else:
            parts = len(steps) if parts < len(steps) < parts * 2 else parts * 2
    return report
