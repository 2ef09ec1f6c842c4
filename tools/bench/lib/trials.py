"""Workloads that run at a small size and at ten times that size, for `programs` and `features`."""

import os
import random
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import wraps
from pathlib import Path

from .mounts import TwoMounts, expect
from .suite import MIB, Meter, Unit, random_bytes, synced

SCALES = {"small": 1, "large": 10}
Tree = dict[str, bytes]  # The content of each file, by its relative path.


def run(*command: str | Path, cwd: Path | None = None, env: Mapping[str, str] = os.environ) -> str:
    """Return the output of a program. Raise OSError with its last words if it fails."""
    result = subprocess.run(
        command, cwd=cwd, env={**env, "LC_ALL": "C"}, stdin=subprocess.DEVNULL, capture_output=True
    )
    if result.returncode:
        words = (result.stderr or result.stdout).decode(errors="replace")[-300:]
        raise OSError(f"{command[0]} exited with {result.returncode}: {words.strip()}")
    return result.stdout.decode()


def write_tree(top: Path, tree: Tree) -> Path:
    top.mkdir(parents=True, exist_ok=True)
    with synced(str(top)):
        for directory in sorted({os.path.dirname(name) for name in tree}):
            (top / directory).mkdir(parents=True, exist_ok=True)
        for name, content in tree.items():
            (top / name).write_bytes(content)
    return top


def expect_tree(top: Path, tree: Tree) -> None:
    found = {
        os.path.relpath(path := Path(directory, name), top): path.read_bytes()
        for directory, _, names in os.walk(top)
        for name in names
    }
    different = [name for name in found.keys() | tree.keys() if found.get(name) != tree.get(name)]
    expect(different, [], f"files in {top}")


class Trial:
    """One workload at one size. `here` and `there` are one directory on the two mounts."""

    def __init__(self, bench: TwoMounts, name: str, scale: int) -> None:
        self.bench, self.scale, self.random = bench, scale, random.Random(name)
        self.here, self.there = Path(bench.via(0, name)), Path(bench.via(1, name))
        self.local = Path(bench.local, name)
        self.files = max(16, bench.files // 25) * scale
        self.meters: list[tuple[str, Meter, Unit]] = []
        self.here.mkdir()
        self.local.mkdir()

    @contextmanager
    def timed(
        self, figure: str, amount: int, sync: Path | None = None, unit: Unit = "op/s"
    ) -> Iterator[None]:
        """Time the block, which processes `amount` items or bytes, and a final fsync of `sync`."""
        self.bench.settle()
        meter = Meter(self.bench.pids, done=amount)
        with meter.timed(str(sync) if sync else None):
            yield
        self.meters.append((figure, meter, unit))

    def content(self, typical: int = 3000) -> bytes:
        """Return incompressible data whose size has a log-normal distribution."""
        size = min(MIB, 1 + int(typical * self.random.lognormvariate(0, 1.2)))
        start = self.random.randrange(7 * MIB)
        return random_bytes(8 * MIB)[start : start + size]

    def tree(self, files: int) -> Tree:
        """Return a tree of irregular depth, with ten files in a directory on average."""
        directories, tree = [""], {}
        for number in range(files):
            if self.random.random() < 0.1:
                directories.append(f"{self.random.choice(directories)}part{number}/")
            tree[f"{directories[-1]}{self.random.getrandbits(24):x}-{number}"] = self.content()
        return tree

    def edits(self, tree: Tree) -> Tree:
        """Return new contents for a fifth of the files. Each also gets another size."""
        return {name: tree[name] + self.content(100) for name in list(tree)[::5]}

    def large_file(self, path: Path) -> bytes:
        data = self.random.randbytes(self.bench.size // 40 * self.scale)
        with synced(str(path)):
            path.write_bytes(data)
        return data


def sized(workload: Callable[[Trial], None]) -> Callable[[TwoMounts], None]:
    """Run a workload at each size. Its figures are reported only once its checks have passed."""

    @wraps(workload)
    def at_each_size(bench: TwoMounts) -> None:
        for size, scale in SCALES.items():
            trial = Trial(bench, f"{workload.__name__}-{size}", scale)
            try:
                workload(trial)
            finally:
                shutil.rmtree(trial.local)
            for figure, meter, unit in trial.meters:
                bench.report_rate(f"{figure}.{size}", meter, unit)

    return at_each_size
