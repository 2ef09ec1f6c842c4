"""The concurrent mode of check-coherence: writers, readers and listers on all mounts at once.

Each file has one writer, which counts the versions that it has begun and closed in shared memory.
A call must show a version between the last one closed before it and the last one begun after it.
"""

import ctypes
import multiprocessing
import os
import random
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

CONTEXT = multiprocessing.get_context("fork")
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT, WAIT_ALL = 17, 0x4206, 0x4207, 0x4000_0000
libc = ctypes.CDLL(None)
KINDS = ("log", *["draft"] * 2, *["copy"] * 3)
Role = Callable[[random.Random, int], Iterator[str]]


class SharedFile:
    """A log only grows, a draft is also truncated, and a copy is replaced by rename."""

    def __init__(self, kind: str, owner: int, number: int) -> None:
        self.kind, self.owner, self.name = kind, owner, f"{kind}{owner}-{number}"
        self.begun, self.closed = CONTEXT.RawValue("q"), CONTEXT.RawValue("q")

    def content(self, version: int) -> bytes:
        if self.kind == "log":
            return b"x" * 37 * (version + 1)
        generation, appends = divmod(version, 3 if self.kind == "draft" else 1)
        return bytes([1 + generation % 255]) * (1 + generation * 2741 % 7000) * (appends + 1)

    def write(self, directory: Path) -> None:
        version = self.begun.value = self.closed.value + 1
        old, new, path = self.content(version - 1), self.content(version), directory / self.name
        if self.kind == "copy":
            path.with_suffix(".new").write_bytes(new)
            path.with_suffix(".new").rename(path)
        elif new.startswith(old):
            with path.open("ab") as file:
                file.write(new[len(old) :])
        else:
            path.write_bytes(new)
        self.closed.value = version

    def check(self, directory: Path, call: str) -> Iterator[str]:
        first, path = self.closed.value, directory / self.name
        data = path.read_bytes() if call == "read" else b""
        size = len(data) if call == "read" else path.stat().st_size
        allowed = [self.content(version) for version in range(first, self.begun.value + 1)]
        sizes = [len(content) for content in allowed]
        values = {content[0] for content in allowed}
        if self.kind == "copy":
            is_right = data in allowed if call == "read" else size in sizes
        else:
            # A write is not atomic, and a truncation passes through the size 0.
            least = min(sizes) if len(values) == 1 else 0
            is_right = least <= size <= max(sizes) and set(data) <= values
        if not is_right:
            found = f"{size} bytes" + (f" of {sorted(set(data))}" if data else "")
            yield f"{call} {self.kind}: {found}, expected {sizes[:6]} of {sorted(values)[:6]}"


class Workload:
    def __init__(self, directories: list[Path], seconds: float) -> None:
        self.directories = directories
        owners = range(len(directories))
        self.files = [SharedFile(kind, n, i) for i, kind in enumerate(KINDS) for n in owners]
        for file in self.files:
            (directories[file.owner] / file.name).write_bytes(file.content(0))
        self.end = time.monotonic() + seconds
        self.errors: multiprocessing.Queue[list[str]] = CONTEXT.Queue()

    def writer(self, file: SharedFile, dice: random.Random, mount: int) -> Iterator[str]:
        file.write(self.directories[mount])
        yield from (f"own {text}" for text in file.check(self.directories[mount], "stat"))
        yield from file.check(dice.choice(self.directories), dice.choice(["stat", "read"]))

    def reader(self, dice: random.Random, mount: int) -> Iterator[str]:
        yield from dice.choice(self.files).check(self.directories[mount], "read")
        time.sleep(dice.random() / 200)

    def lister(self, _: random.Random, mount: int) -> Iterator[str]:
        names = os.listdir(self.directories[mount])
        for file in self.files:
            if names.count(file.name) != 1:
                yield f"list {file.kind}: {names.count(file.name)} entries"
            yield from file.check(self.directories[mount], "stat")

    def play(self, role: Role, mount: int, seed: float) -> None:
        dice, errors = random.Random(seed), list[str]()
        while time.monotonic() < self.end:
            try:
                errors += role(dice, mount)
            except OSError as error:
                errors.append(f"{error.strerror}: {error.filename}")
        self.errors.put(errors)

    def delay(self, pid: int, seed: float) -> None:
        """Suspends one request thread of a mount at a time, so that others overtake its reply."""
        dice, delays = random.Random(seed), 0
        while time.monotonic() < self.end:
            if threads := list(waiting_threads(pid)):
                delays += suspend(dice.choice(threads), dice.choice([0.005, 0.02, 0.07, 0.07]))
            time.sleep(0.001)
        self.errors.put([] if delays else [f"delay: {pid} is no mount that this user can trace"])


def waiting_threads(pid: int) -> Iterator[int]:
    """The threads of a mount that have taken a request, and wait for a server."""
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            if (task / "comm").read_text() == "fuse\n" and "futex" in (task / "wchan").read_text():
                yield int(task.name)


def suspend(thread: int, seconds: float) -> bool:
    if libc.ptrace(PTRACE_SEIZE, thread, None, None) != 0:
        return False
    libc.ptrace(PTRACE_INTERRUPT, thread, None, None)
    os.waitpid(thread, WAIT_ALL)
    time.sleep(seconds)
    libc.ptrace(PTRACE_DETACH, thread, None, None)
    return True


def check_concurrently(mounts: list[Path], seconds: float, seed: int, delayed: list[int]) -> bool:
    """Prints each kind of violation with an example. Returns whether there was none."""
    name = Path(tempfile.mkdtemp(prefix="coherence-", dir=mounts[0])).name
    load, dice = Workload([mount / name for mount in mounts], seconds), random.Random(seed)
    roles: list[tuple[Role, int]] = [(partial(load.writer, f), f.owner) for f in load.files]
    roles += [(role, n) for n in range(len(mounts)) for role in (load.reader, load.lister)]
    workers = [
        CONTEXT.Process(target=load.play, args=(*role, dice.random()), daemon=True)
        for role in roles
    ]
    for pid in delayed * 4:
        workers.append(CONTEXT.Process(target=load.delay, args=(pid, dice.random()), daemon=True))
    for worker in workers:
        worker.start()
    errors = [error for _ in workers for error in load.errors.get(timeout=seconds + 120)]
    for worker in workers:
        worker.join()
    for kind, count in Counter(error.split(":")[0] for error in errors).items():
        print(f"{count} times, such as", next(e for e in errors if e.startswith(kind)))
    writes = sum(file.closed.value for file in load.files)
    print(f"{len(errors)} violations during {writes} writes")
    shutil.rmtree(mounts[0] / name)
    return writes > 0 and not errors
