"""A cell of `martlet up`, and the timers that `volumes` and `tenants` share."""

import concurrent.futures
import contextlib
import json
import math
import os
import re
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path


def run(*command: str | Path) -> bytes:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout


def timed(action: Callable[[], object]) -> float:
    start = time.monotonic()
    action()
    return time.monotonic() - start


def p99(values: list[float]) -> float:
    return sorted(values)[math.ceil(len(values) * 0.99) - 1] * 1000


class Cell:
    """A local cell and the mounts of its root."""

    def __init__(self, program: str, folder: Path, mounts: int = 4) -> None:
        self.program, self.folder = program, folder
        self.mounts = [folder / f"mnt{number}" for number in range(mounts)]
        self.select()

    def select(self) -> None:
        """Direct all further commands of this process to this cell."""
        os.environ["MARTLET_CELL"] = str(self.folder / "cell")

    def __call__(self, *words: str | Path) -> bytes:
        return run(self.program, *words)

    def timed(self, *words: str) -> float:
        return timed(lambda: self(*words))

    def start(self, *options: str) -> None:
        self("up", self.folder / "cell", *options)

    def stored(self) -> int:
        return int(json.loads(self("status", "--json"))["logical"])

    def metric(self, name: str) -> int:
        """The sum of a metric over all masters. Only the leader has the metrics of the cell."""
        text = (self.folder / "cell/cell.json").read_text()
        addresses = re.findall(r'"name": "master-\d+".*?"address": "(.*?)"', text, re.DOTALL)
        client = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        text = "".join(client.open(f"http://{a}/metrics").read().decode() for a in addresses)
        return sum(int(value) for value in re.findall(rf"^{name} (\d+)", text, re.MULTILINE))

    @contextlib.contextmanager
    def running(self, *options: str) -> Iterator[None]:
        self.start(*options)
        try:
            with contextlib.ExitStack() as stack:
                for mount in self.mounts:
                    mount.mkdir()
                    self("mount", self.folder / "cell", mount, "-o", "allow_other")
                    stack.callback(run, "umount", mount)
                yield
        finally:
            self("down", self.folder / "cell", "--destroy")


@contextlib.contextmanager
def repeating(actions: list[Callable[[], object]]) -> Iterator[list[tuple[float, float]]]:
    """Repeats each action on a thread, and collects the start and the end of every call."""
    calls: list[tuple[float, float]] = []
    ended = threading.Event()

    def repeat(action: Callable[[], object]) -> None:
        while not ended.is_set():
            start = time.monotonic()
            action()
            calls.append((start, time.monotonic()))

    with concurrent.futures.ThreadPoolExecutor(len(actions)) as pool:
        futures = [pool.submit(repeat, action) for action in actions]
        try:
            yield calls
        finally:
            ended.set()
        for future in futures:
            future.result()
