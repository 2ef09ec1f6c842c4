"""Install what is missing, build, and run tests. Without options, run the whole stage ci."""

import argparse
import fcntl
import os
import re
import shutil
import signal
import subprocess
import sys
from typing import IO

from . import quick, stages
from .jobs import PROGRAMS, ROOT, Job, Stage
from .records import PASSED, Records, Tree
from .runner import Runner
from .swift import BUNDLE

BUILD = ROOT / ".build"
BASICS = 'check_swift; install_packages "${BUILD_PACKAGES[@]}" "${TEST_PACKAGES[@]}"'

Plan = list[tuple[Stage, list[Job]]]


def make_parser(table: list[Stage]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="tools/test",
        description=__doc__,
        epilog="stages:\n" + "\n".join(f"  {stage.name:12}{stage.summary}" for stage in table),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_mutually_exclusive_group().add_argument
    add("--all", action="store_true", help="run every job that has not passed for this tree")
    add("--status", action="store_true", help="list the stages; exit with 0 if all have passed")
    add(
        "--stage",
        nargs="+",
        action="extend",
        metavar="NAME[:JOBS]",
        help="continue these stages, or repeat those that have passed; "
        "JOBS is a regular expression that selects jobs, which then always run",
    )
    add(
        "--quick",
        nargs="*",
        metavar="MODULE[.SUITE]",
        help="build and run only these tests (default: the unit tests of the changed modules)",
    )
    return parser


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
        sys.exit("martlet: another tools/test is running in this clone; wait for it, or end it")
    return file


def prepare(script: str) -> bool:
    """The functions of prepare.sh print the cause of a failure."""
    return subprocess.run(["bash", "-c", f"source tools/prepare.sh; {script}"]).returncode == 0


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


def run(plan: Plan, records: Records) -> tuple[Runner, bool]:
    """Also returns whether this machine could run every stage."""
    runner, is_complete = Runner(BUILD / "test-logs", records, environment()), True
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


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    records = Records(BUILD / "stages", Tree(ROOT, toolchain()))
    table = stages.table(records.tree)
    parser = make_parser(table)
    options = parser.parse_args()
    if options.status:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        return 0 if print_status(table, records) else 1
    plan: Plan
    if options.all:
        plan = [(stage, jobs) for stage in table if (jobs := records.unfinished(stage))]
    elif options.stage:
        try:
            plan = [select(text, table, records) for text in dict.fromkeys(options.stage)]
        except (ValueError, re.error) as error:
            parser.error(str(error))
    else:
        stage = table[0] if options.quick is None else quick.stage(options.quick)
        plan = [(stage, list(stage.jobs))]
    runner, is_complete = run(plan, records)

    records.tree.refresh()
    has_all_passed = options.quick is None and print_status(table, records)
    for test in runner.skipped:
        print(f"skipped: {test}")
    print(f"{runner.passed} passed, {runner.failed} failed, {len(runner.skipped)} skipped")
    if options.all:
        return 0 if has_all_passed else 1
    # Without root, the plain command skips some tests and still succeeds.
    return 1 if runner.failed or not is_complete or (options.stage and runner.skipped) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        print("martlet: interrupted; --all and --stage continue with the remaining jobs")
        sys.exit(130)
