"""Runs jobs side by side, reports their results, and records each as soon as it is known."""

import re
import shutil
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from .jobs import Job, Load, Stage
from .records import FAILED, NOT_RUN, PASSED, Record, Records, duration

CONTAIN = str(Path(__file__).with_name("contain.sh"))
ISOLATE = (CONTAIN, "--namespaces")
# A job also ends if the runner is killed. `timeout` passes the signal on to the job's whole process
# group, and bounds a job that hangs.
SUPERVISE = ("setpriv", "--pdeathsig", "TERM", "timeout", "--verbose", "--kill-after=2m")
LIMIT = "2h"
# With --all on two cores, a job at a low priority can wait over 90 minutes for the others.
LOW_PRIORITY_LIMIT = "8h"
SILENCE_SECONDS = 120
SHOWN_LINES = 150

# The output of Swift Testing.
TEST_STARTED = re.compile(r"^(?=◇ Test (?!run |case ))", re.M)
TEST_SKIPPED = re.compile(r'^➜ Test (?:case .*? to )?"(.*?)" (?:skipped|was cancelled)\b(.*)', re.M)
TEST_PASSED = re.compile(r"^✔ Test (?!run |case ).* passed after ", re.M)
TEST_FAILED = re.compile(r"^✘ Test (?!run |case ).* failed after ", re.M)


@cache
def can_isolate() -> bool:
    return subprocess.run([*ISOLATE, "true"], stderr=subprocess.DEVNULL).returncode == 0


@dataclass(frozen=True)
class Task:
    """A job of one run. A build has no stage, and is not recorded."""

    job: Job
    stage: Stage | None = None
    key: str = ""

    @property
    def folder(self) -> str:
        return self.stage.name if self.stage else "build"

    @property
    def share(self) -> float:
        """Without namespaces, two cells would compete for the same ports."""
        return 1.0 if self.job.starts_cells and not can_isolate() else self.job.load.share

    def __str__(self) -> str:
        return f"{self.folder}: {self.job.name}"


class Runner:
    def __init__(self, logs: Path, records: Records, environment: dict[str, str]) -> None:
        self._logs, self._records, self._environment = logs, records, environment
        self._waiting: list[Task] = []
        self._running: dict[Task, tuple[subprocess.Popen[bytes], float]] = {}
        self._builds: set[Job] = set()
        self._built: set[Job] = set()
        self._start = self._last_line = time.monotonic()
        self.passed = self.failed = 0
        self.skipped: list[str] = []

    def add(self, stage: Stage, job: Job) -> None:
        self._add_builds(job.builds)
        self._waiting.append(Task(job, stage, self._records.tree.key(job)))

    def _add_builds(self, builds: tuple[Job, ...]) -> None:
        for build in builds:
            if build not in self._builds:
                self._add_builds(build.builds)
                self._builds.add(build)
                self._waiting.append(Task(build))

    def start_early(self, build: Job) -> None:
        """Starts a build before the jobs that need it are added."""
        self._add_builds((build,))
        self._start_jobs()

    def run(self) -> None:
        try:
            while self._start_jobs():
                self._finish(self._wait_for_one())
        finally:
            for process, _ in self._running.values():
                process.terminate()
            for process, _ in self._running.values():
                process.wait()
        for task in self._waiting:
            self._record(task, FAILED, 0)
        if self._waiting:
            self._say(f"{len(self._waiting)} jobs have failed, because their builds have")

    def _start_jobs(self) -> bool:
        """Returns whether any job runs. A job that is ready is never overtaken in its lane."""
        full: set[str] = set()
        for task in list(self._waiting):
            lane = task.job.load.lane
            if lane in full or not self._built.issuperset(task.job.builds):
                continue
            used = sum(other.share for other in self._running if other.job.load.lane == lane)
            if used + task.share > 1:
                full.add(lane)
            else:
                self._waiting.remove(task)
                self._running[task] = self._spawn(task), time.monotonic()
        return bool(self._running)

    def _log(self, task: Task) -> Path:
        return self._logs / task.folder / re.sub(r"[^\w.-]", "-", task.job.name)

    def _spawn(self, task: Task) -> subprocess.Popen[bytes]:
        nice = task.job.load.nice
        command = list(SUPERVISE)
        command += (LOW_PRIORITY_LIMIT, "chrt", "--idle", "0") if nice else (LIMIT,)
        command += ISOLATE if task.job.starts_cells and can_isolate() else (CONTAIN,)
        command += ["--build"] * (task.job.load is Load.BUILD)
        self._log(task).parent.mkdir(parents=True, exist_ok=True)
        with self._log(task).open("wb") as log:
            process = subprocess.Popen(
                [*command, *task.job.command],
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        if nice:
            # If the kernel schedules by session, SCHED_IDLE counts only within one.
            with suppress(OSError):
                Path(f"/proc/{process.pid}/autogroup").write_text(str(nice))
        return process

    def _wait_for_one(self) -> Task:
        while True:
            for task, (process, _) in self._running.items():
                if process.poll() is not None:
                    return task
            if time.monotonic() - self._last_line > SILENCE_SECONDS:
                names = ", ".join(map(str, self._running))
                self._say(f"waiting for {names}; {len(self._waiting)} jobs follow")
            time.sleep(0.05)

    def _finish(self, task: Task) -> None:
        process, start = self._running.pop(task)
        job, log, seconds = task.job, self._log(task), time.monotonic() - start
        output = log.read_text(errors="replace")
        skipped = [f"{name}{rest}" for name, rest in TEST_SKIPPED.findall(output) if job.tests]
        passed = len(TEST_PASSED.findall(output)) if job.tests else int(process.returncode == 0)
        self.passed += passed if task.stage else 0
        self.skipped += skipped
        if process.returncode or passed + len(skipped) < job.tests:
            result = FAILED
            self.failed += max(1, len(TEST_FAILED.findall(output)))
            kept = shutil.copy(log, f"{log}.failed")
            cause = f"exit status {process.returncode}" if process.returncode else "tests missing"
            print(excerpt(output, job))
            self._say(f"{task}: FAILED ({cause}) after {duration(seconds)}; the log is {kept}")
        else:
            result = NOT_RUN if skipped else PASSED
            self._built.add(job)
            counts = f"{passed} tests, " * bool(job.tests) + f"{len(skipped)} skipped, " * bool(
                skipped
            )
            self._say(f"{task}: ok, {counts}{duration(seconds)}")
        self._record(task, result, seconds, f"skipped {skipped[0]}" if skipped else "")

    def _record(self, task: Task, result: str, seconds: float, cause: str = "") -> None:
        if not task.stage:
            return
        self._records.tree.refresh()
        if self._records.tree.key(task.job) == task.key:
            self._records.add(task.stage, Record(task.key, task.job.name, result, seconds, cause))
        else:
            self._say(f"{task}: not recorded, because its files changed during the run")

    def _say(self, text: str) -> None:
        self._last_line = time.monotonic()
        minutes, seconds = divmod(int(self._last_line - self._start), 60)
        print(f"[{minutes}:{seconds:02}] {text}", flush=True)


def excerpt(output: str, job: Job) -> str:
    """The part of a log that explains a failure."""
    if job.tests and job.starts_cells:
        # These tests run one after the other, so the output of each is contiguous.
        parts = TEST_STARTED.split(output)
        output = "".join(part for part in parts if not TEST_PASSED.search(part)) or output
    lines = [line for line in output.splitlines() if not line.startswith(("◇", "✔"))]
    return "\n".join(lines[-SHOWN_LINES:])
