"""The table of stages. In each lane, jobs start in the order of this table."""

import re
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import cache

from . import machine, swift
from .jobs import PROGRAMS, ROOT, Job, Load, Stage
from .records import Tree
from .swift import CLUSTER, EVERYTHING, MANUAL, MARTLET, PRODUCT, Test, build, shell, tests_job

# The only release from which a cell upgrades host by host: 0.3.0.
PREVIOUS_RELEASE = "d6569d0"
# The stage ci omits these, because they take over a minute or tolerate no other load.
SLOW_SCENARIOS = {
    *("many-power-cuts", "corrupt-two-logs", "clock-skew", "shifted-cell", "cut-off-writer"),
    *("grow-and-shrink", "broken-links", "avoid-slow-disk", "old-hosts"),
    *("coded-load", "coded-full-cell", "coded-recovery", "coded-accidents", "coded-claim"),
    *("media", "messages"),
}
# The model checker's largest scopes belong to the stage long.
LARGE_SCOPES = {
    f"ExplorationTests.{model}ScopeTests/{scope}"
    for model, scopes in {
        "Replica": ("restart", "survivor", "leases", "slowDisks", "readmission"),
        "Paxos": ("takeOvers", "duplicates", "slowDisks", "replacement"),
    }.items()
    for scope in scopes
}
# These suites take a minute or more. They start first, so that no job runs alone at the end.
SLOW_SUITES = {
    f"{CLUSTER}.{name}Tests"
    for name in (
        *("Alert", "Alike", "Application", "Fault", "Key", "LayerWorker", "Library"),
        *("ReleasedCell", "Restart", "S3", "S3Client", "Transfer", "TwoMounts"),
        *("VolumeCommand", "VolumeRecovery"),
    )
}

# Markers in the source of a test.
SCENARIO = r'Scenario\.isChosen\("(.+?)"\)'
UPGRADE = r"Scenario\.older"
HAS_LONG_FORM = r"Scenario\.isFull|MARTLET_ALL"
HAS_NO_SHORT_FORM = r"\.enabled\(if: .*(Scenario\.(isFull|older)|runsAll)"
FULL = "MARTLET_ALL=1"
# The threads of a large host, with every accepted connection of a master on a socket thread.
LARGE_HOST = ("MARTLET_CORES=16", "MARTLET_SOCKET_THREADS=2")
# The thread sanitizer slows a program tenfold, so it runs only these suites.
SANITIZED_SUITES = re.compile(r"ClusterTests\.(Key|Lock|Membership|Operator)Tests|NodeTests")

# Debian 12 has no ruff, and its S3 clients predate the checksums that are sent today.
LINTERS = "install_python lint 'ruff~=0.17.0' 'mypy~=2.5.0'"
S3_CLIENTS = "install_python s3-clients 'boto3~=1.45.9' 'awscli~=1.46.3'"
DELTA = f"{S3_CLIENTS} 'deltalake~=1.7.0'"
# Version 2 of the AWS CLI is not a package for pip.
AWS_CLI_2 = "install_conda awscli-2 'awscli>=2.36,<3'"
OPENTOFU = "install_conda opentofu 'opentofu>=1.11,<2'"
AWS_PROVIDER = "install_conda aws-provider 'terraform-provider-aws>=6.46,<7'"
# The tests of the mutants' copy look for the clients in that copy.
MUTANT_CLIENTS = f"""{S3_CLIENTS}
    mkdir -p .build/mutants/.build && ln -sfT ../../s3-clients .build/mutants/.build/s3-clients"""
FILE_SERVERS = (
    "without_services {smbd,nmbd,samba-ad-dc,ctdb,nfs-ganesha}.service plocate-updatedb.timer -- "
    "install_packages samba samba-vfs-modules samba-testsuite smbclient ctdb nfs-ganesha "
    "nfs-ganesha-vfs libnfs13 plocate acl"
)
SMB_CLIENT = "install_python smb-client 'smbprotocol~=1.15'"
BROWSER = "install_packages chromium chromium-driver python3-selenium"

TESTS = list(swift.find_tests())


def grouped(tests: Iterable[Test], key: Callable[[Test], str | None]) -> dict[str, list[Test]]:
    groups: dict[str, list[Test]] = {}
    for test in tests:
        if name := key(test):
            groups.setdefault(name, []).append(test)
    return groups


def script(
    name: str, load: Load, *command: str, reads: Iterable[str], builds: Iterable[Job]
) -> Job:
    return Job(name, command, load, (*PRODUCT, *reads), tuple(builds))


def lint() -> Iterator[Job]:
    """These jobs wait for no build, so they report first."""
    formatted = "Package.swift Sources Tests tools"
    for name, command in {
        "format": f"swift format lint --strict --recursive --parallel {formatted}",
        "scripts": "tools/checks/check-scripts",
        "patches": "tools/checks/check-mutants --apply-only",
    }.items():
        files = tuple(path for path in EVERYTHING if path not in MANUAL)
        yield Job(f"lint.{name}", tuple(command.split()), Load.WAITING, files)


def manual() -> Iterator[Job]:
    yield Job("manual.links", ("tools/manual/links",), Load.WAITING, EVERYTHING)
    tool, page = "tools/manual/commands", "docs/reference/COMMANDS.md"
    command = (tool, "--check", f"{PROGRAMS}/martlet")
    yield script("manual.commands", Load.WAITING, *command, reads=[tool, page], builds=[MARTLET])


def short_job_name(test: Test) -> str:
    """A module of unit tests, a suite of cluster tests, or a scenario of the simulator."""
    if is_seed(test):
        return test.name
    return test.group if test.module == CLUSTER else test.module


def short_tests(
    tests: Iterable[Test], bundle: Job = swift.BUNDLE, variables: Iterable[str] = ()
) -> list[Job]:
    usual = [test for test in tests if not (test.find(SCENARIO) or test.find(HAS_NO_SHORT_FORM))]
    jobs = []
    for name, members in grouped(usual, short_job_name).items():
        is_whole_module = len(members) == sum(test.module == name for test in TESTS)
        pattern = rf"{name}\." if is_whole_module else ""
        jobs.append(tests_job(name, members, *variables, builds=(bundle,), pattern=pattern))
    return sorted(
        jobs, key=lambda j: (j.load is Load.ALONE, j.name not in SLOW_SUITES, -j.tests)
    )


def scenarios(tests: Iterable[Test], *variables: str) -> Iterator[Job]:
    for name, members in grouped(tests, lambda test: test.find(SCENARIO)).items():
        job = tests_job(name, members, f"MARTLET_SCENARIOS={name}", *variables)
        yield replace(job, load=Load.ALONE)


def sample(jobs: list[Job], count: int, tree: Tree) -> Iterator[Job]:
    """Evenly spaced jobs. A hash of the sources selects the first, so that all get their turn."""
    first = int.from_bytes(tree.digest("Sources"))
    return (jobs[(first + index * len(jobs) // count) % len(jobs)] for index in range(count))


def short_scenarios() -> list[Job]:
    short = scenarios(test for test in TESTS if not test.find(HAS_NO_SHORT_FORM))
    return [job for job in short if job.name not in SLOW_SCENARIOS]


def at_full_length(is_chosen: Callable[[Test], object]) -> Iterator[Job]:
    for test in filter(is_chosen, TESTS):
        yield tests_job(test.name.partition(".")[2], [test], FULL)


def is_s3(test: Test) -> bool:
    return test.module == CLUSTER and test.suite.startswith("S3")


def is_seed(test: Test) -> bool:
    return test.suite == "SeedTests"


def is_long(test: Test) -> bool:
    return test.name in LARGE_SCOPES or bool(
        test.find(HAS_LONG_FORM) and not (test.find(SCENARIO) or is_s3(test) or is_seed(test))
    )


def upgrade() -> Job:
    tests, commit = [test for test in TESTS if test.find(UPGRADE)], PREVIOUS_RELEASE
    release = Job(f"release {commit}", ("tools/testing/release", commit), Load.BUILD)
    job = tests_job(commit, tests, f"MARTLET_OLDER={commit}", builds=(swift.BUNDLE, release))
    return replace(job, reads=(*job.reads, "tools/testing/release"))


def threads() -> Iterator[Job]:
    tests = [test for test in TESTS if test.module in (CLUSTER, "NodeTests", "ClientTests")]
    # A change of the manual must not invalidate this stage.
    tests = [test for test in tests if test.suite != "TutorialTests"]
    for job in short_tests(tests, variables=LARGE_HOST):
        yield replace(job, name=f"threads.{job.name}")
        if SANITIZED_SUITES.fullmatch(job.name):
            yield swift.sanitized(job)


def page() -> Iterator[Job]:
    tool = "tools/checks/check-page"
    command = ("/usr/bin/python3", tool, ".build/page")
    job = script("browser", Load.ALONE, *command, reads=[tool], builds=[MARTLET])
    yield replace(job, starts_cells=True)


def package() -> Iterator[Job]:
    tool = "tools/checks/check-padding"
    program = f"{PROGRAMS}/martlet"
    yield script("padding", Load.CPU_BOUND, tool, program, reads=[tool], builds=[MARTLET])
    making = shell("rm -rf .build/package; tools/package .build/package")
    yield script(
        "hosts",
        Load.ALONE,
        *shell("exec tools/checks/check-package .build/package/*.deb"),
        reads=[
            *(*MANUAL, "LICENSE", *swift.within("tools/packaging", but=["chart"])),
            *("tools/checks/check-package", "tools/package", "tools/install", "tools/monitoring"),
            *("tools/manual/links", "tools/README.md", "tools/bench/README.md"),
        ],
        builds=[Job("package", making, Load.BUILD, builds=(MARTLET,))],
    )


def shares() -> Iterator[Job]:
    """Each module makes its own namespaces."""
    folder = "Tests/Programs/Shares"
    reads = [folder, "Tests/Programs/Scripts/support.py", "tools/bench/lib/samba.py"]
    also = {"commands": ["tools/packaging"], "lab_page": ["docs/start/LAB.md"]}
    for name in "torture", "smb", "lab_page", "nfs", "cluster", "commands":
        command = ("env", f"MARTLET={PROGRAMS}/martlet", ".build/smb-client/bin/python", "-B")
        yield script(
            name,
            Load.WAITING,
            *(*command, f"{folder}/check.py", name),
            reads=reads + also.get(name, []),
            builds=[MARTLET],
        )


def kubernetes() -> Iterator[Job]:
    """Each group of tests gets a new cluster."""
    tools = ("checks/check-kubernetes", "checks/kube", "image", "building", "packaging/chart")
    groups = {name: [name] for name in ("features", "hazards", "release", "gateways", "nodes")}
    for name, words in (groups | {"ipv6": ["--ipv6", "shared-volume", "s3-beside-pods"]}).items():
        yield script(
            name,
            Load.ALONE,
            *("env", f"MARTLET_CSI_PROGRAM={PROGRAMS}/martlet-csi"),
            *("tools/checks/check-kubernetes", *words),
            reads=["Sources/Programs/martlet-csi", *(f"tools/{tool}" for tool in tools)],
            # Package.swift declares the driver only with MARTLET_CSI.
            builds=[MARTLET, build("martlet-csi", "MARTLET_CSI=1")],
        )


def library() -> Iterator[Job]:
    tool = "tools/checks/check-library"
    example = Job("library", (tool, "--build"), Load.BUILD)
    job = script("example", Load.WAITING, tool, reads=[tool], builds=[MARTLET, example])
    yield replace(job, starts_cells=True)


@cache
def reads_of(prefix: str) -> tuple[str, ...]:
    if not (tests := [test for test in TESTS if test.name.startswith(prefix)]):
        sys.exit(f"martlet: a patch in Tests/Mutants names '{prefix}', which is no test")
    return swift.reads(tests)


def mutants() -> Iterator[Job]:
    tool = "tools/checks/check-mutants"
    combined = Job("mutants", (tool, "--build"), Load.BUILD)
    for patch in sorted(ROOT.glob("Tests/Mutants/*.patch")):
        checks = "".join(re.findall(r"^Caught by: (.*)", patch.read_text(), re.M)).split(", ")
        suites = [check for check in checks if not check.startswith("simulate ")]
        modules = [suite.split(".")[0] for suite in suites]
        reads = [tool, f"Tests/Mutants/{patch.name}", *swift.SIMULATOR]
        reads += (path for suite in suites for path in reads_of(suite))
        # At a low priority, a timeout could pass for the detection of the mutant.
        load = Load.WAITING if Load.WAITING in map(swift.load, modules) else Load.CPU_BOUND
        job = script(patch.stem, load, tool, "--run", patch.stem, reads=reads, builds=[combined])
        yield replace(job, starts_cells=CLUSTER in modules)


def slow_suites() -> list[Job]:
    return short_tests(test for test in TESTS if test.group in SLOW_SUITES)


def ci(tree: Tree) -> Iterator[Job]:
    yield from lint()
    yield from manual()
    yield from sample(slow_suites(), len(SLOW_SUITES) // 3, tree)
    yield from short_tests(
        t for t in TESTS if not (t.name in LARGE_SCOPES or t.group in SLOW_SUITES or is_seed(t))
    )
    seeds = short_tests(filter(is_seed, TESTS))
    yield from sample(seeds, len(seeds) // 3, tree)
    yield from sample(short_scenarios(), 2, tree)
    for program, sources in ("explore", "tools/testing/explore"), ("bench", "tools/bench/micro"):
        reads = (*PRODUCT, *swift.UNIT_TESTS_READ, sources)
        yield replace(build(program), name=f"build.{program}", reads=reads)


def table(tree: Tree) -> list[Stage]:
    cells = (machine.fuse, machine.root)
    return [
        Stage(
            "ci",
            "lint, unit tests, short cluster tests, and samples of seeds, suites and scenarios",
            tuple(ci(tree)),
            needs=(machine.fuse,),
            installs=(LINTERS, S3_CLIENTS, "unpack_prometheus"),
        ),
        # The simulator's short build precedes those of other trees, so its seeds run meanwhile.
        Stage("seeds", "the whole range of simulator seeds", tuple(at_full_length(is_seed))),
        Stage(
            "suites",
            "the slow suites of cluster tests",
            tuple(slow_suites()),
            needs=(machine.fuse,),
            installs=(S3_CLIENTS, "unpack_prometheus"),
        ),
        Stage(
            "scenarios",
            "every fault scenario with real processes",
            tuple(scenarios(TESTS, FULL)),
            needs=(*cells, machine.loop_devices),
            installs=(S3_CLIENTS, "install_packages fio"),
        ),
        Stage(
            "upgrade",
            "the host-by-host upgrade from the previous release, under load",
            (upgrade(),),
            needs=(machine.fuse, machine.commit(PREVIOUS_RELEASE)),
        ),
        Stage(
            "long",
            "the long forms of other tests: failovers, restarts of mounts, and models",
            tuple(at_full_length(is_long)),
            needs=cells,
        ),
        Stage(
            "threads",
            "the cluster tests with the threads of a large host, some under the thread sanitizer",
            tuple(threads()),
            needs=cells,
            installs=(S3_CLIENTS, "unpack_prometheus"),
        ),
        Stage(
            "s3",
            "the S3 gateway with real clients, kills and stalled connections",
            tuple(at_full_length(is_s3)),
            needs=(*cells, machine.micromamba),
            installs=(DELTA, AWS_CLI_2, OPENTOFU, AWS_PROVIDER),
        ),
        Stage(
            "shares",
            "Samba, CTDB and NFS-Ganesha with the generated configurations",
            tuple(shares()),
            needs=cells,
            installs=(FILE_SERVERS, SMB_CLIENT),
        ),
        Stage("page", "the status page in Chromium", tuple(page()), installs=(BROWSER,)),
        Stage(
            "package",
            "the Debian package and its units on four systemd hosts",
            tuple(package()),
            needs=(*cells, machine.cgroup2),
            installs=("install_packages dpkg-dev debootstrap systemd-container",),
        ),
        Stage(
            "kubernetes",
            "the image, the chart, the driver and the S3 gateways with real pods",
            tuple(kubernetes()),
            needs=(*cells, machine.cgroup2, machine.micromamba),
            installs=("install_packages zlib1g-dev binutils libseccomp2",),
        ),
        Stage("library", "MartletKit from another package", tuple(library())),
        Stage(
            "mutants",
            "every patch of Tests/Mutants is caught",
            tuple(mutants()),
            needs=cells,
            installs=(MUTANT_CLIENTS,),
        ),
    ]
