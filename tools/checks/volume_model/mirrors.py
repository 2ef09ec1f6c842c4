"""Copies of the modelled volumes in a second cell."""

from .cells import Cell, describe, require
from .oracle import Oracle
from .steps import take_snapshot
from .trees import Tree, grafted, scan, size, subtree, verify


class Mirrors:
    """/first mirrors /a. /second receives from both /a and /first. /replica replicates /b."""

    def __init__(self, far: Cell) -> None:
        self.far = far
        self.base: str | None = None
        self.tree: Tree = {}
        self.is_promoted = False
        for path in "/first", "/second", "/replica":
            far.run("volume", "create", path, "--yes")

    def send(self, model: Oracle) -> None:
        name = take_snapshot(model, "/a")
        tree = subtree(model.tree, "/a")
        # A promoted volume refuses a full stream, even with --force.
        is_incremental = self.base and (model.random.random() < 0.8 or self.is_promoted)
        base = ["--from", self.base] if self.base and is_incremental else []
        force = ["--force"] if self.base and not base else []
        stream = model.cell.run("snapshot", "send", "/a", name, *base, "--hold", "far")
        # What fits the source must fit the mirror.
        self.far.run("volume", "set", "/first", "--size", str(max(size(tree), size(self.tree), 1)))
        words = ["snapshot", "receive", "/first", *(["--force"] if self.is_promoted else force)]
        interrupt = model.interruption()
        if interrupt:
            self.far.attempt(*words, data=stream, interrupt=interrupt)
        if name not in self.far.snapshots("/first"):
            self.far.run(*words, data=stream)
        streams = [stream, self.far.run("snapshot", "send", "/first", name, *base)]
        model.random.shuffle(streams)
        self.break_off(streams[0][: int(model.random.random() * len(streams[0]))], force)
        self.far.run("snapshot", "receive", "/second", *force, data=streams[1])
        self.base, self.tree, self.is_promoted = name, tree, False
        for path in "/first", "/second":
            verify(self.far.reader + path, tree)
            verify(f"{self.far.reader}{path}/.snapshots/{name}", tree)

    def break_off(self, part: bytes, options: list[str]) -> None:
        def visible() -> Tree:
            return grafted(scan(self.far.reader + "/second"), "/.martlet-receive", {})

        before = visible()
        result = self.far.attempt("snapshot", "receive", "/second", *options, data=part)
        require(result.returncode != 0, f"accepted a truncated stream: {describe(result)}")
        require(visible() == before, "a truncated stream changed the mirror")

    def promote(self, model: Oracle) -> None:
        """Makes /first diverge. The next stream returns it to the source's state."""
        if self.base and not self.is_promoted:
            self.far.run("volume", "promote", "/first")
            self.far.run("mkdir", f"/first/{model.name('local')}")
            self.is_promoted = True

    def replicate(self, model: Oracle) -> None:
        name = take_snapshot(model, "/b")
        words = ["volume", "replicate", "/b", "--to", f"{self.far.path}:/replica"]
        if interrupt := model.interruption():
            model.cell.attempt(*words, interrupt=interrupt)
        model.cell.run(*words)
        for path in "/replica", f"/replica/.snapshots/{name}":
            verify(self.far.reader + path, subtree(model.tree, "/b"))
