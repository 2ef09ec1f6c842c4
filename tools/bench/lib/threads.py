"""The CPU time of each thread of a process."""

import re
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from . import daemons


class Thread(NamedTuple):
    name: str
    seconds: float


def _read(pid: int) -> dict[str, Thread]:
    threads = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):  # The thread has ended.
            nanoseconds = int((task / "schedstat").read_text().split()[0])
            # SwiftNIO numbers the threads of its groups.
            name = re.sub(r"^NIO-ELT-.*", "NIO-ELT", (task / "comm").read_text().strip())
            threads[task.name] = Thread(name, nanoseconds / 1e9)
    return threads


class ThreadTimes:
    """What the threads of a process use from the creation of this object until `stop`.

    A thread that ends meanwhile counts only in `total`.
    """

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._start = _read(pid), daemons.process_seconds(pid)
        self.threads: list[Thread] = []
        self.total = 0.0

    def stop(self) -> None:
        threads, total = self._start
        self.total = daemons.process_seconds(self._pid) - total
        self.threads = [
            Thread(name, seconds - threads.get(task, Thread(name, 0)).seconds)
            for task, (name, seconds) in _read(self._pid).items()
        ]

    @property
    def by_name(self) -> dict[str, float]:
        """The sums of the threads that have the same name, largest first."""
        sums: Counter[str] = Counter()
        for name, seconds in self.threads:
            sums[name] += round(seconds * 1e9)
        return {name: nanoseconds / 1e9 for name, nanoseconds in sums.most_common()}
