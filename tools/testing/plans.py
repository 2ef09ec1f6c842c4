"""Selects jobs, prepares the machine for them, and runs them. tools/bench/figures uses it too."""

import fcntl
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import IO

from .jobs import PROGRAMS, ROOT, Job, Stage
from .records import PASSED, Records
from .runner import Runner
from .swift import BUNDLE

BUILD = ROOT / ".build"
BASICS = 'check_swift; install_packages "${BUILD_PACKAGES[@]}" "${TEST_PACKAGES[@]}"'

Plan = list[tuple[Stage, list[Job]]]


def select(text: str, table: list[Stage], records: Records) -> tuple[Stage, list[Job]]:
    name, _, pattern = text.partition(":")
    stage = next((stage for stage in table if stage.name == name), None)
    if not stage:
        raise ValueError(
            f"there is no stage '{name}'; choose from {' '.join(s.name for s in table)}"
        )
    if not pattern:
        return stage, records.unfinished(stage) or list(stage.jobs)
    if jobs := [job for job in stage.jobs if re.search(pattern, job.name)]:
        return stage, jobs
    names = " ".join(job.name for job in stage.jobs)
    raise ValueError(f"no job of {name} matches '{pattern}'; its jobs are: {names}")


def print_status(chosen: list[Stage], records: Records) -> bool:
    """Returns whether all have passed."""
    states = [(stage.name, *records.status(stage)) for stage in chosen]
    for name, state, details in states:
        print(f"{name:12}{state:9}{details}")
    return all(state == PASSED for _, state, _ in states)


def toolchain() -> str:
    if not shutil.which("swiftc"):
        return ""
    return subprocess.run(["swiftc", "--version"], capture_output=True, text=True).stdout


def lock() -> IO[str]:
    """A second run would replace the programs that the first one is testing."""
    BUILD.mkdir(exist_ok=True)
    file = (BUILD / "test.lock").open("w")
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit("martlet: tests or benchmarks are running in this clone; wait, or end them")
    return file


def prepare(script: str) -> bool:
    """The functions of prepare.sh print the cause of a failure."""
    command = ["bash", "-c", f"source tools/building/prepare.sh; {script}"]
    return subprocess.run(command).returncode == 0


def environment() -> dict[str, str]:
    """The caller's MARTLET_CELL and similar variables must not reach a test."""
    variables = {
        name: text
        for name, text in os.environ.items()
        if name == "MARTLET_FSX" or not name.startswith("MARTLET")
    }
    return variables | {
        "MARTLET": str(ROOT / PROGRAMS / "martlet"),
        "MARTLET_PACKAGE": f"{BUILD}/package.json",
        "PATH": f"{os.environ['PATH']}:{BUILD}/prometheus/usr/bin",
        "PYTHONDONTWRITEBYTECODE": "1",
    }


def run(plan: Plan, records: Records, logs: Path) -> tuple[Runner, bool]:
    """Also returns whether this machine could run every stage."""
    runner, is_complete = Runner(logs, records, environment()), True
    with lock():
        if plan and not prepare(BASICS):
            sys.exit(2)
        checked = [(stage, jobs, stage.lacks()) for stage, jobs in plan]
        # The longest build needs none of the packages that the stages install.
        if any(BUNDLE in job.builds for _, jobs, lacks in checked if not lacks for job in jobs):
            runner.start_early(BUNDLE)
        for stage, jobs, lacks in checked:
            if not (lacks or all(map(prepare, stage.installs))):
                lacks = ["an installation has failed"]
            if lacks:
                print(f"{stage.name}: not run: {'; '.join(lacks)}", flush=True)
                is_complete = False
            for job in [] if lacks else jobs:
                runner.add(stage, job)
        runner.run()
    return runner, is_complete
