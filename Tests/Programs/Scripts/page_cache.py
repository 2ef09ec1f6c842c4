"""The kernel's cached pages. PageCacheTests runs these cases.

The kernel may reclaim a clean page at any time, so `pin` reads a file into pipes, which hold
references to its pages. Reclaim skips such pages, but a mount can still drop them.
"""

# No closure here outlives its iteration.
# ruff: noqa: B023

import ctypes
import fcntl
import mmap
import os
import random
import signal
import subprocess

from support import (
    CELL,
    FIRST,
    PROGRAM,
    SECOND,
    Call,
    eventually,
    get,
    martlet,
    outlast,
    pid,
    put,
)

a, b = FIRST, SECOND
libc, noise = ctypes.CDLL(None), random.Random(1).randbytes
pipes = {}


def cached(path, locks=False):
    """Opens a file, and tests whether its pages are resident."""
    with open(path, "rb") as file:
        if locks:
            fcntl.flock(file, fcntl.LOCK_SH)
        with mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE) as view:
            pages = ctypes.create_string_buffer(-(-len(view) // mmap.PAGESIZE))
            start = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(view)))
            assert libc.mincore(start, ctypes.c_size_t(len(view)), pages) == 0
            return all(page & 1 for page in pages.raw)


def pin(path):
    held = pipes.setdefault(path, [])
    while held:
        os.close(held.pop())
    with open(path, "rb") as file:
        count = 1
        while count:
            out, pipe = os.pipe()
            held.append(out)
            fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, 1 << 18)
            count = os.splice(file.fileno(), pipe, 1 << 18)
            os.close(pipe)


def warm(path):
    """Pins a file until the leader has heard of the last writer's asynchronous close."""
    eventually(f"{path} stays cached", lambda: pin(path) or cached(path))


def prepare():
    martlet("volume", "create", "/v")
    os.mkdir(a + "/d")
    os.mkdir(a + "/v/d")


def unchanged():
    prepare()
    files = {
        f"{folder}/{size}": noise(size) for folder in ("", "/d", "/v/d") for size in (8192, 2 << 20)
    }

    def create(path, content):
        if os.path.exists(path):
            os.unlink(path)
        put(path, content)
        return cached(path)

    for name in files:
        # Written pages can be reclaimed before they are pinned.
        eventually(f"{name} is cached", lambda: create(a + name, files[name]))
        pin(a + name)
    martlet("snapshot", "create", "/v", "s")
    martlet("key", "new", "k", "--path", "/v", "-o", CELL / "k.key")
    c = b + "-key"
    os.mkdir(c)
    martlet("mount", CELL, c, "--key", CELL / "k.key", "-o", "ro")
    paths = {b + name: files[name] for name in files}
    for top in c, c + "/.snapshots/s", b + "/v/.snapshots/s":
        paths |= {top + name[2:]: files[name] for name in files if name[1] == "v"}
    for path in paths:
        assert not cached(path) and get(path) == paths[path], path
        warm(path)
    # These changes recall the leases of the directories.
    for folder in "", "/d", "/v/d":
        put(a + folder + "/other", b"x")
        os.listdir(b + folder)
    martlet("snapshot", "create", "/v", "t")
    outlast("the mounts' last confirmation by the leader", 1)
    paths |= {a + name: files[name] for name in files}
    for path in paths:
        assert cached(path, locks=len(paths[path]) > 8192), path
        assert get(path) == paths[path], path
    martlet("umount", c)


def rewritten():
    prepare()

    def overwrite(path, new):
        put(path, new, flags=0)

    def mapped(path, new):
        with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as view:
            view[:] = new

    def direct(path, new):
        view = mmap.mmap(-1, len(new))
        view[:] = new
        f = os.open(path, os.O_WRONLY | os.O_DIRECT)
        os.write(f, view)
        os.close(f)

    def copy(path, new):
        put(path + ".source", new)
        with open(path + ".source", "rb") as source, open(path, "r+b") as file:
            while os.copy_file_range(source.fileno(), file.fileno(), len(new)):
                pass

    def punch(path, new):
        subprocess.run(["fallocate", "-p", "-l", str(len(new)), path], check=True)

    def truncate(path, new):
        os.truncate(path, 0)
        os.truncate(path, len(new))

    def restore(path, new):
        overwrite(path, new)
        if "/v/" in path:
            os.unlink(path)
            martlet("sync", a)
            command = [PROGRAM, "deleted", "restore", path]
            eventually(
                f"{path} is restored", lambda: subprocess.run(command) and os.path.exists(path)
            )

    for name, size in ("/f", 8192), ("/d/f", 5 << 18), ("/v/d/f", 3 << 16):
        put(a + name, noise(size))
        os.utime(a + name, (1, 1))
        for change in overwrite, mapped, punch, direct, truncate, copy, put, restore:
            new = bytes(size) if change in (punch, truncate) else noise(size)
            warm(b + name)
            change(a + name, new)
            os.utime(a + name, (1, 1))
            readers = [Call(get, b + name) for _ in range(4)]
            assert all(reader.result() == new for reader in readers), (name, change)
            assert get(a + name) == get(b + name) == new, (name, change)
        with open(a + name, "r+b") as file, mmap.mmap(file.fileno(), 0) as view:
            view[:4] = b"sync"
            view.flush()
            assert get(b + name)[:4] == b"sync", name
    f = os.open(a + "/d/f", os.O_WRONLY | os.O_DSYNC)
    for word in b"one", b"two", b"six":
        os.pwrite(f, word, 0)
        assert get(b + "/d/f")[:3] == word


def killed_writer():
    prepare()
    sizes = {"/small": 8192, "/large": 2 << 20, "/other": 8192}
    for name in sizes:
        put(a + name, noise(sizes[name]))
        warm(b + name)
    # A sole writer would get the files' delegations, which last until its session has ended.
    held = os.open(b + "/large", os.O_RDONLY)
    os.open(b + "/small", os.O_RDONLY)
    for f in [os.open(a + name, os.O_WRONLY) for name in ("/small", "/large")]:
        os.write(f, b"new!")
        os.fdatasync(f)
    os.kill(pid("mount"), signal.SIGKILL)
    # The limit is below the lifetime of the dead mount's session.
    eventually(
        "the overwrites are seen",
        lambda: os.pread(held, 4, 0) == get(b + "/small")[:4] == b"new!",
        limit=20,
    )
    assert cached(b + "/other")
