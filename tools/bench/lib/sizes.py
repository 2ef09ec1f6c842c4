"""The generated parts of the pages about large cells, many tenants and restarts."""

from .readings import Output, Readings, factor, rounded, time
from .results import markdown


def pauses(readings: Readings) -> str:
    rows = []
    for name, text in (
        ("writers", "random writes, SQLite and lock waits"),
        ("postgres", "PostgreSQL under pgbench"),
        ("files", "10,000 open files, each with a lock"),
    ):
        output = readings.output(f"pauses-{name}")
        medians = (output.seconds(f"times {how}: median pause") for how in ("restart", "kill"))
        rows.append([text, *map(time, medians)])
    return markdown(["load", "restart", "crash"], rows)


def units(readings: Readings) -> str:
    namespace, stripes = readings.output("namespace"), readings.output("stripes")
    block, file = (
        readings.output(f"{size}-files").number("# bytes a block") for size in ("large", "small")
    )
    groups, few, many = stripes.numbers(r"coded as # groups.*\n +metadata +# B\n.*\n +metadata +#")
    figures = {
        "master's memory for a file with one chunk": namespace.number("# bytes of memory"),
        "master's checkpoint for that file": namespace.number("checkpoint # bytes"),
        # The two runs differ by 15 stripes in each group.
        "master's memory for a coded chunk": (many - few) / (15 * groups),
        "chunk server's memory for 64 KiB of a large file": block,
        "chunk server's memory for a file of 4 KiB": file,
    }
    return markdown(["item", "bytes"], ([name, rounded(each)] for name, each in figures.items()))


def repairs(readings: Readings) -> str:
    rows = []
    for name, text in (
        ("1PB", "1 PB, 20 hosts, goal 3"),
        ("10PB", "10 PB, 200 hosts, goal 3"),
        ("100TB-coded", "100 TB, 8 hosts with 3 disks each, 4+2"),
        ("1PB-coded", "1 PB, 20 hosts, 4+2"),
    ):
        events = map(readings.output(name).part, ("disk-loss", "host-loss"))
        rows.append([text, *(time(event.seconds("redundant after")) for event in events)])
    return markdown(["cell", "lost disk", "lost host"], rows)


def event_cells(event: Output, outcome: str) -> list[str]:
    elections, expected = event.numbers("elections +#, # expected")
    if elections != expected or event.number("sessions lost +#"):
        raise ValueError("a simulated event caused an election or lost a session; see its output")
    end = outcome and time(event.seconds(r"^[a-z ]+ after(?: the last disk)?"))
    return [
        f"{rounded(event.number('share of a core +#'))} %",
        time(event.seconds("longest metadata wait")),
        outcome.format(end),
    ]


def events(readings: Readings) -> str:
    rows = []
    for name, text, cells, outcome in (
        ("rest", "at rest", "1PB 10PB 1PB-coded", ""),
        ("busy", "busy disks", "1PB 10PB", ""),
        ("snapshots", "2,000 snapshots", "10PB", "taken in {}"),
        ("checkpoint", "checkpoint, without small files", "10PB", "written in {}"),
        ("restart", "restart of a host", "1PB 10PB", "healthy {} after the last disk"),
        ("leader-change", "change of the leader", "1PB 10PB", "healthy after {}"),
        ("power-cut", "power cut", "1PB", "healthy {} after the last disk"),
        ("host-loss", "loss of a host", "1PB 10PB 1PB-coded", ""),
        ("new-host", "new host", "1PB 10PB", "filled in {}"),
    ):
        for index, cell in enumerate(cells.split()):
            size = cell.replace("PB", " PB").replace("-coded", ", 4+2")
            event = readings.output(cell).part(f"{name}\n  leader")
            rows.append(["" if index else text, size, *event_cells(event, outcome)])
    return markdown(["event", "cell", "leader's share of a core", "longest wait", "outcome"], rows)


def quotient(output: Output, subject: str) -> str:
    return factor(output.number(rf"^\| {subject}[^|]*\| [^|]*: #×"))


def tenants(readings: Readings) -> str:
    output, floods = readings.output("tenants"), readings.output("floods")
    rows = [
        [f"`fsync` beside another tenant's {text}", quotient(output, f"fsync beside {subject}")]
        for subject, text in (("a stopped", "stopped mount"), ("unavailable", "unavailable data"))
    ]
    for call in "mkdir", "fsync":
        text = f"p99 of `{call}` during 2,000 scheduled snapshots"
        rows.append([text, quotient(output, f"p99 of {call} during")])
    for call in "mkdir", "fsync", "read":
        own, other = (quotient(floods, f"p99 of {call} beside a flood{e}") for e in (",", " of"))
        rows.append([f"p99 of `{call}` beside a flood of 64 threads", f"{own} (control: {other})"])
    return markdown(["a quiet tenant's call", "multiple of its usual time"], rows)


def clones(readings: Readings) -> str:
    output = readings.output("clones")
    calls = ("create", "lookup", "snapshot")
    create, lookup, snapshot = (quotient(output, f"{call} at") for call in calls)
    commands = ("diff .*", "send .*", "receive .*", "restore .* removed", "restore .* added")
    memory = max(output.number(rf"memory of {name} \| # MiB in") for name in commands)
    return (
        f"With 10 million cloned files, creates run at {create} times their rate with 1 million, "
        f"lookups at {lookup} and snapshots at {snapshot}. For 200,000 files, `snapshot diff`, "
        f"`send`, `receive` and `restore` use at most {rounded(memory)} MiB."
    )


def hard_disk(readings: Readings) -> str:
    output = readings.output("hard-disk")
    rows = [
        ["start after a crash, with the longest replay", time(output.seconds("after a crash:"))],
        ["start that must visit every segment", time(output.seconds("after an upgrade:"))],
        ["checkpoints, as a share of the bytes written", f"{rounded(output.number('# % of'))} %"],
    ]
    return markdown(["a full disk of 20 TB", "result"], rows)
