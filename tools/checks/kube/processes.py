"""The processes and mounts of the node. Its pid namespace has no process of the host."""

import os
from contextlib import suppress
from pathlib import Path


def martlet_mounts(pid: int | str = "self") -> dict[str, int]:
    """The FUSE connection of each mount point."""
    found = {}
    for line in Path(f"/proc/{pid}/mountinfo").read_text().splitlines():
        fields = line.split()
        if " - fuse.martlet " in line or " - fuseblk.martlet " in line:
            major, minor = map(int, fields[2].split(":"))
            found[fields[4]] = major << 20 | minor
    return found


def abort_connection(number: int) -> None:
    with suppress(FileNotFoundError):
        Path(f"/sys/fs/fuse/connections/{number}/abort").write_text("1")


def read(pid: int, name: str) -> str:
    """Empty if the process has ended."""
    try:
        return Path(f"/proc/{pid}/{name}").read_text(errors="replace")
    except OSError:
        return ""


def pod_of(pid: int) -> str:
    return read(pid, "root/etc/hostname").strip()


def parent_of(pid: int) -> int:
    return int((read(pid, "stat").rpartition(")")[2].split() or ["0", "0"])[1])


def with_arguments(*words: str) -> list[int]:
    pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
    return [pid for pid in pids if set(words) <= set(read(pid, "cmdline").split("\0"))]


def mount_processes(staging: str) -> list[int]:
    """The keeper of a mount, followed by the process that serves it."""
    pids = with_arguments("mount", staging)
    return sorted(pids, key=lambda pid: parent_of(pid) in pids)


def signal_all(pids: list[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
