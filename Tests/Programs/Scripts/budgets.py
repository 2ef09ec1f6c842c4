"""The allocations, locks and clock reads of common operations, in the mount and in the servers.

A change that needs more must raise its budget here. Each count is the lower quartile of single
operations, so periodic work does not enter it.
"""

import mmap
import operator
import os
import random
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

from support import CELL, FIRST, FOLDER, SECOND, get, martlet, outlast, pid, put, stopped

PAGE, SAMPLES = 4096, 400
COUNTERS = FOLDER / "counters"
ROLES = {"mounts": "mount*", "masters": "master-*", "chunk servers": "chunkserver-*"}
# (allocations, locks, clock reads), summed over all processes of a role.
BUDGETS = {
    "create at the leader": {"mounts": (80, 160, 70), "masters": (235, 105, 90)},
    "lookup at the leader": {"mounts": (19, 41, 25), "masters": (10, 7, 11)},
    "delegated create": {"mounts": (42, 120, 48)},
    "small read": {"mounts": (42, 64, 30), "chunk servers": (28, 30, 25)},
    "synced write": {"mounts": (75, 116, 34), "chunk servers": (200, 100, 80)},
}
# A disk's threads read with pread if the disk has stalled or allows no asynchronous reads. The
# machine and its load decide that, so this path has its own budget.
BUDGETS_WITH_PREAD = {("small read", "chunk servers"): (35, 35, 30)}


def start_cell():
    library, source = FOLDER / "counters.so", Path(__file__).with_name("counters.c")
    options = ["-O2", "-shared", "-fPIC", "-Wall", "-Wextra", "-Werror"]
    subprocess.run(["clang", *options, "-o", library, source], check=True)
    COUNTERS.mkdir()
    os.mkdir(SECOND)
    counted = os.environ | {"LD_PRELOAD": str(library), "COUNTERS": str(COUNTERS)}
    # These are the budgets of a master's first connections, which no host gives to socket threads.
    counted.pop("MARTLET_SOCKET_THREADS", None)
    martlet("up", CELL, "--segment-size", "8MiB", "--mount", FIRST, env=counted)
    martlet("mount", CELL, SECOND, "-o", "sync", env=counted)


def counters(pattern):
    """Returns a function that reads the totals of the matching processes."""
    maps = []
    for member in (CELL / "pids").glob(pattern):
        with open(COUNTERS / str(pid(member.name)), "r+b") as file:
            maps.append(mmap.mmap(file.fileno(), 0))
    return lambda: [sum(kind) for kind in zip(*(struct.unpack("4Q", m) for m in maps), strict=True)]


def measure(operation, roles):
    """Returns the counts of each single operation, by role."""
    readers = {role: counters(ROLES[role]) for role in roles}
    totals = {role: [] for role in roles}
    for number in range(SAMPLES):
        operation(number)
        for role, read in readers.items():
            totals[role].append(read())
    return {
        role: [tuple(map(operator.sub, after, before)) for before, after in pairwise(rows)]
        for role, rows in totals.items()
    }


def usual_path(name, role, samples):
    """Returns the budget and the lower quartiles of the path that most samples took."""
    paths = {}
    for *counts, preads in samples:
        budget = (preads and BUDGETS_WITH_PREAD.get((name, role))) or BUDGETS[name][role]
        paths.setdefault(budget, []).append(counts)
    budget, rows = max(paths.items(), key=lambda path: len(path[1]))
    return budget, tuple(sorted(kind)[len(rows) // 4] for kind in zip(*rows, strict=True))


def operations():
    def creator(path):
        os.mkdir(path)
        directory = os.open(path, os.O_RDONLY)
        flags = os.O_WRONLY | os.O_CREAT
        return directory, lambda n: os.close(os.open(f"f{n}", flags, dir_fd=directory))

    directory, create = creator(f"{SECOND}/shared")
    yield "create at the leader", create
    yield "lookup at the leader", lambda n: os.stat(f"f{n}", dir_fd=directory)
    yield "delegated create", creator(f"{FIRST}/own")[1]

    generator = random.Random(1)
    put(FOLDER / "data", generator.randbytes(SAMPLES * 16 * PAGE))
    martlet("put", FOLDER / "data", "/data")
    offsets = [block * 16 * PAGE for block in generator.sample(range(SAMPLES), SAMPLES)]
    reader, page = os.open(f"{FIRST}/data", os.O_RDONLY | os.O_DIRECT), mmap.mmap(-1, PAGE)
    yield "small read", lambda n: os.preadv(reader, [page], offsets[n])
    writer = os.open(f"{FIRST}/log", os.O_WRONLY | os.O_CREAT)
    yield "synced write", lambda _: (os.write(writer, page), os.fsync(writer))


def check():
    start_cell()
    faults = []
    for name, operation in operations():
        for role, samples in measure(operation, BUDGETS[name]).items():
            budget, counts = usual_path(name, role, samples)
            print(line := f"{name}, {role}: {counts}; the budget is {budget}")
            # The lower bound shows that the operation takes its path, and that the counters work.
            if not all(most / 3 <= n <= most for n, most in zip(counts, budget, strict=True)):
                faults.append(line)
    assert not faults, "\n".join(faults)


def many_writers():
    """Each file may exceed a full write buffer by 1 MiB, but not all files together."""
    martlet("up", CELL, "--segment-size", "8MiB")
    os.makedirs(FIRST, exist_ok=True)
    martlet("mount", CELL, FIRST, "-o", "buffer=4MiB")
    data, paths = random.Random(1).randbytes(1 << 20), [f"{FIRST}/{n}" for n in range(32)]
    files = [os.open(path, os.O_WRONLY | os.O_CREAT) for path in paths]
    with ThreadPoolExecutor(len(files)) as pool, stopped("chunkserver"):
        writes = [pool.submit(os.write, file, data) for file in files]
        outlast("the writes that have room", 1)
        accepted = sum(write.done() for write in writes)
    assert accepted <= 16, f"the mount has buffered {accepted} MiB"
    for write, file, path in zip(writes, files, paths, strict=True):
        os.close(file)
        assert write.result() == len(data) and get(path) == data
