"""What `workloads` and `deployed` share: the runner, the test data and four workloads."""

import argparse
import os
import random
import shutil
import signal
import sqlite3
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from io import BytesIO
from pathlib import Path
from statistics import quantiles
from typing import Literal, NoReturn, TypeVar

import daemons

MIB = 1 << 20
Item = TypeVar("Item")

# The programs that workloads run, other than those of every Debian system. Each program has the
# name of its package.
PROGRAMS = {"rand_read_4k_qd1": "fio", "rand_read_4k_j16": "fio", "git_clone": "git"}


def warn(text: str) -> None:
    print(f"{Path(sys.argv[0]).name}: {text}", file=sys.stderr, flush=True)


def drop_caches() -> None:
    """Evict clean pages, dentries and inodes from the kernel, for clients and servers alike.

    Data that a client or server caches in its own memory is not affected.
    """
    os.sync()
    try:
        Path("/proc/sys/vm/drop_caches").write_text("3")
    except OSError as error:
        warn(f"cannot drop the kernel's caches, so cold figures are warm; run as root: {error}")


def random_bytes(size: int) -> bytes:
    """Return incompressible data, the same in every run."""
    return random.Random(1).randbytes(size)


def source_tree(files: int) -> Iterator[tuple[str, bytes]]:
    """Yield the paths and contents of a tree that resembles source code, the same in every run."""
    rng = random.Random(7)
    letters = "abcdefghijklmnopqrstuvwxyz_"
    words = ["".join(rng.choices(letters, k=rng.randint(2, 11))) for _ in range(2000)]
    for index in range(files):
        lines = min(2000, int(rng.lognormvariate(4.2, 1.1)) + 3)
        text = "\n".join(" ".join(rng.choices(words, k=rng.randint(1, 9))) for _ in range(lines))
        yield f"src/{index % 7}/{words[index // 20 % 50]}/{index:05}.c", text.encode()


def write_file(path: str, data: bytes, size: int, seconds: float) -> int:
    """Write 1 MiB slices of `data` up to the size or time limit, then fsync. Return the size."""
    view, span, done = memoryview(data), len(data) - MIB, 0
    deadline = time.monotonic() + seconds
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
    while done < size and time.monotonic() < deadline:
        start = done // MIB * 769_003 % span  # Unaligned, so that no two blocks are equal.
        done += os.write(fd, view[start : start + MIB])
    os.fsync(fd)
    os.close(fd)
    return done


def read_file(path: str) -> int:
    """Read a file sequentially in 1 MiB blocks. Return its size."""
    buffer, done = bytearray(MIB), 0
    fd = os.open(path, os.O_RDONLY)
    while count := os.readv(fd, [buffer]):
        done += count
    os.close(fd)
    return done


def create(path: str, data: bytes = b"") -> None:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    if data:
        os.write(fd, data)
    os.close(fd)


@contextmanager
def synced(directory: str) -> Iterator[None]:
    """Call fsync on a directory after the block, so that deferred metadata updates are timed."""
    yield
    fd = os.open(directory, os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)


def in_processes(count: int, function: Callable[[int], object]) -> float:
    """Call function(0) to function(count - 1), each in its own process. Return the elapsed time."""
    start, running, failures = time.monotonic(), [], 0
    for index in range(count):
        if not (pid := os.fork()):
            status = 1
            try:
                function(index)
                status = 0
            except Exception as error:
                warn(f"process {index}: {error}")
            finally:
                os._exit(status)
        running.append(pid)
    try:
        while running:
            failures += os.waitpid(running[0], 0)[1] != 0
            del running[0]
    finally:
        for pid in running:  # The workload timed out or was interrupted.
            os.kill(pid, signal.SIGKILL)
    if failures:
        raise OSError(f"{failures} of {count} processes failed")
    return time.monotonic() - start


class Bench:
    """One run of a suite: its directories, its sizes and the reporting of figures."""

    def __init__(self, mount: str, quick: bool, pids: Path | None) -> None:
        self.root = tempfile.mkdtemp(prefix="bench-", dir=os.path.abspath(mount))
        self.local = tempfile.mkdtemp(prefix="bench-")  # Inputs, outside the measured file system.
        self.quick = quick
        self.seconds = 2 if quick else 6  # Duration of the workloads that run for a fixed time.
        self.limit = 3 * self.seconds  # Time limit of those that run a fixed number of operations.
        self.files = 1000 if quick else 5000
        self.size = (256 if quick else 768) * MIB
        self._pids = pids if pids and os.listdir(pids) else None

    def close(self) -> None:
        for directory in (self.root, self.local):
            shutil.rmtree(directory, ignore_errors=True)

    def path(self, name: str) -> str:
        return os.path.join(self.root, name)

    def report(
        self, figure: str, value: float, unit: str, better: Literal["higher", "lower"] = "higher"
    ) -> None:
        print(f"{figure}\t{value:.6g}\t{unit}\t{better}", flush=True)

    def rate(
        self,
        figure: str,
        unit: Literal["MB/s", "op/s"],
        function: Callable[[], int],
        sync: str | None = None,
    ) -> None:
        """Time `function`, which returns a number of bytes or operations, and report its rate.

        The time includes a final fsync of the directory `sync`. If the daemons are known, their
        CPU time is reported too.
        """
        cpu = daemons.cpu_seconds(self._pids) if self._pids else 0
        start = time.monotonic()
        with synced(sync) if sync else nullcontext():
            done = function()
        seconds = time.monotonic() - start
        self.report(figure, done / seconds / (1e6 if unit == "MB/s" else 1), unit)
        if self._pids:
            cpu = daemons.cpu_seconds(self._pids) - cpu
            scale, cpu_unit = (1e9, "s/GB") if unit == "MB/s" else (1e6, "us/op")
            self.report(f"{figure}.daemon_cpu", cpu / done * scale, cpu_unit, "lower")

    def each(self, items: Iterable[Item], function: Callable[[Item], object]) -> int:
        """Call `function` on each item until the time limit. Return the number of calls."""
        deadline, done = time.monotonic() + self.limit, 0
        for item in items:
            function(item)
            done += 1
            if time.monotonic() > deadline:
                break
        return done

    def big_file(self) -> str:
        """Return the file of `seq_write_1m`. Write it first if that workload did not run."""
        path = self.path("big")
        if not os.path.exists(path):
            write_file(path, random_bytes(32 * MIB), self.size, self.limit)
        return path

    def tarball(self) -> tuple[str, int]:
        """Return the path of an archive of a source tree, and its number of files."""
        path, count = os.path.join(self.local, "tree.tar"), 600 if self.quick else 3000
        if not os.path.exists(path):
            with tarfile.open(path, "w") as tar:
                for name, data in source_tree(count):
                    entry = tarfile.TarInfo(name)
                    entry.size, entry.mtime = len(data), 1_700_000_000
                    tar.addfile(entry, BytesIO(data))
        return path, count


def seq_write_1m(b: Bench) -> None:
    """Write a large file of incompressible data in 1 MiB blocks."""
    data = random_bytes(32 * MIB)
    b.rate("seq_write_1m", "MB/s", lambda: write_file(b.path("big"), data, b.size, b.limit))


def sync_write_4k(b: Bench) -> None:
    """Append 4 KiB and fsync, repeatedly; report the p50 and p99 latency."""
    data, latencies, deadline = random_bytes(4096), [], time.monotonic() + b.seconds
    fd = os.open(b.path("sync"), os.O_WRONLY | os.O_CREAT, 0o644)
    while (start := time.monotonic()) < deadline:
        os.write(fd, data)
        os.fsync(fd)
        latencies.append(time.monotonic() - start)
    os.close(fd)
    percentiles = quantiles(latencies, n=100)
    b.report("sync_write_4k.p50", percentiles[49] * 1e3, "ms", "lower")
    b.report("sync_write_4k.p99", percentiles[98] * 1e3, "ms", "lower")


def untar(b: Bench) -> None:
    """Unpack a source tree, then remove it (rm_rf)."""
    (tar, count), target = b.tarball(), b.path("untar")
    os.mkdir(target)

    def run(*command: str) -> int:
        subprocess.run(command, check=True)
        return count

    b.rate("untar", "op/s", lambda: run("tar", "-xf", tar, "-C", target), sync=target)
    b.rate("rm_rf", "op/s", lambda: run("rm", "-rf", target), sync=b.root)


def sqlite_txn(b: Bench) -> None:
    """Commit 200 SQLite transactions of one row each."""
    database = sqlite3.connect(b.path("db.sqlite"), isolation_level=None)
    database.execute("create table t (id integer primary key, text text)")

    def insert(index: int) -> None:
        database.execute("begin")
        database.execute("insert into t (text) values (?)", (f"row {index} " * 10,))
        database.execute("commit")

    b.rate("sqlite_txn", "op/s", lambda: b.each(range(200), insert))
    database.close()


AnyBench = TypeVar("AnyBench", bound=Bench)


def _parse_options(about: str, summaries: dict[str, str]) -> argparse.Namespace:
    """Parse the command line, and exit if the selected workloads cannot run."""
    listing = "".join(f"\n  {name:26} {summary}" for name, summary in summaries.items())
    parser = argparse.ArgumentParser(
        description=about,
        epilog=f"workloads:{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("mount", metavar="MOUNT", help="the mount point to measure")
    parser.add_argument(
        "--quick", action="store_true", help="run each workload for 2 to 3 s instead of 5 to 10"
    )
    parser.add_argument("--only", metavar="NAME,...", help="run only these workloads")
    parser.add_argument(
        "--pids", metavar="DIR", type=Path, help="report the CPU time of the pid files in DIR"
    )
    parser.add_argument(
        "--check", action="store_true", help="only check the workloads' names and packages"
    )
    options = parser.parse_args()
    options.only = options.only.split(",") if options.only else list(summaries)
    if unknown := sorted(set(options.only) - set(summaries)):
        parser.error(f"unknown workload '{unknown[0]}'; choose from {', '.join(summaries)}")
    programs = {PROGRAMS[name] for name in options.only if name in PROGRAMS}
    if missing := " ".join(sorted(name for name in programs if not shutil.which(name))):
        command = f"apt-get install --no-install-recommends {missing}"
        parser.exit(1, f"{parser.prog}: packages are missing; install them with: {command}\n")
    if options.check:
        parser.exit()
    if options.pids and not options.pids.is_dir():
        parser.error(f"{options.pids} is not a directory; --pids takes DIR/pids of a peer")
    return options


def _time_out(*_: object) -> NoReturn:
    raise TimeoutError("the time limit was exceeded")


def main(
    about: str, bench_type: type[AnyBench], workloads: Sequence[Callable[[AnyBench], None]]
) -> int:
    """Run the workloads that the command line selects, in the given order. Return the status."""
    options = _parse_options(about, {each.__name__: each.__doc__ or "" for each in workloads})
    try:
        bench = bench_type(options.mount, options.quick, options.pids)
    except OSError as error:
        warn(f"cannot use {options.mount}: {error}")
        return 1
    status = 0
    signal.signal(signal.SIGALRM, _time_out)
    try:
        for workload in workloads:
            if workload.__name__ not in options.only:
                continue
            os.sync()  # No workload pays for the dirty pages of an earlier one.
            signal.alarm(60 if options.quick else 180)
            try:
                workload(bench)
            except Exception as error:  # The remaining workloads must still run.
                warn(f"{workload.__name__} failed: {error}")
                status = 1
            signal.alarm(0)
    finally:
        bench.close()
    return status
