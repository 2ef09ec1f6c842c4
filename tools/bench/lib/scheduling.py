"""Assigns processes to CPUs, and measures how long their threads run and wait for a CPU."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


def _threads(pids: list[int]) -> Iterator[Path]:
    for pid in pids:
        yield from Path(f"/proc/{pid}/task").glob("*")


def pin(pids: list[int], cpus: set[int]) -> None:
    for thread in _threads(pids):
        with suppress(ProcessLookupError):  # The thread has ended.
            os.sched_setaffinity(int(thread.name), cpus)


@contextmanager
def divided(first: list[int], second: list[int]) -> Iterator[set[int]]:
    """Give each group of processes half of the CPUs, and yield those of the second group.

    The groups must not share a session, because an autogroup's weight follows its busiest CPUs.
    """
    cpus = os.sched_getaffinity(0)
    if len(cpus) < 2:
        raise OSError("separate CPUs need a machine with at least two")
    half = set(sorted(cpus)[: len(cpus) // 2])
    try:
        pin(first, cpus - half)
        pin(second, half)
        yield half
    finally:
        pin(first + second, cpus)


class ThreadClock:
    """The scheduler's statistics of some processes. Threads that have ended do not count."""

    def __init__(self, pids: list[int]) -> None:
        self._pids = pids
        self._start = self._read()

    def _read(self) -> dict[Path, list[int]]:
        counters = {}
        for thread in _threads(self._pids):
            with suppress(FileNotFoundError, ProcessLookupError):
                counters[thread] = list(map(int, (thread / "schedstat").read_text().split()))
        return counters

    def elapsed(self) -> tuple[float, float]:
        """Return the seconds on a CPU and in a run queue since the clock was created."""
        pairs = [(now, self._start.get(thread, [0, 0])) for thread, now in self._read().items()]
        running, waiting = (sum(now[n] - then[n] for now, then in pairs) / 1e9 for n in (0, 1))
        return running, waiting
