"""Workloads of `deployed` that read a snapshot, or write after one."""

import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from . import suite
from .mounts import TwoMounts, expect
from .results import FACTOR
from .suite import MIB, create, drop_caches, random_bytes, synced, write_file

BLOCK = 64 << 10


@contextmanager
def snapshot(b: TwoMounts, name: str, fill: Callable[[], object]) -> Iterator[str]:
    """Make a directory, fill it, and take a snapshot. Yield its path relative to `b.root`."""
    hook, path = b.hook("snapshot"), f"/{os.path.basename(b.root)}/{name}"

    def call(verb: str) -> str:
        return subprocess.check_output([*hook, verb, path], text=True).strip()

    call("prepare")
    with synced(b.root):
        fill()
    taken = call("create")
    try:
        yield os.path.relpath(taken, os.path.dirname(path))
    finally:
        call("remove")


def snapshot_tar(b: TwoMounts) -> None:
    """Archive a snapshot from a new mount, and the same tree outside a volume."""

    def archive(figure: str, directory: str) -> float:
        drop_caches()
        suite.preload("tar")
        with b.meter(figure) as meter:
            with meter.timed():
                data = subprocess.check_output(["tar", "-cf", "-", "-C", directory, "."])
            meter.done = subprocess.check_output(["tar", "-tf", "-"], input=data).count(b".c\n")
            expect(meter.done, count, "number of files")
        return meter.seconds

    with snapshot(b, "backed-up", partial(b.unpack_tree, "backed-up")) as taken:
        count = b.unpack_tree("plain")
        b.publish("backed-up")
        b.publish("plain")
        with b.new_mounts(2) as roots:
            plain = archive("snapshot_tar.plain", f"{roots[0]}/plain")
            frozen = archive("snapshot_tar", f"{roots[1]}/{taken}")
    b.report("snapshot_tar.relative_rate", plain / frozen, FACTOR)


def first_and_later(b: TwoMounts, figure: str, count: int, write: Callable[[int], None]) -> None:
    """Call write(0) to write(count - 1) twice, and compare the two passes."""
    seconds = []
    for name in ("first", "later"):
        with b.meter(f"{figure}.{name}") as meter, meter.timed():
            for index in range(count):
                write(index)
            meter.done = count
        seconds.append(meter.seconds)
    b.report(f"{figure}.slowdown", seconds[0] / seconds[1], FACTOR, "lower")


def snapshot_writes(b: TwoMounts) -> None:
    """Compare the first small synced write of a block or file after a snapshot with the next."""
    count, page = max(1, b.files // 5), random_bytes(4096)

    def fill() -> None:
        write_file(b.path("changed/image"), random_bytes(32 * MIB), 2 * count * BLOCK, 60)
        for index in range(count):
            create(b.path(f"changed/{index}"), random_bytes(8000))

    def overwrite(index: int) -> None:
        os.pwrite(image.fileno(), page, 2 * index * BLOCK + len(page))
        os.fdatasync(image)

    def append(index: int) -> None:
        with open(b.path(f"changed/{index}"), "ab", buffering=0) as file:
            file.write(page[:100])
            os.fsync(file)

    with snapshot(b, "changed", fill) as taken:
        drop_caches()
        with open(b.path("changed/image"), "r+b", buffering=0) as image:
            first_and_later(b, "snapshot_overwrite", count, overwrite)
        first_and_later(b, "snapshot_append", count, append)
        expect(os.path.getsize(b.via(1, f"{taken}/0")), 8000, "size in the snapshot")
        expect(os.path.getsize(b.via(1, "changed/0")), 8200, "size")
