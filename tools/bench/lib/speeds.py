"""The generated parts of PERFORMANCE.md and README.md: Martlet beside its rivals."""

from collections.abc import Mapping

from . import chart, headlines
from .measurements import RIVALS
from .paired import Estimate
from .readings import Compared, Readings, factor, rounded, time, with_interval
from .results import markdown

# The name of each figure in the manual, and its unit.
Rows = Mapping[str, tuple[str, str]]
SHARED: Rows = {
    "seq_write_1m": ("writing a large file", "MB/s"),
    "seq_read_other": ("reading a large file", "MB/s"),
    "sync_write_4k": ("synced writes of 4 KiB", "calls/s"),
    "rand_read_uncached_qd1": ("direct random reads of 4 KiB", "calls/s"),
    "copy_tree_cold": ("copying a tree to a local disk", "files/s"),
    "tar_other": ("archiving the other client's tree", "files/s"),
    "rm_other": ("removing the other client's tree", "files/s"),
    "dataset_other_j8": ("reading the other client's 100 KB files", "files/s"),
    "create_shared_j8": ("creating files in one directory", "files/s"),
    "job_handoff": ("handing over small files", "jobs/s"),
    "locked_counter": ("alternating on a locked file", "turns/s"),
}
ONE_CLIENT: Rows = {
    "untar": ("unpacking an archive", "files/s"),
    "create_small": ("creating files of 4 KiB", "files/s"),
    "stat_files": ("stat of uncached files", "files/s"),
    "rand_write_4k": ("random writes of 4 KiB", "calls/s"),
    "sqlite_txn": ("SQLite transactions", "commits/s"),
}
MODES: Rows = {
    "untar": ONE_CLIENT["untar"],
    "rm_rf": ("removing that tree", "files/s"),
    "create_in_root": ("creating files of 4 KiB in the top directory", "files/s"),
    "chmod_other": ("changing the modes of the other client's tree", "files/s"),
    "rm_other": SHARED["rm_other"],
}
SNAPSHOTS: Rows = {
    "snapshot_tar": ("archiving a snapshot", "files/s"),
    "snapshot_overwrite.first": ("the first overwrite of a block after a snapshot", "calls/s"),
    "snapshot_overwrite.later": ("a later overwrite", "calls/s"),
    "snapshot_append.first": ("the first append to a file after a snapshot", "files/s"),
    "snapshot_append.later": ("a later append", "files/s"),
}
S3: Rows = {
    "large_put": ("PUT of 256 MiB", "MB/s"),
    "large_get": ("GET of 256 MiB", "MB/s"),
    "small_put": ("PUT of 4 KiB", "objects/s"),
    "small_get": ("GET of 4 KiB", "objects/s"),
}


def medians(values: Compared, name: str, targets: list[str]) -> list[str]:
    found = (values.median(target, name) for target in targets)
    return ["–" if value is None else rounded(value) for value in found]


def against(values: Compared, rows: Rows, baseline: str, head: list[str]) -> str:
    ratios = values.ratios(baseline)
    return markdown(
        ["workload", *head, "ratio"],
        (
            [", ".join(row), *medians(values, name, ["martlet", baseline])]
            + [with_interval(ratios[name])]
            for name, row in rows.items()
        ),
    )


def s3_figure(readings: Readings, name: str) -> tuple[list[float], Estimate]:
    """Return the rates of Martlet and of SeaweedFS, and their ratio."""
    table = readings.output("s3").part("| workload | unit | seaweedfs | martlet |")
    start = rf"`{name}` \| \S+ \| # \| # \|"
    return table.numbers(start)[::-1], table.estimate(start)


def by_rival(readings: Readings) -> chart.Groups:
    def group(name: str, rows: Rows, rivals: list[str]) -> dict[str, dict[str, Estimate]]:
        ratios = {RIVALS[rival]: readings.compared(name).ratios(rival) for rival in rivals}
        return {
            text: {rival: found[figure] for rival, found in ratios.items() if figure in found}
            for figure, (text, _) in rows.items()
        }

    return {
        "One client": group("one-client", ONE_CLIENT, ["moosefs"]),
        "Two clients": group("shared-files", SHARED, list(RIVALS)),
        "S3": {text: {"SeaweedFS": s3_figure(readings, name)[1]} for name, (text, _) in S3.items()},
    }


def slower(readings: Readings) -> str:
    rivals: dict[str, dict[str, Estimate]] = {}
    for rows in by_rival(readings).values():
        for text, row in rows.items():
            for rival, found in row.items():
                rivals.setdefault(rival, {})[text] = found
    return "\n".join(f"- {headlines.losses(ratios, rival)}" for rival, ratios in rivals.items())


def headline(readings: Readings) -> str:
    groups = by_rival(readings)
    lines = []
    for title, rows, names in (
        ("One client", ONE_CLIENT, ["untar", "create_small", "sqlite_txn"]),
        ("Two clients", SHARED, ["seq_write_1m", "seq_read_other", "tar_other", "locked_counter"]),
    ):
        ratios = {rows[name][0]: groups[title][rows[name][0]]["MooseFS"] for name in names}
        lines.append(f"- **{title}:** {headlines.claims(ratios)}")
    return "\n".join(lines)


def one_client(readings: Readings) -> str:
    return against(readings.compared("one-client"), ONE_CLIENT, "moosefs", ["Martlet", "MooseFS"])


def shared_files(readings: Readings) -> str:
    values = readings.compared("shared-files")
    rows = {**SHARED, "memory.peak": ("peak memory of all processes", "MiB")}
    return markdown(
        ["workload", "Martlet", *RIVALS.values()],
        (
            [", ".join(row), *medians(values, name, ["martlet", *RIVALS])]
            for name, row in rows.items()
        ),
    )


def modes(readings: Readings) -> str:
    values = readings.compared("modes")
    targets = ["martlet", "martlet-waiting", "moosefs", "ceph"]
    return markdown(
        ["workload", "`writeback`", "`nowriteback`", RIVALS["moosefs"], RIVALS["ceph"]],
        ([", ".join(row), *medians(values, name, targets)] for name, row in MODES.items()),
    )


def snapshots(readings: Readings) -> str:
    return against(readings.compared("snapshots"), SNAPSHOTS, "moosefs", ["Martlet", "MooseFS"])


def tls(readings: Readings) -> str:
    rows = {name: SHARED[name] for name in ("seq_write_1m", "seq_read_other", "sync_write_4k")}
    return against(readings.compared("tls"), rows, "martlet-plain", ["with TLS", "without"])


def leader(readings: Readings) -> str:
    output, rows = readings.output("leader"), []
    ratios = output.part("| figure | martlet against")
    for shape, load in ("1x1", "one at a time"), ("64x16", "1,024 in flight"):
        for operation in "lookups", "creates":
            name = rf"{operation} {shape} \|"
            rates = output.numbers(rf"{name} op/CPU s \| # \S+ \| #")[::-1]
            ratio = with_interval(ratios.estimate(name))
            rows.append([f"{operation}, {load}", *map(rounded, rates), ratio])
    return markdown(["per second of the leader's CPU time", "Martlet", "MooseFS", "ratio"], rows)


def s3(readings: Readings) -> str:
    rows = []
    for name, row in S3.items():
        rates, ratio = s3_figure(readings, name)
        rows.append([", ".join(row), *map(rounded, rates), with_interval(ratio)])
    copy = readings.output("s3").seconds(r"time, median and maximum \|")
    listing = readings.output("s3-listing")
    first, later = (listing.number(rf"{name} \| # ms") / 1e3 for name in ("first page", "median"))
    return (
        markdown(["workload", "Martlet", "SeaweedFS", "ratio"], rows)
        + f"\n\nWithin a volume, a copy of 256 MiB takes {time(copy)}. In a directory with a "
        f"million names, the first page of a listing takes {time(first)}, and a later one "
        f"{time(later)}."
    )


def coding(readings: Readings) -> str:
    rows = []
    for source, name, text in (
        ("coding", "stored", "stored bytes"),
        ("coding", "sequential read,", "reading a large file"),
        ("coding", "random reads", "random reads of 4 KiB"),
        ("coding", "sequential read without", "reading a large file with one server down"),
        ("coding", "synced overwrites", "synced overwrites, against those after a snapshot"),
        ("coding", "encoding", "encoding, against writing"),
        ("rebuilds", "rebuild against", "rebuilding a server"),
        ("rebuilds", "a writer beside an encoding", "a writer beside an encoding, against none"),
        ("rebuilds", "a writer beside a rebuild", "a writer beside a rebuild, against none"),
    ):
        found = readings.output(source).estimate(rf"^\| {name}[^|]*\| # \| # \|")
        rows.append([text, factor(found.ratio) if name == "stored" else with_interval(found)])
    return markdown(["4+2 against three replicas", "ratio"], rows)


def machine(readings: Readings) -> str:
    output = readings.output("machine")
    cores, memory = output.number("^#$"), output.number("^Mem: +#")
    linux, moosefs, gluster, ceph, weed = (
        output.match(rf"^{start}(\d+(?:\.\d+)+)")[1]
        for start in ("", "version: ", "glusterfs ", "ceph version ", r"version \w+ ")
    )
    return (
        f"The machine has {cores:.0f} cores, {memory:.0f} GiB of memory and Linux {linux}. The "
        f"rivals are MooseFS {moosefs}, GlusterFS {gluster}, Ceph {ceph} and SeaweedFS {weed}."
    )
