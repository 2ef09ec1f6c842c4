"""The mounts of a deployed target: the two that `up` made, and those that a workload adds."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from . import daemons, suite
from .suite import Bench, Unsupported, synced


def expect(actual: object, expected: object, subject: str) -> None:
    if actual != expected:
        raise OSError(f"wrong {subject}: {str(actual)[:40]} instead of {str(expected)[:40]}")


def count_files(directory: str) -> int:
    return sum(len(files) for _, _, files in os.walk(directory))


class AddedMount:
    """A mount process. Its pid file lets meters count its CPU time, and lets `down` end it."""

    def __init__(self, command: list[str], pids: Path, name: str) -> None:
        self.point = pids.parent / "mounts" / name
        self.point.mkdir(parents=True, exist_ok=True)
        self._pid_file, self._log = pids / name, self.point.with_suffix(".log")
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                [*command, self.point], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.pid = self._process.pid
        daemons.record(self._pid_file, self.pid)

    def wait_until_ready(self) -> None:
        """Wait for the mount. The workload's time limit bounds the wait."""
        while not os.path.ismount(self.point):
            if self._process.poll() is not None:
                raise OSError(f"cannot mount {self.point}: {self._log.read_text()[-300:]}")
            time.sleep(0.01)

    def unmount(self) -> None:
        if subprocess.run(["umount", "--lazy", self.point]).returncode:
            self._process.terminate()

    def reap(self) -> None:
        try:
            self._process.wait(10)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._pid_file.unlink()


class TwoMounts(Bench):
    """Adds the second mount. `root` and `path` refer to the first."""

    def __init__(self, settings: suite.Settings) -> None:
        self._mounts = (settings.mount, settings.mount + ".2")
        if not os.path.isdir(self._mounts[1]):
            raise OSError(f"{self._mounts[1]} is missing; mount the same file system there too")
        super().__init__(settings)

    def via(self, index: int, name: str = "") -> str:
        """Return the path of `name` on the first mount (even index) or the second (odd index)."""
        return os.path.join(self._mounts[index % 2], os.path.basename(self.root), name)

    def unpack(self, tar: str, name: str) -> None:
        """Unpack an archive through the first mount."""
        os.makedirs(self.path(name), exist_ok=True)
        with synced(self.root):
            subprocess.run(["tar", "-xf", tar, "-C", self.path(name)], check=True)

    def unpack_tree(self, name: str) -> int:
        """Unpack the source tree. Return its number of files."""
        tar, count = self.tarball()
        self.unpack(tar, name)
        return count

    def publish(self, name: str) -> int:
        """Walk a tree from the second mount, and return its number of files.

        Afterwards the first mount has no exclusive rights that a timed reader would wait for.
        """
        return count_files(self.via(1, name))

    def repeat(self, meter: suite.Meter, processes: int, step: Callable[[int, int], None]) -> None:
        """Measure calls of step(process, iteration) in each process for a phase."""
        self.in_parallel(meter, [self.via(index) for index in range(processes)], step)

    def required_pids(self) -> Path:
        if not self.pids:
            raise Unsupported("the target's processes are unknown; name them with --pids")
        return self.pids

    def hook(self, name: str) -> list[str]:
        """Return the command of one of the peer's hooks, which README.md describes."""
        if not (script := self.required_pids().parent / "hooks" / name).exists():
            raise Unsupported(f"the target has no hook '{name}'")
        return ["bash", str(script)]

    @contextmanager
    def new_mounts(self, count: int, hook: str = "new_mount") -> Iterator[list[str]]:
        """Add mounts with empty caches for the block. Yield the path of `root` on each."""
        command, mounts = self.hook(hook), []
        with ExitStack() as reaping, ExitStack() as unmounting:
            for index in range(count):
                mounts.append(AddedMount(command, self.required_pids(), f"client{index + 3}"))
                reaping.callback(mounts[-1].reap)
                unmounting.callback(mounts[-1].unmount)
            for mount in mounts:
                mount.wait_until_ready()
            yield [str(mount.point / os.path.basename(self.root)) for mount in mounts]
