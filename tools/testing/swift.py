"""The jobs that build programs and run Swift tests.

The tests are found in their sources, so that the status of a stage needs no build. A job fails if
its run reports fewer tests than were found.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache

from .jobs import PROGRAMS, ROOT, Job, Load


def within(folder: str, but: Sequence[str]) -> tuple[str, ...]:
    """The entries of a folder, without those that match a pattern."""
    paths = sorted((ROOT / folder).iterdir())
    return tuple(f"{folder}/{path.name}" for path in paths if not any(map(path.match, but)))


PRODUCT = (
    *within("Sources", but=["Programs"]),
    "Sources/Programs/martlet",
    *("Package.swift", "tools/build", "tools/building/compilers"),
)
MANUAL = ("README.md", "docs")
EVERYTHING = (*MANUAL, "Package.swift", ".swift-format", ".ci", "Sources", "Tests", "tools")
SIMULATOR = ("Tests/Models/Simulation", "Tests/Models/DiskModel", "tools/testing/simulate")
# What tests read besides PRODUCT and their own sources.
UNIT_TESTS_READ = (*SIMULATOR, "Tests/Models/Exploration", "Tests/Shared/Vectors")
CLUSTER_TESTS_READ = (
    *("Tests/Programs/Scripts/run.py", "Tests/Programs/Scripts/support.py"),
    *("Tests/Programs/Released", "Tests/Programs/S3", "tools/bench/lib/s3_client.py"),
    *(f"tools/testing/{name}" for name in ("list-tree", "lossyfs", "reconnect", "workload")),
    *(f"tools/checks/check-{name}" for name in ("alike", "coherence", "volumes")),
    *(f"tools/checks/{name}" for name in ("concurrency.py", "shrinking.py", "volume_model")),
    "tools/monitoring",
)
ALSO_READ = {
    "StyleTests": EVERYTHING,
    "ClusterTests.CapacityTests": ("Tests/Programs/Scripts/counters.c",),
    "ClusterTests.S3Tests": ("Tests/Programs/Scripts/mounts.py",),
    "ClusterTests.TutorialTests": ("docs/start/TUTORIAL.md", "docs/operating/FAILOVER.md"),
}

# The folder of each module of tests.
FOLDERS = {path.name: str(path.relative_to(ROOT)) for path in ROOT.glob("Tests/**/?*Tests")}
CLUSTER = "ClusterTests"
WAITING_MODULES = {
    CLUSTER,
    "ClientTests",
    "MountTests",
    "NodeTests",
    "DiskIOTests",
    "TransportTests",
}
TIMED_SUITES = re.compile(r"ClusterTests\.(Scenario\w+|FailoverTests)")
SUITE = re.compile(r"^(?:@Suite\b.*)?\b(?:struct|extension) (\w+Tests)\b", re.M)


@dataclass(frozen=True)
class Test:
    module: str
    suite: str
    function: str
    file: str
    # From the attribute @Test up to the next one.
    source: str

    @property
    def group(self) -> str:
        return f"{self.module}.{self.suite}" if self.suite else self.module

    @property
    def name(self) -> str:
        return f"{self.group}{'/' if self.suite else '.'}{self.function}"

    def find(self, pattern: str) -> str | None:
        """The last group of a match in the source, or else the whole match."""
        match = re.search(pattern, self.source)
        return match[match.lastindex or 0] if match else None


def find_tests() -> Iterator[Test]:
    for file in sorted(path for f in FOLDERS.values() for path in (ROOT / f).rglob("*.swift")):
        module, suite = next(p for p in file.relative_to(ROOT).parts if p in FOLDERS), ""
        for part in re.split(r"^(?= *@Test\b)", file.read_text(), flags=re.M):
            if match := re.match(r"( *)@Test\b.*?\bfunc (\w+)[(<]", part, re.S):
                yield Test(
                    module, suite if match[1] else "", match[2], str(file.relative_to(ROOT)), part
                )
            suite = [suite, *SUITE.findall(part)][-1]


def shell(script: str) -> tuple[str, ...]:
    return ("bash", "-ec", script)


def build(product: str, *variables: str, then: str = "") -> Job:
    """Without --product, SwiftPM also builds the example programs of the dependencies."""
    script = f"""{shlex.join(("env", *variables, "tools/build", "--product", product))}
        [[ {PROGRAMS} -ef .build/release ]] || ln -sfT "$(readlink .build/release)" {PROGRAMS}
        {then}"""
    return Job(product, shell(script), Load.BUILD)


BUNDLE = build("martletPackageTests")
# `martlet --version` reads the commit from this file.
MARTLET = build("martlet", then=f"git rev-parse --short HEAD >{PROGRAMS}/martlet.commit || :")
# StyleTests compare the imports with it.
DESCRIPTION = Job(
    "description",
    shell("swift package --scratch-path .build/description dump-package >.build/package.json"),
    Load.WAITING,
)
BUILDS = {
    CLUSTER: (MARTLET, build("workload"), build("reconnect"), build("lossyfs")),
    "SimulationTests": (build("simulate"),),
    "StyleTests": (DESCRIPTION,),
}


@cache
def with_programs(file: str) -> tuple[str, ...]:
    """A file of the cluster tests, the programs that it calls, and the modules that they import."""
    files = [file]
    for path in files:
        pattern = r"^(?:from|import) (\w+)" if path.endswith(".py") else r'"(\w+)\.'
        for module in sorted(set(re.findall(pattern, (ROOT / path).read_text(), re.M))):
            program = f"Tests/Programs/Scripts/{module}.py"
            if program not in files and (ROOT / program).exists():
                files.append(program)
    return tuple(files)


@cache
def shared_files() -> list[str]:
    """The files of the cluster tests that declare something besides a suite and private code."""
    files = within(FOLDERS[CLUSTER], but=[])
    declaration = re.compile(r"^(?!import |private |@Suite)[@a-z]", re.M)
    return [file for file in files if declaration.search((ROOT / file).read_text())]


def reads(tests: Sequence[Test]) -> tuple[str, ...]:
    """Cluster tests take long, so a change of one suite does not invalidate the others."""
    module = tests[0].module
    names = sorted({module, *(test.group for test in tests)})
    paths = [*PRODUCT, *(path for name in names for path in ALSO_READ.get(name, ()))]
    if module != CLUSTER:
        return (*paths, FOLDERS[module], *UNIT_TESTS_READ)
    files = sorted({*shared_files(), *(test.file for test in tests)})
    return (*paths, *CLUSTER_TESTS_READ, *(path for file in files for path in with_programs(file)))


def load(module: str) -> Load:
    return Load.WAITING if module in WAITING_MODULES else Load.CPU_BOUND


def tests_job(
    name: str,
    tests: Sequence[Test],
    *variables: str,
    builds: tuple[Job, ...] = (BUNDLE,),
    pattern: str = "",
) -> Job:
    """One process for tests of one module. `pattern` selects them, instead of their names."""
    module, groups = tests[0].module, sorted({test.group for test in tests})
    pattern = pattern or "|".join(re.escape(test.name + "(") for test in tests)
    command = ["env", *variables, f"{PROGRAMS}/martletPackageTests.xctest"]
    command += ["--testing-library", "swift-testing", "--filter", f"^({pattern})"]
    return Job(
        name,
        (*command, *["--no-parallel"] * (module == CLUSTER)),
        Load.ALONE if any(map(TIMED_SUITES.fullmatch, groups)) else load(module),
        reads=reads(tests),
        builds=(*builds, *BUILDS.get(module, ())),
        tests=len(tests),
        starts_cells=module == CLUSTER,
    )


def sanitized(job: Job) -> Job:
    """Runs Martlet's code in a job of tests under the thread sanitizer. Any report fails the job.

    Cluster tests get a sanitized program. Other tests contain the code that they test.
    """
    folder = ".build/sanitized"
    product = "martlet" if job.starts_cells else "martletPackageTests"
    if job.starts_cells:
        command = ["env", f"MARTLET={ROOT}/{folder}/release/martlet", *job.command]
    else:
        command = [word.replace(PROGRAMS, f"{folder}/release") for word in job.command]
        command.append("--no-parallel")
    options = ("--scratch-path", folder, "--sanitize=thread", "--product", product)
    making = ("env", "MARTLET_TESTS=NodeTests", "tools/build", *options)
    # The servers of a cell write their reports to files, because no test reads their exit codes.
    # The tests look for their other programs beside martlet. A command exits without joining its
    # threads. Swift stores the count 0 in its shared empty array when it converts an empty Deque.
    script = f"""reports=$(mktemp -d) known=$(mktemp) status=0
        trap 'rm "$known"' EXIT
        echo race:_swiftEmptyArrayStorage >"$known"
        chmod 1777 "$reports" && chmod 644 "$known"
        ln -sft {folder}/release "$PWD/{PROGRAMS}"/{{workload,reconnect,lossyfs}}
        export TSAN_OPTIONS=log_path=$reports/report:suppressions=$known:report_thread_leaks=0
        "$@" || status=$?
        rmdir "$reports" 2>/dev/null || {{ cat "$reports"/*; status=1; }}
        exit $status"""
    return replace(
        job,
        name=f"sanitized.{job.name}",
        command=(*shell(script), "-", *command),
        load=Load.ALONE,
        builds=(*job.builds, Job(f"sanitized {product}", making, Load.BUILD)),
    )
