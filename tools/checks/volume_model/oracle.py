"""The model of a cell's volumes, and the checks of the cell against it."""

import os
import random
import re
import shutil
import signal
from collections import Counter
from dataclasses import dataclass, field
from functools import partial

from .cells import Cell, describe, eventually, require
from .trees import Node, Tree, is_within, size, subtree, verify

VOLUMES = ("/a", "/a/in", "/b")
TOPS = ("/a", "/b")


@dataclass(frozen=True)
class Snapshot:
    tree: Tree
    # The volume that contains each inode.
    volumes: dict[int, str]

    def disagrees_on_volumes(self, other: "Snapshot") -> bool:
        """Whether an inode is on both sides of a nested volume's boundary."""
        return any(other.volumes.get(inode, path) != path for inode, path in self.volumes.items())


@dataclass
class Volume:
    goal: int = 3
    quota: int | None = None
    # Oldest first.
    snapshots: dict[str, Snapshot] = field(default_factory=dict)


class Oracle:
    def __init__(self, cell: Cell, seed: int, kills: bool) -> None:
        self.cell, self.random = cell, random.Random(seed)
        # After SIGKILL, other clients wait for the end of the command's session.
        self.signals = [signal.SIGINT, signal.SIGKILL] if kills else [signal.SIGINT]
        self.volumes = {path: Volume() for path in VOLUMES}
        self.tree: Tree = {path: Node(0o755) for path in VOLUMES}
        self.is_full = False
        self.counts: Counter[str] = Counter()
        for disk, medium in (1, "ssd"), (2, "hdd"):
            names = [f"chunkserver-{server}/{disk}" for server in (1, 2, 3)]
            cell.run("chunkserver", "media", *names, medium)
        for path in VOLUMES:
            cell.run("volume", "create", path, "--goal", "3", "--yes")

    def name(self, prefix: str) -> str:
        return f"{prefix}{self.random.getrandbits(32):x}"

    def volume_of(self, path: str) -> str:
        return max((top for top in VOLUMES if is_within(path, top)), key=len)

    def capture(self, top: str) -> Snapshot:
        paths = [path for path in self.tree if is_within(path, top)]
        volumes = {os.stat(self.cell.writer + path).st_ino: self.volume_of(path) for path in paths}
        return Snapshot(subtree(self.tree, top), volumes)

    def fits(self, tree: Tree) -> bool:
        return all(
            volume.quota is None or size(subtree(tree, path)) <= volume.quota
            for path, volume in self.volumes.items()
        )

    def sync(self) -> None:
        """Waits until removed files have left the quotas."""
        self.cell.run("sync", self.cell.writer)

        def is_counted() -> bool:
            rows = self.cell.volumes()
            return all(rows[path]["bytes"] == size(subtree(self.tree, path)) for path in VOLUMES)

        eventually("the usage of the volumes is that of their files", is_counted)

    def interruption(self) -> tuple[float, int] | None:
        chosen = (self.random.uniform(0.02, 0.15), self.random.choice(self.signals))
        return chosen if self.random.random() < 0.3 else None

    def fingerprint(self) -> object:
        """What a refusal must leave alone, apart from the content."""
        keys = ["quota_bytes", "quota_files", "goal", "code", "media", "snapshots", "mirror"]
        rows = self.cell.volumes()
        statuses = {path: os.stat(self.cell.reader + path) for path in self.tree}
        return (
            [[rows[path][key] for key in keys] for path in VOLUMES],
            {path: (status.st_ino, status.st_mtime_ns) for path, status in statuses.items()},
        )

    def refuse(self, *words: str, data: bytes = b"") -> None:
        """Runs a command that must fail and change nothing."""
        self.sync()
        before, deleted = self.fingerprint(), self.deleted_counts()
        result = self.cell.attempt(*words, data=data)
        require(result.returncode != 0 and result.stderr, f"not refused: {describe(result)}")
        require(self.fingerprint() == before, f"a refusal changed the cell: {describe(result)}")
        for path, count in self.deleted_counts().items():
            # Quotas and full disks purge deleted files in the background.
            may_shrink = self.is_full or any(v.quota for v in self.volumes.values())
            is_kept = count == deleted[path] or may_shrink and count < deleted[path]
            require(is_kept, f"a refusal changed the deleted files: {describe(result)}")
        self.counts["refused"] += 1

    def deleted_counts(self) -> dict[str, int]:
        return {path: row["deleted_files"] for path, row in self.cell.volumes().items()}

    def change(self, after: Tree, *words: str) -> bool:
        """Runs a command that must give `after`, or be refused if that exceeds a quota."""
        if not self.fits(after):
            self.refuse(*words)
            return False
        self.sync()
        interrupt = self.interruption()
        if not interrupt:
            self.cell.run(*words)
        elif self.cell.attempt(*words, interrupt=interrupt).returncode != 0:
            self.counts["interrupted"] += 1
            # If the first run had finished, this one may fail. Only the result counts.
            print(f"  repeated: {describe(self.cell.attempt(*words))}")
        self.tree = after
        return True

    def check_content(self) -> None:
        for top in TOPS:
            verify(self.cell.reader + top, subtree(self.tree, top))

    def check_snapshots(self) -> None:
        for path, volume in self.volumes.items():
            for name, snapshot in volume.snapshots.items():
                verify(f"{self.cell.reader}{path}/.snapshots/{name}", snapshot.tree)

    def check_goals(self) -> None:
        def has_goal(path: str) -> bool:
            replicas = re.search(rb"at least (\d+) current", self.cell.run("info", path))
            return not replicas or int(replicas[1]) >= self.volumes[self.volume_of(path)].goal

        for path, node in self.tree.items():
            if any(node.data or b""):
                eventually(f"{path} has the goal of its volume", partial(has_goal, path))
        eventually("fsck finds nothing", lambda: self.cell.attempt("fsck").returncode == 0)


def empty(cell: Cell) -> None:
    """Removes all snapshots, files and deleted files, the innermost volume first."""
    volumes = cell.volumes()
    for path in sorted(volumes, reverse=True):
        if volumes[path]["mirror"]:
            cell.run("volume", "promote", path)
        for row in cell.query("snapshot", "list", path)["snapshots"]:
            for tag in row["holds"]:
                cell.run("snapshot", "release", path, row["id"], "--tag", tag)
            cell.run("snapshot", "remove", path, row["id"])
        for entry in list(os.scandir(cell.writer + path)):
            if not entry.is_dir():
                os.unlink(entry)
            elif f"{path}/{entry.name}" not in volumes:
                shutil.rmtree(entry)
        cell.run("sync", cell.writer)
        cell.run("deleted", "purge", path)


def check_space(cell: Cell) -> None:
    eventually("all space has returned", lambda: cell.query("status")["content_stored"] == 0)
