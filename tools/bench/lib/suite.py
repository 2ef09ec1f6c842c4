"""What the suites share: the runner, the test data and four workloads."""

import argparse
import mmap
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
from dataclasses import dataclass
from functools import cache, partial
from io import BytesIO
from pathlib import Path
from statistics import quantiles
from typing import Literal, NamedTuple, NoReturn, TypeVar

from . import daemons, worker
from .results import CPU_SUFFIX

MIB = 1 << 20
Item = TypeVar("Item")
Unit = Literal["MB/s", "op/s"]

# The programs that workloads run, other than those of every Debian system. Each program has the
# name of its package.
PROGRAMS = {
    **{"rand_read_4k_qd1": "fio", "rand_read_4k_j16": "fio", "git_clone": "git"},
    **{name: name for name in ("git", "make", "rsync")},
}

# Git without the user's configuration, and with the same commits in every run.
GIT = ("git", "-c", "user.name=bench", "-c", "user.email=bench@localhost")
GIT_ENVIRONMENT = os.environ | {
    **dict.fromkeys(("GIT_CONFIG_GLOBAL", "GIT_CONFIG_SYSTEM"), "/dev/null"),
    **dict.fromkeys(("GIT_AUTHOR_DATE", "GIT_COMMITTER_DATE"), "1700000000 +0000"),
}

# Further names for --only: a group, and the figures that are not named after their workload.
ALIASES = {
    "metadata": "create_files stat_files readdir_plus rename_files unlink_files create_small "
    "mkdir_tree parallel_create",
    "rm_rf": "untar",
    **dict.fromkeys(("walk_other", "tar_other", "chmod_other", "rm_other"), "tree_other"),
    "seq_read_again": "seq_read_other",
    "dataset_again_j8": "dataset_other_j8",
    "eight_readers_again": "eight_readers",
    **dict.fromkeys(("imports_cold", "imports_warm"), "python_imports"),
    **dict.fromkeys(("snapshot_overwrite", "snapshot_append"), "snapshot_writes"),
}


class Unsupported(Exception):
    """The workload does not apply to the target. This is not a failure."""


def warn(text: str) -> None:
    print(f"{Path(sys.argv[0]).name}: {text}", file=sys.stderr, flush=True)


def find_martlet(name: str) -> str:
    """Return the path of a program, or of the kept build of a commit such as a release."""
    if found := shutil.which(name):
        return os.path.abspath(found)
    tool = Path(__file__).resolve().parents[2] / "testing/release"
    result = subprocess.run([tool, name], stdout=subprocess.PIPE, text=True)
    if result.returncode:
        sys.exit(f"'{name}' is neither an executable file nor a commit that builds")
    return result.stdout.strip()


def drop_caches() -> None:
    """Evict clean pages, dentries and inodes from the kernel, for clients and servers alike.

    Data that a client or server caches in its own memory is not affected.
    """
    os.sync()
    try:
        Path("/proc/sys/vm/drop_caches").write_text("3")
    except OSError as error:
        warn(f"cannot drop the kernel's caches, so cold figures are warm; run as root: {error}")


def preload(*programs: str) -> None:
    """Read programs back into the page cache, so that no measurement waits for the local disk."""
    for program in programs:
        subprocess.run([program, "--version"], check=True, stdout=subprocess.DEVNULL)


@cache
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


def in_processes(count: int, function: Callable[[int], object]) -> None:
    """Call function(0) to function(count - 1), each in its own process."""
    running, failures = [], 0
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


class Settings(NamedTuple):
    mount: str
    local: str  # A directory for inputs, outside the measured file system.
    pids: Path | None
    seconds: float  # The duration of a phase.
    files: int  # The size of a batch.
    size: int  # The size of the large file.
    dataset: int = 0  # The number of files that a data loader chooses from.


@dataclass
class Meter:
    """The sums over the timed parts of a workload."""

    pids: Path | None
    done: int = 0  # Bytes or operations.
    seconds: float = 0
    cpu: float = 0

    @contextmanager
    def timed(self, sync: str | None = None) -> Iterator[None]:
        """Time the block, and a final fsync of the directory `sync`."""
        cpu = daemons.cpu_seconds(self.pids) if self.pids else 0
        start = time.monotonic()
        with synced(sync) if sync else nullcontext():
            yield
        self.seconds += time.monotonic() - start
        self.cpu += daemons.cpu_seconds(self.pids) - cpu if self.pids else 0


class Bench:
    """One round of a suite: its directory, its sizes and the reporting of figures."""

    def __init__(self, settings: Settings) -> None:
        self.root = tempfile.mkdtemp(prefix="bench-", dir=settings.mount)
        self.local, self.pids = settings.local, settings.pids
        self.seconds, self.files, self.size = settings.seconds, settings.files, settings.size
        self.dataset = settings.dataset
        self.limit = 3 * self.seconds  # The time limit for writing a large file.
        self._deadline = 0.0

    def close(self) -> None:
        with synced(os.path.dirname(self.root)):
            shutil.rmtree(self.root, ignore_errors=True)

    def path(self, name: str) -> str:
        return os.path.join(self.root, name)

    def report(
        self, figure: str, value: float, unit: str, better: Literal["higher", "lower"] = "higher"
    ) -> None:
        print(f"{figure}\t{value:.6g}\t{unit}\t{better}", flush=True)

    def settle(self) -> None:
        """Wait for the background work that the preparation of a measurement has caused."""
        if self.pids:
            daemons.settle([self.pids], self.seconds)

    @contextmanager
    def meter(self, figure: str, unit: Unit = "op/s") -> Iterator[Meter]:
        """Report the meter's rate after the block."""
        self.settle()
        meter = Meter(self.pids)
        yield meter
        self.report_rate(figure, meter, unit)

    def report_rate(self, figure: str, meter: Meter, unit: Unit) -> None:
        """Report a rate, and the daemons' CPU time if they are known."""
        self.report(figure, meter.done / meter.seconds / (1e6 if unit == "MB/s" else 1), unit)
        if meter.pids:
            scale, cpu_unit = (1e9, "s/GB") if unit == "MB/s" else (1e6, "us/op")
            self.report(figure + CPU_SUFFIX, meter.cpu / meter.done * scale, cpu_unit, "lower")

    def phase(self) -> Iterator[int]:
        """Count from 0 for the duration of a phase. Yield at least once."""
        self._deadline = time.monotonic() + self.seconds
        number = 0
        while number == 0 or time.monotonic() < self._deadline:
            yield number
            number += 1

    def each(self, items: Iterable[Item], function: Callable[[Item], object]) -> int:
        """Call `function` on each item until the phase ends. Return the number of calls."""
        done = 0
        for item in items:
            function(item)
            done += 1
            if time.monotonic() > self._deadline:
                break
        return done

    def in_parallel(self, meter: Meter, syncs: list[str], step: Callable[[int, int], None]) -> None:
        """Measure calls of step(process, iteration) for a phase.

        There is one process for each directory in `syncs`, which it syncs at the end.
        """
        counts = memoryview(mmap.mmap(-1, 8 * len(syncs))).cast("q")  # Shared with the children.

        def work(index: int) -> None:
            with synced(syncs[index]):
                counts[index] = self.each(self.phase(), partial(step, index))

        with meter.timed():
            in_processes(len(syncs), work)
        meter.done += sum(counts)

    def remove(self, directory: str) -> None:
        """Remove a tree, and leave no deferred updates to the next measurement."""
        with synced(self.root):
            shutil.rmtree(directory)

    def big_file(self) -> str:
        """Return the file of `seq_write_1m`. Write it first if that workload did not run."""
        path = self.path("big")
        if not os.path.exists(path):
            write_file(path, random_bytes(32 * MIB), self.size, self.limit)
        return path

    def tarball(self) -> tuple[str, int]:
        """Return the path of an archive of a source tree, and its number of files."""
        path, count = os.path.join(self.local, "tree.tar"), max(1, self.files * 3 // 5)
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
    with b.meter("seq_write_1m", "MB/s") as meter, meter.timed():
        meter.done = write_file(b.path("big"), data, b.size, b.limit)


def sync_write_4k(b: Bench) -> None:
    """Append 4 KiB and fsync, repeatedly; report the rate, and the p50 and p99 latency."""
    data, latencies = random_bytes(4096), []
    fd = os.open(b.path("sync"), os.O_WRONLY | os.O_CREAT, 0o644)
    with b.meter("sync_write_4k") as meter, meter.timed():
        for _ in b.phase():
            start = time.monotonic()
            os.write(fd, data)
            os.fsync(fd)
            latencies.append(time.monotonic() - start)
        meter.done = len(latencies)
    os.close(fd)
    percentiles = quantiles(latencies, n=100) if len(latencies) > 1 else latencies * 99
    b.report("sync_write_4k.p50", percentiles[49] * 1e3, "ms", "lower")
    b.report("sync_write_4k.p99", percentiles[98] * 1e3, "ms", "lower")


def untar(b: Bench) -> None:
    """Unpack a source tree, then remove it (rm_rf)."""
    (tar, count), target = b.tarball(), b.path("untar")
    preload("tar", "rm")
    with b.meter("rm_rf") as removing, b.meter("untar") as unpacking:
        for _ in b.phase():
            os.mkdir(target)
            with unpacking.timed(sync=target):
                subprocess.run(["tar", "-xf", tar, "-C", target], check=True)
            with removing.timed(sync=b.root):
                subprocess.run(["rm", "-rf", target], check=True)
            unpacking.done += count
            removing.done += count


def sqlite_txn(b: Bench) -> None:
    """Commit SQLite transactions of one row each."""
    database = sqlite3.connect(b.path("db.sqlite"), isolation_level=None)
    database.execute("create table t (id integer primary key, text text)")

    def insert(index: int) -> None:
        database.execute("begin")
        database.execute("insert into t (text) values (?)", (f"row {index} " * 10,))
        database.execute("commit")

    with b.meter("sqlite_txn") as meter, meter.timed():
        meter.done = b.each(b.phase(), insert)
    database.close()


AnyBench = TypeVar("AnyBench", bound=Bench)


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"'{text}' is not a positive integer")
    return int(text)


def duration(text: str) -> float:
    if not 0 < float(text) <= 600:
        raise argparse.ArgumentTypeError(f"'{text}' is not between 0 and 600 seconds")
    return float(text)


def add_size_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--quick", action="store_true", help="use smaller files and shorter phases")
    add("--seconds", type=duration, metavar="S", help="duration of a phase (default: 6; quick: 2)")
    add("--files", type=positive, metavar="N", help="files in a batch (default: 5000; quick: 1000)")
    add("--dataset", type=positive, metavar="N", help="files of data_loader (default: 4 batches)")


def _parse_options(about: str, summaries: dict[str, str]) -> argparse.Namespace:
    """Parse the command line, and exit if the selected workloads cannot run."""
    listing = "".join(f"\n  {name:26} {summary}" for name, summary in summaries.items())
    parser = argparse.ArgumentParser(
        description=about,
        epilog=f"workloads:{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("mount", metavar="MOUNT", help="the mount point to measure")
    add_size_options(parser)
    parser.add_argument(
        "--only",
        metavar="NAME,...",
        help="run only these workloads; `metadata` stands for create_files to parallel_create",
    )
    parser.add_argument("--list", action="store_true", help="like --check, and print the names")
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)  # See worker.py.
    parser.add_argument(
        "--pids", metavar="DIR", type=Path, help="report the CPU time of the pid files in DIR"
    )
    parser.add_argument(
        "--check", action="store_true", help="only check the workloads' names and packages"
    )
    options = parser.parse_args()
    names = options.only.split(",") if options.only else summaries
    options.only = [each for name in names for each in ALIASES.get(name, name).split(" ")]
    if unknown := sorted(set(options.only) - set(summaries)):
        parser.error(f"unknown workload '{unknown[0]}'; choose from {', '.join(summaries)}")
    programs = {PROGRAMS[name] for name in options.only if name in PROGRAMS}
    if missing := " ".join(sorted(name for name in programs if not shutil.which(name))):
        command = f"apt-get install --no-install-recommends {missing}"
        parser.exit(1, f"{parser.prog}: packages are missing; install them with: {command}\n")
    options.only = [name for name in summaries if name in options.only]
    if options.list:
        print("\n".join(options.only))
    if options.check or options.list:
        parser.exit()
    if options.pids and not options.pids.is_dir():
        parser.error(f"{options.pids} is not a directory; --pids takes DIR/pids of a peer")
    return options


def _time_out(*_: object) -> NoReturn:
    raise TimeoutError("the time limit was exceeded")


def _attempt(name: str, step: Callable[[], None], limit: float) -> bool:
    signal.alarm(int(limit))
    try:
        step()
    except Unsupported as reason:
        warn(f"{name} skipped: {reason}")
    except Exception as error:  # The remaining workloads must still run.
        warn(f"{name} failed: {error}")
        return False
    finally:
        signal.alarm(0)
    return True


def main(
    about: str,
    bench_type: type[AnyBench],
    workloads: Sequence[Callable[[AnyBench], None]],
    patience: int = 1,
) -> int:
    """Run the workloads that the command line selects, in the given order. Return the status.

    `patience` multiplies their time limit.
    """
    options = _parse_options(about, {each.__name__: each.__doc__ or "" for each in workloads})
    steps = {each.__name__: each for each in workloads} | {worker.END_ROUND: bench_type.close}
    files = options.files or (1000 if options.quick else 5000)
    settings = Settings(
        mount=os.path.abspath(options.mount),
        local=tempfile.mkdtemp(prefix="bench-"),
        pids=options.pids if options.pids and os.listdir(options.pids) else None,
        seconds=options.seconds or (2 if options.quick else 6),
        files=files,
        size=(256 if options.quick else 768) * MIB,
        dataset=options.dataset or 4 * files,
    )
    limit = max(60 if options.quick else 180, 30 * settings.seconds, settings.dataset / 100)
    limit *= patience
    signal.signal(signal.SIGALRM, _time_out)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    status, bench = 0, None
    try:
        for name in map(str.strip, sys.stdin) if options.serve else options.only:
            try:
                bench = bench or bench_type(settings)
            except OSError as error:
                warn(f"cannot use {options.mount}: {error}")
                return 1
            os.sync()  # No workload pays for the dirty pages of an earlier one.
            ends = name == worker.END_ROUND
            succeeded = _attempt(name, partial(steps[name], bench), 1800 if ends else limit)
            status |= not succeeded
            if ends:
                bench = None
            if options.serve:
                print(worker.DONE if succeeded else worker.FAILED, flush=True)
    finally:
        shutil.rmtree(settings.local, ignore_errors=True)
        if bench:
            bench.close()
    return status
