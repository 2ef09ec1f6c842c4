"""tools/test --quick: lint of the changed files, and a build of only the tests that it runs."""

import subprocess
import sys

from . import machine, stages, swift
from .jobs import ROOT, Job, Load, Stage


def changed_files() -> list[str]:
    """The uncommitted files, or else those of the last commit."""

    def git(*words: str) -> list[str]:
        return subprocess.run(["git", *words], capture_output=True, text=True).stdout.splitlines()

    files = git("diff", "--name-only", "HEAD") + git("ls-files", "--others", "--exclude-standard")
    return files or git("diff", "--name-only", "HEAD~1")


def select(name: str) -> list[swift.Test]:
    module, _, rest = name.partition(".")
    prefix = f"{module.removesuffix('Tests')}Tests.{rest}"
    return [test for test in stages.TESTS if test.name.startswith(prefix)]


def stage(names: list[str]) -> Stage:
    files = changed_files()
    for name in names:
        if not stages.short_tests(select(name)):
            sys.exit(
                f"martlet: the stage ci has no test '{name}'; the folders in Tests name the modules"
            )
    if not names:
        paths = [file for file in files if file.startswith(("Sources/", "Tests/"))]
        folders = {folder for path in paths for folder in path.split("/")[1:-1]}
        names = [name for name in folders if not name.startswith(("Cluster", "Simulation"))]
    chosen = {test for name in names for test in select(name)} or set(select("Style"))
    modules = sorted({test.module for test in chosen})
    bundle = swift.build("martletPackageTests", f"MARTLET_TESTS={' '.join(modules)}")
    jobs = stages.short_tests((test for test in stages.TESTS if test in chosen), bundle)
    if sources := [file for file in files if file.endswith(".swift") and (ROOT / file).exists()]:
        jobs.insert(0, Job("lint", ("swift", "format", "lint", "--strict", *sources), Load.WAITING))
    if swift.CLUSTER not in modules:
        return Stage("quick", "", tuple(jobs))
    return Stage(
        "quick", "", tuple(jobs), (machine.fuse,), (stages.S3_CLIENTS, "unpack_prometheus")
    )
