"""The file systems that `compare` and `leader` start and measure."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .worker import Worker

from . import daemons
from .results import Figure, Values
from .suite import find_martlet

HERE = Path(__file__).resolve().parents[1]
TOOL = Path(sys.argv[0]).name
PEERS = sorted(path.name for path in (HERE / "peers").iterdir() if not path.suffix)
COMPETITORS = {"moosefs", "moosefs-durable", "gluster", "ceph"}


def log(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


class Target:
    """One file system under test, and the values measured on it."""

    def __init__(self, text: str, work: Path) -> None:
        name, _, text = text.rpartition("=")
        self._environment = {}
        if "@" in text and not os.path.isfile(text.removeprefix("cmd:")):
            text, _, program = text.partition("@")
            if not text.startswith(("martlet", "cmd:")):
                sys.exit(f"{TOOL}: '{text}' is not a Martlet target, so it takes no @PROGRAM")
            self._environment["MARTLET"] = find_martlet(program)
        if text.startswith("cmd:"):
            self._script = Path(text.removeprefix("cmd:")).resolve()
            if not (self._script.is_file() and os.access(self._script, os.X_OK)):
                sys.exit(f"{TOOL}: {self._script} is not an executable file")
        elif text in PEERS:
            self._script = HERE / "peers" / text
        else:
            sys.exit(f"{TOOL}: unknown target '{text}'; use cmd:SCRIPT or {', '.join(PEERS)}")
        self.name = name or self._script.stem
        self.is_competitor = text in COMPETITORS
        self.values: Values = {}
        self.failures: list[str] = []
        self._directory, self.mount = work / self.name, work / f"{self.name}.mnt"
        self.pids = self._directory / "pids"

    def call(self, verb: str) -> bool:
        """Run `up` or `down`. Standard output is reserved for the table."""
        log(f"{self.name}: {verb}")
        command = [str(self._script), verb, str(self._directory), str(self.mount)]
        environment = os.environ | self._environment
        return subprocess.run(command, stdout=sys.stderr, env=environment).returncode == 0

    def hook(self, name: str) -> list[str]:
        """Return the command of one of the peer's hooks, which README.md describes."""
        if not (script := self._directory / "hooks" / name).exists():
            sys.exit(f"{TOOL}: {self.name} has no hook '{name}'; choose another target")
        return ["bash", str(script)]

    def measure_memory(self, figure: Figure, field: str) -> None:
        if total := sum(daemons.memory_mib(self.pids, field)):
            self.values[figure] = {0: total}

    def start_worker(self, suite: list[str]) -> Worker:
        return Worker([*suite, str(self.mount), "--pids", str(self.pids)])


@contextmanager
def running(targets: list[Target], work: Path) -> Iterator[None]:
    """Start the targets, and stop them at the end of the block, even after SIGINT or SIGTERM."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    work.mkdir(parents=True)
    started = []
    try:
        for target in targets:
            started.append(target)
            if not target.call("up"):
                sys.exit(f"{TOOL}: {target.name} did not start; see the messages above")
        yield
    finally:
        for target in reversed(started):
            target.call("down")
        try:
            work.rmdir()
        except OSError as error:
            log(f"{TOOL}: cannot remove the work directory: {error}")
