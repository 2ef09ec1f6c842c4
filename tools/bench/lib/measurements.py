"""The commands behind the figures of the manual, as a stage of the test runner."""

import shutil
from collections.abc import Iterator
from pathlib import Path

from testing import machine, swift
from testing.jobs import PROGRAMS, Job, Load, Need, Stage

# The name of each rival's target, and of its product.
RIVALS = {"moosefs": "MooseFS", "gluster": "GlusterFS", "ceph": "CephFS"}
# What determines the measured programs.
SOURCES = (*swift.PRODUCT, "Tests/Models/Simulation", "Tests/Models/DiskModel", "tools/bench/micro")
BENCH = f"{PROGRAMS}/bench"
# The stage does not install these, because their packages start services.
PACKAGES = {
    **{"mfsmaster": "moosefs-master", "mfschunkserver": "moosefs-chunkserver"},
    **{"mfsmount": "moosefs-client", "glusterd": "glusterfs-server", "ceph": "ceph-common"},
    **{f"ceph-{part}": f"ceph-{part}" for part in ("mon", "mgr", "osd", "mds", "fuse")},
    **{"pg_ctlcluster": "postgresql", "aws": "awscli", "weed": "SeaweedFS"},
}


def compare(targets: str, options: str, *workloads: str) -> str:
    return (
        f'tools/bench/compare --targets {targets} --quick --seconds 1 --json "$values" {options} '
        f"--only {','.join(workloads)}"
    )


def pauses(*cases: str) -> str:
    return f"""export MARTLET_CELL=$TMPDIR/cell
        "$MARTLET" up "$MARTLET_CELL" >/dev/null
        {"; ".join(f"python3 Tests/Programs/Scripts/run.py loads.{case}" for case in cases)}
        "$MARTLET" down "$MARTLET_CELL" --destroy"""


DEPLOYED = "--deployed --files 250 --rounds 6"
REPAIRS = "disk-loss host-loss"
TENANTS = 'tools/bench/tenants "$MARTLET" "$TMPDIR/cell" --masters 1 --seconds 3'
COMMANDS = {
    "machine": """nproc; grep -m 1 'model name' /proc/cpuinfo || :; free --gibi; uname -r
        mfsmaster -v; glusterd --version; ceph-mon --version; weed version""",
    "one-client": compare(
        "moosefs,martlet",
        "--rounds 6",
        *("rand_write_4k", "create_small", "stat_files", "untar", "sqlite_txn"),
    ),
    "shared-files": compare(
        ",".join([*RIVALS, "martlet"]),
        DEPLOYED,
        *("seq_write_1m", "seq_read_other", "sync_write_4k", "rand_read_uncached_qd1"),
        *("copy_tree_cold", "dataset_other_j8", "create_shared_j8", "job_handoff"),
        *("locked_counter", "tree_other"),
    ),
    "modes": compare(
        "moosefs,ceph,martlet-waiting,martlet",
        f"{DEPLOYED} --rounds 4",
        *("untar", "create_in_root", "tree_other"),
    ),
    "snapshots": compare("moosefs,martlet", DEPLOYED, "snapshot_tar", "snapshot_writes"),
    "tls": compare(
        "martlet-plain,martlet",
        f"{DEPLOYED} --rounds 20 --work /dev/shm",
        *("seq_write_1m", "seq_read_other", "sync_write_4k"),
    ),
    "leader": "tools/bench/leader rates --targets moosefs,martlet --rounds 4 --seconds 1 "
    f'--shapes 1x1 64x16 --bench "$PWD/{BENCH}"',
    "s3": 'tools/bench/s3 "$MARTLET" "$TMPDIR/s3" --weed weed --only compare,copy '
    "--mib 256 --seconds 1.5",
    "s3-listing": 'tools/bench/s3 "$MARTLET" "$TMPDIR/s3" --only listing --mib 1',
    "coding": 'tools/bench/coding "$MARTLET" "$TMPDIR"',
    "rebuilds": 'tools/bench/coding "$MARTLET" "$TMPDIR" --background --rounds 4',
    "pauses-writers": pauses("load restart 15", "load kill 15"),
    "pauses-postgres": pauses("postgres restart 7", "postgres kill 7"),
    "pauses-files": pauses("many 10000"),
    "namespace": f"{BENCH} namespace 1",
    "large-files": f'{BENCH} store-start --stored 1000 "$TMPDIR/store"',
    "small-files": f'{BENCH} store-start --stored 10 --block 4 --file 4 "$TMPDIR/store"',
    "hard-disk": f"{BENCH} store-start --hard-disk --stored 20000",
    "stripes": f"""{BENCH} cell --sets 60000 --code 4+2 --stripes 1 memory
        {BENCH} cell --sets 60000 --code 4+2 --stripes 16 memory""",
    "1PB": f"{BENCH} cell A --window 30 rest busy restart leader-change power-cut new-host "
    + REPAIRS,
    "10PB": f"{BENCH} cell B --window 30 --volumes 2000 rest busy snapshots checkpoint restart "
    f"leader-change new-host {REPAIRS}",
    "100TB-coded": f"{BENCH} cell --hosts 8 --disks 3 --sets 23300 --code 4+2 --stripes 8 "
    f"--window 60 {REPAIRS}",
    "1PB-coded": f"{BENCH} cell A --code 4+2 --stripes 2 --window 30 rest {REPAIRS}",
    "tenants": f"{TENANTS} --only creations,schedules,stopped,unavailable",
    "floods": f"{TENANTS} --only flood --volumes 2 --mounts 2 --placement own-cpus",
    "clones": f"{TENANTS} --only scale,streams --volumes 2 --mounts 2 --objects 200000",
}


def program(name: str) -> Need:
    return lambda: None if shutil.which(name) else f"needs {PACKAGES[name]}"


def jobs(folder: Path) -> Iterator[Job]:
    """Every job waits for both builds, which would otherwise disturb it."""
    builds = (swift.MARTLET, swift.build("bench"))
    for name, command in COMMANDS.items():
        script = f"""values={folder}/{name}.json
            TMPDIR=$(mktemp -d); export TMPDIR; chmod 755 "$TMPDIR"
            trap 'rm -rf --one-file-system "$TMPDIR"' EXIT
            {command}"""
        yield Job(name, swift.shell(script), Load.ALONE, SOURCES, builds, starts_cells=True)


def stage(folder: Path) -> Stage:
    """`folder` receives the values of `compare`. It is relative to the root."""
    return Stage(
        "figures",
        "the measurements of the manual",
        tuple(jobs(folder)),
        needs=(machine.fuse, machine.root, *map(program, PACKAGES)),
        installs=("install_packages fio gcc libc6-dev",),
    )
