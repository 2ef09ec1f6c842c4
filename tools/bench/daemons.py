"""CPU time and memory of a target's processes, found through the pid files that `up` writes."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def _proc_files(pids: Path, name: str) -> Iterator[str]:
    """Yield the content of /proc/PID/NAME for each process that is still running."""
    for file in pids.glob("*"):
        if file.name == "link":  # The simulated network is not part of the file system.
            continue
        with suppress(OSError, IndexError):
            yield Path("/proc", file.read_text().split()[0], name).read_text()


def cpu_seconds(pids: Path) -> float:
    """Return the user and system time used so far, including that of ended child processes."""
    ticks = sum(
        int(field)
        for stat in _proc_files(pids, "stat")
        for field in stat.rpartition(")")[2].split()[11:15]  # utime, stime, cutime, cstime
    )
    return ticks / os.sysconf("SC_CLK_TCK")


def memory_mib(pids: Path, field: str) -> float:
    """Return the sum of a field of /proc/PID/status: VmRSS or VmHWM."""
    pattern = re.compile(rf"^{field}:\s+(\d+)", re.MULTILINE)
    matches = map(pattern.search, _proc_files(pids, "status"))
    return sum(int(match[1]) for match in matches if match) / 1024
