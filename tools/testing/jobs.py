"""Stages, and the jobs of which they consist."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# A stable link to the built programs. Each build removes the link .build/release for a moment, and
# builds run beside tests.
PROGRAMS = ".build/programs"

# Returns the description of something that the machine lacks, or None.
Need = Callable[[], str | None]


class Load(Enum):
    """A job's lane, its share of that lane, and its nice value. The lanes run side by side."""

    # Tests with real threads, sockets or processes. Their timeouts would expire at a low priority.
    WAITING = ("cells", 0.25, 0)
    # Tests that assert latencies, or that run many servers.
    ALONE = ("cells", 1.0, 0)
    # Other jobs wait for builds, so builds precede the remaining work.
    BUILD = ("builds", 1.0, 12)
    CPU_BOUND = ("cpu", 0.5, 19)

    def __init__(self, lane: str, share: float, nice: int) -> None:
        self.lane, self.share, self.nice = lane, share, nice


@dataclass(frozen=True)
class Job:
    """One process. Its result is recorded under a hash of its command and of the files it reads."""

    name: str
    command: tuple[str, ...]
    load: Load
    # Files and directories, relative to the root.
    reads: tuple[str, ...] = ()
    # Each of these runs once before the first job that names it.
    builds: tuple["Job", ...] = ()
    # The least number of Swift tests that the command must report; 0 for any other command.
    tests: int = 0
    # Such a job gets mount and network namespaces of its own, if the machine allows them.
    starts_cells: bool = False


@dataclass(frozen=True)
class Stage:
    name: str
    summary: str
    jobs: tuple[Job, ...]
    # What tools/test cannot install.
    needs: tuple[Need, ...] = ()
    # Shell commands that install the rest, with the functions of tools/building/prepare.sh.
    installs: tuple[str, ...] = ()

    def lacks(self) -> list[str]:
        return [lack for need in self.needs if (lack := need())]
