"""CPU time and memory of a target's processes, found through the pid files that `up` writes."""

import os
import re
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

# Kinds of processes, as patterns for the start of their pid files' names.
ALL = "(?!link$)"  # The simulated network is not part of the file system.
MOUNTS = "client|mount"


def record(file: Path, pid: int) -> None:
    """Write a pid file in the format of peers/lib.sh."""
    started = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]
    file.write_text(f"{pid} {started}\n")


def _pids(directory: Path, kind: str = ALL) -> Iterator[int]:
    for file in directory.glob("*"):
        if not re.match(kind, file.name):
            continue
        with suppress(OSError, IndexError, ValueError):
            yield int(file.read_text().split()[0])


def _proc_files(pids: Path, name: str, kind: str) -> Iterator[str]:
    """Yield the content of /proc/PID/NAME for each process that is still running."""
    for pid in _pids(pids, kind):
        with suppress(OSError):
            yield Path(f"/proc/{pid}/{name}").read_text()


def process_seconds(pid: int) -> float:
    """Return the CPU time of a process and its ended children, or 0 if the process is gone.

    The process's own clock counts nanoseconds. Linux reports the children only in ticks.
    """
    try:
        own = time.clock_gettime_ns(~pid << 3 | 2)  # The id that clock_getcpuclockid(3) returns.
        children = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    except OSError:
        return 0
    return own / 1e9 + sum(map(int, children)) / os.sysconf("SC_CLK_TCK")


def cpu_seconds(pids: Path) -> float:
    """Return the user and system time used so far, including that of ended child processes."""
    return sum(map(process_seconds, _pids(pids)))


def settle(
    directories: list[Path], limit: float, window: float = 0.02, share: float = 0.25
) -> None:
    """Wait until each target uses less than `share` of a core, for at most `limit` seconds."""
    deadline = time.monotonic() + limit
    while time.monotonic() < deadline:
        before = {pids: cpu_seconds(pids) for pids in directories}
        time.sleep(window)
        if all(cpu_seconds(pids) - used < window * share for pids, used in before.items()):
            return


def metadata_servers(pids: Path) -> list[int]:
    return list(_pids(pids, "master|mds"))


def chunk_servers(pids: Path) -> list[int]:
    return list(_pids(pids, "chunkserver"))


def memory_mib(pids: Path, field: str, kind: str = ALL) -> list[float]:
    """Return a field of /proc/PID/status for each process: VmRSS or VmHWM."""
    pattern = re.compile(rf"^{field}:\s+(\d+)", re.MULTILINE)
    matches = map(pattern.search, _proc_files(pids, "status", kind))
    return [int(match[1]) / 1024 for match in matches if match]


def received_bytes(pids: Path) -> int:
    """Return what all mounts have received over the delayed link, or 0 if there is no link."""
    match = re.search(r"link0:\s*(\d+)", next(_proc_files(pids, "net/dev", MOUNTS), ""))
    return int(match[1]) if match else 0
