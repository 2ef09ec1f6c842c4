"""Enumerates short histories of one file on two mounts. HistoryTests runs these cases.

A history has a prior state of the caches, a few changes, and a first kind of observation. After
its last change, both mounts and an S3 gateway must show the model's names, attributes, access and
content at once.
"""

import ctypes
import itertools
import json
import mmap
import os
import random
import re
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial

from lib.s3_client import Client, Key
from support import FIRST, FOLDER, PROGRAM, SECOND, error_of, eventually, get, martlet, outlast, put

MOUNTS = {"A": FIRST, "B": SECOND}
NAMES = "a/f", "a/g", "b/h"
GUEST = 4242
ACL = "system.posix_acl_access"
THREADS = 8
libc = ctypes.CDLL(None)


@dataclass
class File:
    content: bytes
    mode: int = 0o640
    admits_guest: bool = False
    label: bytes | None = None
    # None if the mount chooses it.
    mtime: int | None = None


@contextmanager
def as_guest():
    """Affects only this thread."""
    libc.setfsgid(GUEST)
    libc.setfsuid(GUEST)
    try:
        yield
    finally:
        libc.setfsuid(0)
        libc.setfsgid(0)


@dataclass
class World:
    """One history's directory, with its model. Each change applies to the first existing name."""

    folder: str
    descriptors: ExitStack
    # The gateway's clients for root and for the guest.
    s3: list[Client]
    names: dict[str, File] = field(default_factory=dict)
    stamp: int = 0

    def path(self, mount, name):
        return f"{MOUNTS[mount]}/{self.folder}/{name}"

    def fresh(self):
        self.stamp += 1
        return b"%04d" % self.stamp

    def hold(self, path, flags):
        descriptor = os.open(path, flags)
        self.descriptors.callback(os.close, descriptor)
        return descriptor

    def change(self, mount, kind):
        if not self.names:
            return self.create(mount, NAMES[0])
        name = min(self.names)
        return CHANGES[kind](self, mount, name)

    def create(self, mount, name, path=None):
        file = self.names[name] = File(self.fresh() * 1500)
        put(path or self.path(mount, name), file.content, mode=file.mode)

    def overwrite(self, mount, name, sync=None):
        file, new, path = self.names[name], self.fresh(), self.path(mount, name)
        file.content, file.mtime = new + file.content[len(new) :], None
        if sync:
            sync(self.hold(path, os.O_RDWR), new)
        else:
            put(path, new, 0)

    def append(self, mount, name):
        file, new = self.names[name], self.fresh()
        file.content, file.mtime = file.content + new, None
        put(self.path(mount, name), new, os.O_APPEND)

    def truncate(self, mount, name):
        file = self.names[name]
        file.content, file.mtime = file.content[: len(file.content) // 2], None
        os.truncate(self.path(mount, name), len(file.content))

    def set_time(self, mount, name, time=None):
        time = self.names[name].mtime = time or int(self.fresh()) * 10**9
        os.utime(self.path(mount, name), ns=(time, time))

    def overwrite_secretly(self, mount, name):
        time = os.stat(self.path(mount, name)).st_mtime_ns
        self.overwrite(mount, name)
        self.set_time(mount, name, time)

    def toggle_mode(self, mount, name):
        self.names[name].mode ^= 0o100
        os.chmod(self.path(mount, name), self.names[name].mode)

    def toggle_guest(self, mount, name):
        """The mode stays as it is."""
        file, path = self.names[name], self.path(mount, name)
        file.admits_guest = not file.admits_guest
        if not file.admits_guest:
            return os.removexattr(path, ACL)
        rows = (1, file.mode >> 6, -1), (2, 4, GUEST), (4, 4, -1), (16, 4, -1), (32, 0, -1)
        value = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *row) for row in rows)
        return os.setxattr(path, ACL, value)

    def set_label(self, mount, name):
        label = self.names[name].label = self.fresh()
        os.setxattr(self.path(mount, name), "user.label", label)

    def rename(self, mount, name, choices):
        new = next(each for each in choices if each != name)
        os.rename(self.path(mount, name), self.path(mount, new))
        if self.names.get(new) is not self.names[name]:
            self.names[new] = self.names.pop(name)

    def move_tree(self, mount, _):
        """The other mount's kernel keeps the names below the old path."""
        parent = f"{self.folder}-{self.fresh().decode()}"
        os.mkdir(f"{MOUNTS[mount]}/{parent}")
        os.rename(self.path(mount, ""), f"{MOUNTS[mount]}/{parent}/moved")
        self.folder = f"{parent}/moved"

    def link(self, mount, name):
        if new := next((each for each in reversed(NAMES) if each not in self.names), None):
            os.link(self.path(mount, name), self.path(mount, new))
            self.names[new] = self.names[name]

    def unlink(self, mount, name):
        os.unlink(self.path(mount, name))
        del self.names[name]

    def replace(self, mount, name):
        draft = self.path(mount, name + ".new")
        self.create(mount, name, draft)
        os.rename(draft, self.path(mount, name))


def synced(call):
    return lambda descriptor, data: (os.write(descriptor, data), call(descriptor))


def mapped(descriptor, data):
    with mmap.mmap(descriptor, len(data)) as memory:
        memory[:] = data
        memory.flush()


CHANGES = {
    "close": World.overwrite,
    "fsync": lambda *args: World.overwrite(*args, synced(os.fsync)),
    "fdatasync": lambda *args: World.overwrite(*args, synced(os.fdatasync)),
    "msync": lambda *args: World.overwrite(*args, mapped),
    "keep-mtime": World.overwrite_secretly,
    "append": World.append,
    "truncate": World.truncate,
    "utime": World.set_time,
    "chmod": World.toggle_mode,
    "acl": World.toggle_guest,
    "xattr": World.set_label,
    "rename": lambda *args: World.rename(*args, NAMES),
    "move": lambda *args: World.rename(*args, NAMES[::-1]),
    "move-tree": World.move_tree,
    "link": World.link,
    "unlink": World.unlink,
    "replace": World.replace,
}


# Each observation returns what a mount shows and what the model expects.


def attributes(world, path, file):
    found, links = os.stat(path), sum(each is file for each in world.names.values())
    return (
        (found.st_size, oct(found.st_mode & 0o777), found.st_nlink, found.st_mtime_ns),
        (len(file.content), oct(file.mode), links, file.mtime or found.st_mtime_ns),
    )


def content(_, path, file):
    found = get(path)
    return tuple((len(each), each[:4], each[-4:], hash(each)) for each in (found, file.content))


def label(_, path, file):
    if error_of(os.getxattr, path, "user.label") == "ENODATA":
        return None, file.label
    return os.getxattr(path, "user.label"), file.label


def access(_, path, file):
    if os.geteuid() != 0:
        return None, None
    with as_guest():
        error = error_of(lambda: os.close(os.open(path, os.O_RDONLY)))
    return error, None if file.admits_guest else "EACCES"


# The kernel keeps an ACL only if a permission check was the last use of its file.
OBSERVATIONS = attributes, content, label, access


def observe_objects(world):
    for name in NAMES:
        file = world.names.get(name)
        own, guest = (client("GET", f"/{world.folder}/{name}") for client in world.s3)
        found = own.status, guest.status, file and own.body == file.content
        expected = (200, 200 if file.admits_guest else 403, True) if file else (404, 404, None)
        if found != expected:
            return f"{name} through S3: {found}, not {expected}"
    return None


def observe(world, mount, names, first=0):
    """Returns the first difference from the model. The mount None is the gateway."""
    if not mount:
        return observe_objects(world)
    for name in names:
        path = world.path(mount, name)
        if name not in world.names:
            if not error_of(os.stat, path):
                return f"{mount} still finds {name}"
            continue
        for look in OBSERVATIONS[first:] + OBSERVATIONS[:first]:
            found, expected = look(world, path, world.names[name])
            if found != expected:
                return f"{look.__name__} of {name} on {mount}: {found}, not {expected}"
    return None


# The prior states. Mount A has created the directories and the file.


def delegated(world):
    """Each mount has a delegation that is old enough for its kernel to cache names."""
    homes = ("A", "a"), ("B", "b")
    for mount, directory in homes:
        for _ in range(4):
            os.mknod(scratch := world.path(mount, f"{directory}/scratch"))
            os.unlink(scratch)
    outlast("the youth of the delegations", 0.25)
    for mount, directory in homes:
        assert not observe(world, mount, [name for name in NAMES if name[0] == directory])


def leased(world):
    """Both mounts have the directories, the pages and the ACL. The gateway has the blocks."""
    for mount in None, *"BAB" * 2:
        assert not observe(world, mount, NAMES)


def opened(world):
    leased(world)
    for mount in MOUNTS:
        os.pread(world.hold(world.path(mount, NAMES[0]), os.O_RDONLY), 1, 0)


def linked(world):
    world.link("B", NAMES[0])
    delegated(world)


def inbox(world):
    """An open file keeps one of the directories from being delegated."""
    os.mknod(world.path("A", "b/pin"))
    for mount in "BA":
        world.hold(world.path(mount, "b/pin"), os.O_RDONLY)
    delegated(world)


STATES = {each.__name__: each for each in (delegated, leased, opened, linked, inbox)}


def play(s3, number, history):
    state, first, steps = history
    with ExitStack() as descriptors:
        world = World(f"v/{number}", descriptors, s3)
        for directory in "", "a", "b":
            os.mkdir(world.path("A", directory))
        world.create("A", NAMES[0])
        world.toggle_guest("A", NAMES[0])
        try:
            STATES[state](world)
            for mount, kind in steps:
                world.change(mount, kind)
            # The mount that has made the last change could recall the other's caches.
            order = sorted(MOUNTS, key=steps[-1][0].__eq__)
            names = sorted(NAMES, key=lambda name: name[0] != order[0].lower())
            # So could the gateway, which therefore looks first in only some histories.
            order.insert(0 if number % 5 == 4 else len(order), None)
            fault = next(filter(None, (observe(world, m, names, first) for m in order)), None)
        except (OSError, AssertionError) as error:
            fault = repr(error)
    remover = "AB"[number % 2]
    for name in NAMES:
        error_of(os.unlink, world.path(remover, name))
    return fault and f"{state}, {' '.join(map(':'.join, steps))}: {fault}"


def of_length(length):
    steps = itertools.product(itertools.product(MOUNTS, CHANGES), repeat=length)
    return list(itertools.product(STATES, range(len(OBSERVATIONS)), steps))


def used_bytes():
    return json.loads(martlet("volume", "list", "/v", "--json"))["volumes"][0]["bytes"]


@contextmanager
def gateway():
    """Serves the root, so the volume is a bucket. Yields the clients of `World.s3`."""

    def key(user):
        name = f"user-{user}"
        options = "--s3", f"{user}:{user}", "--no-root-squash", "-o", FOLDER / name
        martlet("key", "new", name, "--path", "/", *options)
        printed = json.loads(martlet("s3", "credentials", name, "--json"))
        return Key(printed["access_key"], printed["secret_key"])

    command = PROGRAM, "s3", "serve", "--root", "/", "--listen", "127.0.0.1:0"
    with (log := FOLDER / "gateway.log").open("w") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        port = eventually("the gateway listens", lambda: re.search(r"\.1:(\d+)", log.read_text()))
        yield [Client(int(port[1]), key(user)) for user in (0, GUEST)]
    finally:
        process.terminate()
        process.wait()


def check(histories):
    if os.geteuid() == 0:
        os.setgroups([])
    os.umask(0o022)
    martlet("volume", "create", "/v")
    with gateway() as s3, ThreadPoolExecutor(THREADS) as pool:
        faults = list(filter(None, pool.map(partial(play, s3), itertools.count(), histories)))
        assert not faults, "\n".join([f"{len(faults)} of {len(histories)} fail:", *faults])
        # A mount that has just looked a file up holds it for two renewals of its session.
        eventually("the removed files return their space", lambda: used_bytes() == 0, limit=40)


def sample(length, count):
    return random.Random(length).sample(of_length(length), count)


def few():
    """Adds the histories in which the kernel's caches outlive a change of the file's name."""
    moves = [
        ("leased", OBSERVATIONS.index(access), (("A", "acl"), ("A", "move"))),
        ("leased", 0, (("A", "fdatasync"),)),
        ("leased", 0, (("A", "move-tree"), ("B", "rename"), ("B", "unlink"))),
        *(("inbox", 0, (("A", first), ("B", "replace"))) for first in ("move", "link")),
        *(("linked", 0, ((mount, "unlink"),)) for mount in MOUNTS),
    ]
    check(moves * 4 + sample(1, 24) + sample(2, 24) + sample(3, 24))


def many():
    check(of_length(1) + sample(2, 2000) + sample(3, 1000))
