"""The expected content of directory trees."""

import os
import stat
import zlib
from dataclasses import dataclass

from .cells import require


@dataclass(frozen=True, repr=False)
class Node:
    mode: int
    owner: int = 0
    # None for a directory.
    data: bytes | None = None

    def __repr__(self) -> str:
        content = "directory" if self.data is None else (len(self.data), zlib.crc32(self.data))
        return f"{self.mode:o} {self.owner} {content}"


# By path. The top of a tree has the path "", and all other paths begin with a slash.
Tree = dict[str, Node]


def is_within(path: str, top: str) -> bool:
    return f"{path}/".startswith(f"{top}/")


def subtree(tree: Tree, top: str) -> Tree:
    return {path[len(top) :]: node for path, node in tree.items() if is_within(path, top)}


def grafted(tree: Tree, top: str, part: Tree) -> Tree:
    """The tree with `part` in place of everything at and below `top`."""
    rest = {path: node for path, node in tree.items() if not is_within(path, top)}
    return rest | {top + path: node for path, node in part.items()}


def size(tree: Tree) -> int:
    return sum(len(node.data or b"") for node in tree.values())


def scan(top: str) -> Tree:
    status = os.stat(top)
    mode = stat.S_IMODE(status.st_mode)
    if not stat.S_ISDIR(status.st_mode):
        with open(top, "rb") as file:
            # Cached pages would hide what the servers store.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            return {"": Node(mode, status.st_uid, file.read())}
    tree = {"": Node(mode, status.st_uid)}
    for name in os.listdir(top):
        tree = grafted(tree, f"/{name}", scan(f"{top}/{name}"))
    return tree


def verify(top: str, expected: Tree) -> None:
    found = scan(top)
    wrong = [
        f"{top}{path}: {found.get(path)}, expected {expected.get(path)}"
        for path in sorted(found.keys() | expected.keys())
        if found.get(path) != expected.get(path)
    ]
    require(not wrong, "\n".join(wrong[:8]))
