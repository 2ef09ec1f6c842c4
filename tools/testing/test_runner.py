"""Tests of the runner and its records, with shell commands as jobs."""

import io
import os
import re
import select
import shlex
import signal
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from contextlib import redirect_stdout
from dataclasses import replace
from pathlib import Path
from unittest import mock

from . import stages, swift
from .jobs import ROOT, Job, Load, Stage
from .plans import environment
from .records import FAILED, NOT_RUN, PASSED, Records, Tree
from .runner import ISOLATE, Runner, can_isolate

# Like SwiftPM and the Swift driver, `timeout` starts a new process group.
HANG_ONCE = "test -e pid || timeout 1h sh -c 'echo $$ >new; mv new pid; exec sleep infinity'"
STATIC_LIBRARY = """// swift-tools-version: 6.2
import PackageDescription
let library = Product.library(name: "c", type: .static, targets: ["c"])
let package = Package(name: "c", products: [library], targets: [.target(name: "c")])
"""


class RunnerTests(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in "code", "manual", "trace":
            (self.root / name).touch()

    def job(self, name: str, script: str = "", reads: str = "code") -> Job:
        command = ("sh", "-ec", f"cd {self.root}; echo {name} >>trace; {script}")
        return Job(name, command, Load.ALONE, (reads,))

    def records(self) -> Records:
        return Records(self.root / "stages", Tree(self.root))

    def resume(self, stage: Stage) -> list[str]:
        """Returns the names of the jobs that ran."""
        (self.root / "trace").write_text("")
        records = self.records()
        runner = Runner(self.root / "logs", records, dict(os.environ))
        for job in records.unfinished(stage):
            runner.add(stage, job)
        with redirect_stdout(io.StringIO()) as output:
            runner.run()
        self.output = output.getvalue()
        return (self.root / "trace").read_text().split()

    def eventually(self, holds: Callable[[], object]) -> None:
        end = time.monotonic() + 60
        while not holds():
            self.assertLess(time.monotonic(), end)
            time.sleep(0.01)

    def await_end_of_child(self) -> None:
        # A process that has ended has no such link, even before it is reaped.
        link = Path("/proc", (self.root / "pid").read_text().strip(), "cwd")
        self.eventually(lambda: not link.exists())

    def kill_at_hang(self, stage: Stage) -> None:
        """Kills a run of the stage once a job has written the file `pid`."""
        if not (child := os.fork()):
            try:
                self.resume(stage)
            finally:
                os._exit(0)
        self.eventually((self.root / "pid").exists)
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
        self.await_end_of_child()

    def test_a_change_repeats_only_the_jobs_that_read_it(self) -> None:
        stage = Stage("s", "", (self.job("a"), self.job("b", reads="manual")))
        self.assertEqual(self.records().status(stage)[0], NOT_RUN)
        self.assertEqual(self.resume(stage), ["a", "b"])
        self.assertEqual(self.resume(stage), [])
        (self.root / "manual").write_text("new")
        self.assertEqual(self.records().status(stage), (NOT_RUN, "1 of 2 jobs remain"))
        self.assertEqual(self.resume(stage), ["b"])
        (self.root / "manual").write_text("")
        self.assertEqual(self.records().status(stage)[0], PASSED)

    def test_a_killed_run_ends_its_job_and_continues_there(self) -> None:
        stage = Stage("s", "", (self.job("a"), self.job("b", HANG_ONCE), self.job("c")))
        self.kill_at_hang(stage)
        self.assertEqual(self.resume(stage), ["b", "c"])

    def test_a_killed_run_keeps_the_finished_steps_of_a_build(self) -> None:
        # The archiver starts after the compiler has finished, and hangs in the first run.
        (self.root / "Sources/c/include").mkdir(parents=True)
        (self.root / "Sources/c/c.c").write_text("int one = 1;")
        (self.root / "Package.swift").write_text(STATIC_LIBRARY)
        archiver = self.root / "archiver"
        archiver.write_text(f"#!/bin/sh\ncd {self.root}\n{HANG_ONCE}\n")
        archiver.chmod(0o755)
        # At a low priority, this build would wait for the other jobs of the stage ci.
        self.enterContext(mock.patch.object(Load.BUILD, "nice", 0))
        build = replace(self.job("build", f"AR={archiver} swift build"), load=Load.BUILD)
        stage = Stage("s", "", (replace(self.job("a"), builds=(build,)),))
        self.kill_at_hang(stage)
        (compiled,) = self.root.glob(".build/*-*/debug/c.build/c.c.o")
        written = compiled.stat().st_mtime_ns
        self.assertEqual(self.resume(stage), ["build", "a"])
        self.assertEqual(compiled.stat().st_mtime_ns, written)

    @unittest.skipUnless(can_isolate(), "needs root")
    def test_a_job_with_cells_leaves_no_daemon(self) -> None:
        job = self.job("a", "setsid sleep infinity & echo $! >pid; until pgrep -s $!; do :; done")
        self.resume(Stage("s", "", (replace(job, starts_cells=True),)))
        self.await_end_of_child()

    @unittest.skipUnless(can_isolate(), "needs root")
    def test_a_job_with_cells_aborts_only_its_own_mounts(self) -> None:
        (self.root / "mount point").mkdir()
        device = self.enterContext(open("/dev/fuse", "r+b", buffering=0)).fileno()
        # The device of an aborted mount reports POLLERR.
        errors = select.poll()
        errors.register(device, select.POLLERR)
        # The nested job inherits the mount.
        script = f"""mount --internal-only -t fuse.test test '{self.root}/mount point' \
                -o fd={device},rootmode=40000,user_id=0,group_id=0
            {shlex.join(ISOLATE)} true; touch {self.root}/ready; cat"""
        command = [*ISOLATE, "sh", "-ec", script]
        with subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=[device]) as job:
            self.eventually((self.root / "ready").exists)
            self.assertFalse(errors.poll(0))
            # Like a thread that waits in the kernel, this keeps the namespace and its mounts.
            self.enterContext(open(f"/proc/{job.pid}/ns/mnt", "rb"))
        self.assertTrue(errors.poll(0))

    def test_a_job_ends_no_process_of_another(self) -> None:
        other = self.enterContext(subprocess.Popen(["cat"], stdin=subprocess.PIPE))
        self.resume(Stage("s", "", (self.job("a"), replace(self.job("b"), starts_cells=True))))
        other.communicate()
        self.assertEqual(other.returncode, 0)

    def test_a_failure_is_shown_and_stays_visible_after_a_pass(self) -> None:
        stage = Stage("s", "", (self.job("a", "echo cause; test -e mended"), self.job("b")))
        self.assertEqual(self.resume(stage), ["a", "b"])
        self.assertIn("cause", self.output)
        self.assertEqual(self.records().status(stage), (FAILED, "a"))
        (self.root / "mended").touch()
        self.assertEqual(self.resume(stage), ["a"])
        state, details = self.records().status(stage)
        self.assertEqual((state, details.endswith("did not pass: a")), (PASSED, True))

    def test_a_build_runs_once_and_its_failure_stops_only_its_users(self) -> None:
        good, bad = self.job("good"), self.job("bad", "false")
        users = {"a": good, "b": bad, "c": good}
        jobs = tuple(replace(self.job(name), builds=(build,)) for name, build in users.items())
        stage = Stage("s", "", jobs)
        self.assertEqual(self.resume(stage), ["good", "a", "bad", "c"])
        self.assertEqual(self.records().status(stage), (FAILED, "b"))

    def test_an_early_build_starts_at_once_and_is_not_repeated(self) -> None:
        build = self.job("build")
        stage = Stage("s", "", (replace(self.job("a"), builds=(build,)),))
        runner = Runner(self.root / "logs", self.records(), dict(os.environ))
        runner.start_early(build)
        self.eventually((self.root / "trace").read_text)
        runner.add(stage, *stage.jobs)
        with redirect_stdout(io.StringIO()):
            runner.run()
        self.assertEqual((self.root / "trace").read_text().split(), ["build", "a"])

    def test_a_job_whose_files_change_meanwhile_is_not_recorded(self) -> None:
        stage = Stage("s", "", (self.job("a", "echo edit >code"),))
        self.resume(stage)
        (self.root / "code").write_text("")
        self.assertEqual(self.records().status(stage)[0], NOT_RUN)

    def test_skipped_and_missing_tests_are_no_pass(self) -> None:
        one = """echo '✔ Test "one" passed after 1 second.'"""
        two = """echo '➜ Test "two" skipped: "needs root"'"""
        for script, state, details in (
            (one, FAILED, "a"),
            (f"{one}; {two}", NOT_RUN, '1 of 1 jobs remain; skipped two: "needs root"'),
        ):
            stage = Stage("s", "", (replace(self.job("a", script), tests=2),))
            self.resume(stage)
            self.assertEqual(self.records().status(stage), (state, details))

    def test_the_status_names_what_the_machine_lacks(self) -> None:
        stage = Stage("s", "", (self.job("a"),), needs=(lambda: "needs tape", lambda: None))
        self.assertEqual(self.records().status(stage), (NOT_RUN, "1 of 1 jobs remain; needs tape"))


class TableTests(unittest.TestCase):
    jobs = [(stage.name, job) for stage in stages.table(Tree(ROOT)) for job in stage.jobs]

    def test_every_swift_test_is_found_and_belongs_to_a_job(self) -> None:
        sources = "".join(file.read_text() for file in ROOT.glob("Tests/**/*.swift"))
        self.assertEqual(len(stages.TESTS), sources.count("@Test"))
        filters = {
            job.command[job.command.index("--filter") + 1] for _, job in self.jobs if job.tests
        }
        pattern = re.compile("|".join(filters))
        self.assertEqual([t.name for t in stages.TESTS if not pattern.match(t.name + "(")], [])

    def test_the_names_and_the_files_of_jobs_are_valid(self) -> None:
        self.assertEqual(len({(stage, job.name) for stage, job in self.jobs}), len(self.jobs))
        paths = {path for _, job in self.jobs for path in job.reads}
        self.assertEqual([path for path in paths if not (ROOT / path).exists()], [])
        self.assertLessEqual(stages.SLOW_SCENARIOS, {job.name for _, job in self.jobs})
        self.assertLessEqual(stages.SLOW_SUITES, {job.name for _, job in self.jobs})
        self.assertLessEqual(stages.LARGE_SCOPES, {test.name for test in stages.TESTS})

    def test_ci_gives_each_simulator_scenario_and_slow_suite_its_turn(self) -> None:
        trees = [mock.Mock(digest=mock.Mock(return_value=bytes([first]))) for first in range(4)]
        chosen = {job.name for tree in trees for job in stages.ci(tree)}
        seeds = {job.name for job in stages.short_tests(filter(stages.is_seed, stages.TESTS))}
        self.assertLessEqual(seeds | stages.SLOW_SUITES, chosen)

    def test_a_cluster_suite_reads_the_shared_code_and_its_own(self) -> None:
        (job,) = (job for _, job in self.jobs if job.name == "ClusterTests.LockTests")
        names = {Path(path).name for path in job.reads}
        self.assertLessEqual({"LockTests.swift", "locks.py", "Cell.swift", "support.py"}, names)
        self.assertFalse({"LookupTests.swift", "lookups.py"} & names)

    def test_every_test_program_is_an_input_of_a_job(self) -> None:
        programs = set(swift.within("Tests/Programs/Scripts", but=["__pycache__"]))
        self.assertEqual(programs - {path for _, job in self.jobs for path in job.reads}, set())

    def test_no_test_uses_the_link_that_builds_replace(self) -> None:
        texts = [" ".join(job.command) for _, job in self.jobs if job.load is not Load.BUILD]
        texts += environment().values()
        self.assertEqual([text for text in texts if ".build/release" in text], [])

    def test_few_jobs_read_the_manual(self) -> None:
        readers = {j.name for _, j in self.jobs if any(p.startswith(swift.MANUAL) for p in j.reads)}
        checks = {"manual.links", "manual.commands", "ClusterTests.TutorialTests"}
        self.assertEqual(readers, {"StyleTests", "hosts", "lab_page", *checks})
