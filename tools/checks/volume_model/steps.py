"""Random operations on the volumes of one cell."""

import errno
import os
import re
import subprocess
from dataclasses import replace
from pathlib import Path

from .cells import eventually, require
from .oracle import VOLUMES, Oracle, Snapshot
from .trees import Node, Tree, grafted, scan, size, subtree

# The numbers of the disks of each chunk server that have a medium.
DISKS = {"ssd": {b"1"}, "hdd": {b"2"}, "any": {b"1", b"2"}}


def pick_directory(model: Oracle, volume: str | None = None) -> str:
    paths = [path for path, node in model.tree.items() if node.data is None]
    return model.random.choice(sorted(p for p in paths if volume in (None, model.volume_of(p))))


def pick_entry(model: Oracle) -> str:
    while not (paths := sorted(model.tree.keys() - VOLUMES)):
        make_directory(model)
    return model.random.choice(paths)


def pick_snapshot(model: Oracle) -> tuple[str, str, Snapshot]:
    path = model.random.choice(VOLUMES)
    snapshots = model.volumes[path].snapshots
    name = model.random.choice(list(snapshots) or [take_snapshot(model, path)])
    return path, name, snapshots[name]


def make_directory(model: Oracle) -> None:
    path = f"{pick_directory(model)}/{model.name('d')}"
    node = Node(model.random.choice([0o700, 0o750, 0o755]), model.random.choice([0, 1234]))
    os.mkdir(model.cell.writer + path, node.mode)
    os.chown(model.cell.writer + path, node.owner, 0)
    model.tree[path] = node


def write(model: Oracle) -> None:
    """Creates a file, or overwrites, extends or truncates one."""
    path = pick_entry(model)
    if model.tree[path].data is None or model.random.random() < 0.3:
        path = f"{pick_directory(model)}/{model.name('f')}"
    node = model.tree.get(path, Node(0o644))
    old = node.data or b""
    start = model.random.randrange(len(old) + 70_000)
    part = model.random.randbytes(model.random.choice([1, 5_000, 200_000]))
    truncates = model.random.random() < 0.25
    new = old.ljust(start, b"\0")[:start] + part + (b"" if truncates else old[start + len(part) :])
    after = model.tree | {path: replace(node, data=new)}
    try:
        with open(model.cell.writer + path, "r+b" if path in model.tree else "xb") as file:
            file.seek(start)
            file.write(part)
            file.flush()
            if truncates:
                file.truncate()
            os.fsync(file)
    except OSError as error:
        expected = {errno.EDQUOT: not model.fits(after), errno.ENOSPC: model.is_full}
        require(expected.get(error.errno or 0), f"write to {path}: {error}")
        model.counts[errno.errorcode[error.errno or 0]] += 1
        # A failed write leaves an unknown part of its data.
        subprocess.run(["rm", "-f", model.cell.writer + path], check=True)
        model.cell.attempt("sync", model.cell.writer)
        after = grafted(model.tree, path, {})
    require(model.fits(after), f"the write to {path} exceeded a quota")
    model.tree = after


def rename(model: Oracle) -> None:
    old = pick_entry(model)
    new = f"{pick_directory(model, model.volume_of(old))}/{model.name('r')}"
    if not new.startswith(old + "/"):
        os.rename(model.cell.writer + old, model.cell.writer + new)
        model.tree = grafted(grafted(model.tree, old, {}), new, subtree(model.tree, old))


def remove(model: Oracle) -> tuple[str, Tree]:
    path = pick_entry(model)
    removed, model.tree = subtree(model.tree, path), grafted(model.tree, path, {})
    subprocess.run(["rm", "-rf", model.cell.writer + path], check=True)
    return path, removed


def undelete(model: Oracle) -> None:
    """Removes a tree, and restores it in place or into any volume."""
    path, removed = remove(model)
    target = model.random.choice([path, f"{pick_directory(model)}/{model.name('u')}"])
    # Full disks purge deleted files.
    if not model.is_full:
        words = ["deleted", "restore", "--last", path] + ["--to", target] * (target != path)
        model.change(grafted(model.tree, target, removed), *words)


def set_quota(model: Oracle) -> None:
    path = model.random.choice(VOLUMES)
    used = size(subtree(model.tree, path))
    quota = model.random.choice([None, used // 2 + 1, used + 1, used + 300_000])
    words = ["volume", "set", path, "--size", str(quota or "none")]
    if quota and quota < used:
        return model.refuse(*words)
    model.sync()
    model.cell.run(*words)
    model.volumes[path].quota = quota


def set_goal(model: Oracle) -> None:
    path, goal = model.random.choice(VOLUMES), model.random.randint(1, 3)
    model.cell.run("volume", "set", path, "--goal", str(goal), "--yes")
    model.volumes[path].goal = goal


def set_storage(model: Oracle) -> None:
    """Changes a code and the media, and checks where a large file is afterwards."""
    cell, volume = model.cell, model.random.choice(VOLUMES)
    media, cold = (model.random.choice(list(DISKS)) for _ in range(2))
    code = model.random.choice(["none", "2+1", "4+2" if cold == "any" else "2+1"])
    path, data = f"{volume}/{model.name('f')}", model.random.randbytes(1_200_000)
    after = model.tree | {path: Node(0o644, data=data)}
    is_added = model.fits(after) and not model.is_full
    if is_added:
        model.sync()
        Path(cell.writer + path).write_bytes(data)
        model.tree = after
    options = ["--code", code, "--cold-after", "10s", "--media", media, "--cold-media", cold]
    cell.run("volume", "set", volume, *options, "--yes")

    def is_placed() -> bool:
        info = cell.run("info", path)
        disks = set(re.findall(rb"chunkserver-\d/(\d)", info))
        wanted = DISKS[media if code == "none" else cold]
        return (b"shards" in info) == (code != "none") and bool(disks) and disks <= wanted

    if is_added:
        eventually(f"{path} is stored as {options}", is_placed)
        model.counts["coded"] += code != "none"


def take_snapshot(model: Oracle, volume: str | None = None) -> str:
    path, name = volume or model.random.choice(VOLUMES), model.name("s")
    model.cell.run("snapshot", "create", path, name)
    model.volumes[path].snapshots[name] = model.capture(path)
    return name


def remove_snapshot(model: Oracle) -> None:
    path, name, _ = pick_snapshot(model)
    rows = model.cell.query("snapshot", "list", path)["snapshots"]
    if any(row["holds"] for row in rows if row["id"] == name):
        return model.refuse("snapshot", "remove", path, name)
    model.cell.run("snapshot", "remove", path, name)
    del model.volumes[path].snapshots[name]


def restore_snapshot(model: Oracle) -> None:
    path, name, snapshot = pick_snapshot(model)
    before, known = model.capture(path), model.cell.snapshots(path)
    words = ["snapshot", "restore", path, name]
    if snapshot.disagrees_on_volumes(before):
        # `deleted restore --to` has moved an inode into or out of the nested volume.
        model.counts["crossed"] += 1
        model.refuse(*words)
    elif model.change(grafted(model.tree, path, snapshot.tree), *words):
        saved = [name for name in model.cell.snapshots(path) if name not in known]
        require(saved or before.tree == snapshot.tree, "the restore did not save the present state")
        model.volumes[path].snapshots |= dict.fromkeys(saved[:1], before)


def clone(model: Oracle) -> None:
    if model.random.random() < 0.5:
        source = pick_entry(model)
        tree = subtree(model.tree, source)
    else:
        path, name, snapshot = pick_snapshot(model)
        part = model.random.choice(sorted(snapshot.tree))
        source, tree = f"{path}/.snapshots/{name}{part}", subtree(snapshot.tree, part)
    target = f"{pick_directory(model)}/{model.name('c')}"
    if len(model.tree) + len(tree) < 80 and not target.startswith(source + "/"):
        model.change(grafted(model.tree, target, tree), "clone", source, target)


def pry(model: Oracle) -> None:
    """Moves a directory to a tenant, who must not get what was removed from it before."""
    cell, secret = model.cell, model.name("secret")
    project, home = f"/keys/{model.name('project')}", f"/keys/{model.name('home')}"
    if "/keys" not in cell.volumes():
        cell.run("volume", "create", "/keys")
    for path in project, home:
        os.mkdir(cell.writer + path)
        os.chmod(cell.writer + path, 0o777)
    key = f"{cell.path}-{secret}.key"
    cell.run("key", "new", secret, "--path", home, "--no-root-squash", "--output", key)
    for path in f"{project}/{secret}", f"{home}/own":
        open(cell.writer + path, "x").close()
    cell.run("snapshot", "create", "/keys", "old")
    for path in f"{project}/{secret}", f"{home}/own":
        os.unlink(cell.writer + path)
    os.rename(cell.writer + project, f"{cell.writer}{home}/project")
    cell.run("sync", cell.writer)
    for words in (
        ["deleted", "list", "/"], ["deleted", "restore", "/"], ["ls", "/project/.snapshots/old"],
        ["clone", "/project/.snapshots/old", "/copy"], ["clone", "/.snapshots/old", "/all"],
    ):
        result = cell.attempt(*words, "--key", key)
        require(secret.encode() not in result.stdout, f"{words} showed {secret} to a tenant")
    model.refuse("deleted", "restore", f"/project/{secret}", "--key", key)
    found = scan(cell.reader + home)
    require(not any(secret in path for path in found), f"a tenant got {secret}")
    require("/own" in found or model.is_full, "a tenant cannot restore its own file")
    cell.run("snapshot", "remove", "/keys", "old")


def crash(model: Oracle) -> None:
    role = model.random.choice(["master", "chunkserver"])
    model.cell.crash(f"{role}-{model.random.randint(1, 3)}")


def toggle_full(model: Oracle) -> None:
    """Fills the disks with a file outside the volumes, or removes that file."""
    cell, model.is_full = model.cell, not model.is_full
    if model.is_full:
        words = ["dd", "if=/dev/urandom", f"of={cell.writer}/filler", "bs=1M", "count=512"]
        result = subprocess.run([*words, "oflag=sync"], capture_output=True, env={"LC_ALL": "C"})
        require(b"No space" in result.stderr, f"the disks did not fill: {result.stderr!r}")
        cell.attempt("sync", cell.writer)
    else:
        os.unlink(cell.writer + "/filler")

        def has_space() -> bool:
            return b"FULL" not in cell.attempt("health").stdout.replace(b"VOLUME_NEARLY_FULL", b"")

        eventually("the disks have space", has_space)
