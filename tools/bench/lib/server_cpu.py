"""Workloads of `deployed` that measure the CPU time of the servers."""

import math
import multiprocessing
import os
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from . import daemons
from .mounts import TwoMounts
from .suite import Meter, create, in_processes, synced


def idle_cpu(b: TwoMounts) -> None:
    """Measure the CPU time of all servers and both mounts while nothing uses them."""
    meter = Meter(b.required_pids())
    time.sleep(min(14 * b.seconds, 7))  # A chunk server counts as idle after five seconds.
    with meter.timed():
        time.sleep(math.ceil(6 * b.seconds))  # Most periodic work repeats within three seconds.
    b.report("idle_cpu", 1e3 * meter.cpu / meter.seconds, "ms/s", "lower")


def query(b: TwoMounts) -> None:
    """Call statfs repeatedly; each call is one query to the metadata server."""
    fd = os.open(b.via(1), os.O_RDONLY)
    with b.meter("query") as meter, meter.timed():
        meter.done = b.each(b.phase(), lambda _: os.fstatvfs(fd))
    os.close(fd)


def leader_rate(b: TwoMounts, figure: str, clients: int, step: Callable[[int, int], None]) -> None:
    """Report the operations per second of CPU time of the busiest metadata server."""
    counts, start = multiprocessing.RawArray("q", clients), multiprocessing.Barrier(clients)

    def work(index: int) -> None:
        start.wait()  # Otherwise the first processes would finish before the last ones start.
        counts[index] = b.each(b.phase(), partial(step, index))

    servers = daemons.metadata_servers(b.required_pids())
    before = {pid: daemons.process_seconds(pid) for pid in servers}
    in_processes(clients, work)
    used = max(daemons.process_seconds(pid) - before[pid] for pid in servers)
    b.report(figure, sum(counts) / used, "op/CPU s")


def load_leader(b: TwoMounts, clients: int) -> None:
    top, names = f"leader-{clients}", [f"file-{n}" for n in range(100)]

    def look_up(index: int, n: int) -> None:
        os.stat(names[(index + n) % len(names)], dir_fd=shared[index])

    def make(index: int, n: int) -> None:
        os.close(os.open(str(n), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644, dir_fd=own[index]))

    def open_directory(path: str) -> int:
        """Open a directory, so that no operation includes lookups of its ancestors."""
        os.makedirs(path, exist_ok=True)
        stack.callback(os.close, fd := os.open(path, os.O_RDONLY))
        return fd

    with b.new_mounts(clients, "uncached_mount") as roots, ExitStack() as stack:
        if not os.path.exists(b.path("names")):
            os.mkdir(b.path("names"))
            with synced(b.root):
                for name in names:
                    create(b.path(f"names/{name}"))
        shared = [open_directory(f"{root}/names") for root in roots]
        own = [open_directory(f"{root}/{top}-{index}") for index, root in enumerate(roots)]
        for index in range(clients):
            look_up(index, 0)
        leader_rate(b, f"leader_c{clients}.lookups", clients, look_up)
        leader_rate(b, f"leader_c{clients}.creates", clients, make)


def leader_c1(b: TwoMounts) -> None:
    """Count uncached lookups, and creates, per second of the leader's CPU time; 1 mount."""
    load_leader(b, 1)


def leader_c12(b: TwoMounts) -> None:
    """The same with 12 mounts."""
    load_leader(b, 12)


def leader_c64(b: TwoMounts) -> None:
    """The same with 64 mounts."""
    load_leader(b, 64)
