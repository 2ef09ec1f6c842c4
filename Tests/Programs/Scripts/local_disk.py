"""Times, holes, copies and deadlocks, as on a local disk. LocalDiskTests runs these cases."""

import ctypes
import fcntl
import mmap
import os
import random
import subprocess
import time

from support import (
    FIRST,
    SECOND,
    error_of,
    martlet,
    pass_ticks,
)


def times():
    here = FIRST + "/times"
    os.mkdir(here)
    path = here + "/f"
    before = time.time_ns()
    with open(path, "w") as f:
        f.write("x" * 5000)
    birth = subprocess.run(["stat", "-c", "%.W", path], capture_output=True, text=True).stdout
    # Where the kernel does not ask for it, it is 0.
    assert float(birth) == 0 or before <= float(birth) * 1e9 + 1000 <= time.time_ns() + 2000
    # tar says of a file whose ctime moves that it changed while it was read.
    changed = os.stat(path).st_ctime_ns
    martlet("sync", FIRST)
    pass_ticks()
    assert os.stat(path).st_ctime_ns == changed
    os.utime(path, (1000, 1000))
    file = os.open(path, os.O_RDONLY | os.O_NOATIME)
    assert os.read(file, 9) and os.stat(path).st_atime == 1000, "O_NOATIME"
    assert open(path).read() and os.stat(path).st_atime > 1000, "relatime"
    read = os.stat(path).st_atime_ns
    assert open(path).read() and os.stat(path).st_atime_ns == read, "read again"


def renames():
    here = FIRST + "/renames"
    os.mkdir(here)
    seen = 0
    for number in range(3000):
        open(f"{here}/{number}", "w").close()
    with os.scandir(here) as names:
        for name in names:
            os.rename(name.path, here + "/other")
            os.rename(here + "/other", name.path)
            seen += 1
            assert seen <= 9000, "without an end"
    assert len(os.listdir(here)) == 3000 and len({e.name for e in os.scandir(here)}) == 3000


def holes():
    here, block = FIRST + "/holes", 65536
    os.mkdir(here)
    file = os.open(here + "/h", os.O_RDWR | os.O_CREAT)

    def stored():
        os.fsync(file)
        return os.stat(here + "/h").st_blocks * 512

    def data(offset):
        return os.lseek(file, offset, os.SEEK_DATA)

    def hole(offset):
        return os.lseek(file, offset, os.SEEK_HOLE)

    os.ftruncate(file, 300 << 20)
    os.pwrite(file, b"data", 200 << 20)
    assert stored() < 1 << 20 and data(0) == 200 << 20, (stored(), data(0))
    assert hole(0) == 0 and hole(200 << 20) == (200 << 20) + block
    assert error_of(data, (200 << 20) + block) == "ENXIO"
    noise = random.Random(5).randbytes(4 << 20)
    os.pwrite(file, noise, 0)
    assert stored() > 4 << 20 and data(0) == 0 and hole(0) == 4 << 20
    punch, libc = 1 | 2, ctypes.CDLL(None)
    assert libc.fallocate(file, punch, ctypes.c_long(1 << 20), ctypes.c_long(2 << 20)) == 0
    assert stored() < 3 << 20 and (hole(0), data(1 << 20)) == (1 << 20, 3 << 20)


def copies():
    here, dice = FIRST + "/copies", random.Random(7)
    os.mkdir(here)
    noise = dice.randbytes(3_000_000)
    open(here + "/s", "wb").write(noise)
    for turn in range(80):
        source = os.open(here + "/s", os.O_RDONLY)
        target = os.open(here + "/t", os.O_RDWR | os.O_CREAT | (os.O_TRUNC if turn % 3 else 0))
        start, to = dice.choice([0, 65536, 1000, 65537]), dice.choice([0, 65536, 77])
        count = dice.choice([10, 65536, 200000, 5_000_000])
        wanted, part = bytearray(os.pread(target, 9_000_000, 0).ljust(to, b"\0")), b""
        part = noise[start : start + count]
        wanted[to : to + len(part)] = part
        done = 0
        while step := os.copy_file_range(source, target, count - done, start + done, to + done):
            done += step
            if done == count:
                break
        assert done == len(part) and os.pread(target, 9_000_000, 0) == wanted, (turn, start, to)
        os.close(source)
        os.close(target)


def readers():
    """Reads that begin while whole blocks are written leave nothing old behind."""
    path, size = FIRST + "/direct", 655360
    open(path, "wb").write(bytes(size))
    if (child := os.fork()) == 0:
        while True:
            file = os.open(path, os.O_RDONLY)
            os.pread(file, size, 0)
            os.close(file)
    file = os.open(path, os.O_RDWR | os.O_DIRECT)
    new, seen = mmap.mmap(-1, size), mmap.mmap(-1, size)
    try:
        for turn in range(600):
            new[:] = bytes([turn % 255 + 1]) * size
            os.pwritev(file, [new], 0)
            os.preadv(file, [seen], 0)
            assert seen[:] == new[:], turn
    finally:
        os.kill(child, 9)


def locks():
    """Each of two processes has a byte and wants the other's. The later one gets EDEADLK."""

    def wait(file, byte):
        fcntl.lockf(file, fcntl.LOCK_EX, 1, byte)

    def open_at(mount):
        return os.open(mount + "/locks", os.O_RDWR | os.O_CREAT)

    for other in FIRST, SECOND:
        file = open_at(FIRST)
        wait(file, 0)
        ready, told = os.pipe()
        if os.fork() == 0:
            second = open_at(other)
            wait(second, 1)
            os.write(told, b".")
            os.write(told, str(error_of(wait, second, 0)).encode())
            os._exit(0)
        os.read(ready, 1)
        own = error_of(wait, file, 1)
        os.close(file)
        assert os.wait()[1] == 0
        assert {str(own), os.read(ready, 99).decode()} == {"None", "EDEADLOCK"}, other
