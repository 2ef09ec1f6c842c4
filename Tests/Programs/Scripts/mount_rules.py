"""Removed files, times, `.snapshots` and a killed mount. MountRuleTests runs these cases."""

# No closure here outlives its iteration.
# ruff: noqa: B023

import ctypes
import errno
import fcntl
import mmap
import os
import shutil
import signal
import struct
import subprocess
import time
from functools import partial

from support import (
    CELL,
    FIRST,
    SECOND,
    Call,
    eventually,
    get,
    is_invalidating,
    martlet,
    outlast,
    pass_ticks,
    pid,
    put,
    stopped,
    thread_states,
    waits_for_mount,
)

a, b = FIRST + "/v", SECOND + "/v"


def shared_files():
    martlet("volume", "create", "/v")
    martlet("volume", "set", "/v", "--size", "100MiB")
    put(a + "/old", b"x" * (1 << 20))
    os.link(a + "/old", a + "/link")
    # A session that has ended holds nothing for its own lookups.
    os.unlink(b + "/link")
    os.rename(b + "/old", b + "/new")
    martlet("umount", SECOND)
    martlet("mount", CELL, SECOND)
    os.unlink(a + "/new")
    eventually("the space returns", lambda: os.statvfs(b).f_bfree == os.statvfs(b).f_blocks)

    # The invalidation discards the lookup's reply, and sendfile asks for no size.
    put(a + "/log")
    f = os.open(b + "/log", os.O_RDONLY)
    assert os.read(f, 9) == b"text"
    with open(a + "/log", "ab") as log:
        log.write(b"more")
    os.close(os.open(b + "/log", os.O_PATH))
    out, pipe = os.pipe()
    eventually(
        "sendfile sees the append", lambda: os.read(out, os.sendfile(pipe, f, 0, 99)) == b"textmore"
    )
    os.close(f)

    for shift in 20, 86400, -86400:
        when = int(time.time()) + shift

        def times(name):
            return [os.stat(m + name).st_mtime for m in (a, b)]

        f = os.open(a + "/f", os.O_WRONLY | os.O_CREAT)
        os.utime(b + "/f", (when, when))
        os.write(f, b"later")
        os.close(f)
        assert all(abs(t - when) > 1 for t in times("/f")), shift
        for setter in a, b:
            f = os.open(a + "/f", os.O_WRONLY)
            os.write(f, b"earlier")
            os.utime(setter + "/f", (when, when))
            os.close(f)
            assert times("/f") == [when, when], (shift, setter)
        own = f"/{shift}"
        os.mkdir(a + own)
        put(a + own + "/f")
        os.utime(a + own + "/f", (when, when))
        os.utime(a + own, (when, when))
        os.mkdir(b + own + "/d")
        assert times(own + "/f") == [when, when], shift
        eventually(
            "the directory has a new time", lambda: all(abs(t - when) > 1 for t in times(own))
        )

    os.mkdir(a + "/in")
    os.chmod(a + "/in", 0o777)
    martlet("key", "new", "k", "--path", "/v/in", "-o", CELL / "k.key")
    martlet("umount", SECOND)
    martlet("mount", CELL, SECOND, "--key", CELL / "k.key")
    for remover in SECOND, a + "/in":
        put(SECOND + "/f")
        os.link(a + "/in/f", a + "/backup")
        f = os.open(SECOND + "/f", os.O_RDWR)
        os.unlink(remover + "/f")
        os.pwrite(f, b"!", 4)
        os.fsync(f)
        assert get(a + "/backup") == b"text!"
        os.unlink(a + "/backup")
        os.pwrite(f, b"?", 5)
        os.fsync(f)
        assert os.pread(f, 9, 0) == b"text!?"
        os.close(f)


def resized_file():
    martlet("volume", "create", "/v")
    log = open(a + "/f", "ab", 0)

    def append(data=b"y"):
        log.write(data)
        os.fsync(log.fileno())
        os.stat(a + "/f")

    size = (4 << 20) + 1
    append(b"x" * size)
    f, (out, pipe) = os.open(b + "/f", os.O_RDONLY), os.pipe()
    assert os.pread(f, 1, size - 1) == b"x"
    # A read from stopped servers locks the first page, so the last one stays cached.
    append()
    with stopped("chunkserver"):
        pass_ticks()
        os.posix_fadvise(f, 0, 1, os.POSIX_FADV_WILLNEED)
        asker = Call(os.fstat, f)
        eventually(
            "the mount knows the new size",
            lambda: is_invalidating(pid("mount-2")) or not asker.is_alive(),
        )
        sender = Call(os.sendfile, pipe, f, size, 1).settle()
    asker.result()
    if not sender.result():
        eventually("sendfile sees the byte", lambda: os.sendfile(pipe, f, size, 1))
    assert os.read(out, 1) == b"y"

    g = os.open(b + "/f", os.O_RDONLY)
    append()
    pass_ticks()
    assert os.pread(g, 9, size) == b"yy"
    for kind in mmap.MAP_SHARED, mmap.MAP_PRIVATE:
        assert mmap.mmap(g, 0, kind, mmap.PROT_READ)[-3:] == b"xyy"
    if [int(n) for n in os.uname().release.split(".")[:2]] >= [6, 6]:

        def requests():
            return int(get(f"/proc/{pid('mount-2')}/io").split()[5])

        before = requests()
        assert all(os.pread(g, 1, 0) == b"x" for _ in range(500))
        assert requests() >= before + 500


def contended_name():
    martlet("volume", "create", "/v")

    def replace(content):
        put(a + "/t", content)
        os.rename(a + "/t", a + "/f")

    def look_up_and_lose():
        reference = os.open(b + "/f", os.O_PATH)
        outlast("the leader's memory of a lookup", 2.1)
        replace(b"next")
        try:
            return get(f"/proc/self/fd/{reference}")
        except OSError as error:
            return error.errno

    put(a + "/f")
    eventually("a lookup is stale", lambda: look_up_and_lose() == errno.ESTALE)
    assert look_up_and_lose() == b"next"


def snapshot_directory():
    martlet("volume", "create", "/v")

    def entries(path):
        f, page, found = os.open(path, os.O_RDONLY), ctypes.create_string_buffer(4096), {}
        while (size := ctypes.CDLL(None).getdents64(f, page, 4096)) > 0:
            at = 0
            while at < size:
                inode, _, length = struct.unpack_from("QQH", page, at)
                found[page.raw[at + 19 :].split(b"\0")[0].decode()] = inode
                at += length
        return found

    for top in "/open", "/secret":
        os.makedirs(a + top + "/d")
        put(a + top + "/d/f")
    os.chmod(a + "/secret", 0o700)
    os.mkdir(a + "/team")
    put(a + "/team/f")
    rights = [(1, 7, -1), (2, 5, 1234), (4, 0, -1), (16, 5, -1), (32, 0, -1)]
    acl = struct.pack("I", 2) + b"".join(struct.pack("HHi", *r) for r in rights)
    os.setxattr(a + "/team", "system.posix_acl_access", acl)
    names = [f"{i:060}" for i in range(20)]
    for name in names:
        martlet("snapshot", "create", "/v", name)
    assert list(entries(b + "/.snapshots"))[2:] == names
    assert entries(b + "/open/d")[".."] == os.stat(b + "/open").st_ino
    old = ".snapshots/" + names[0] + "/f"
    for user, status in (1234, 0), (1235, 1):
        cat = subprocess.run(["cat", old], cwd=b + "/team", user=user, group=user)
        assert cat.returncode == status, user

    closed_snapshots(a, b, names[0])

    for top in "/open", "/secret":
        shutil.rmtree(a + top)
        os.makedirs(a + top + "/d")
    assert get(b + "/open/d/" + old) == b"text"
    assert not os.path.exists(b + "/secret/d/" + old)

    holder, other = open(b + "/team/" + old), open(b + "/team/" + old)
    fcntl.flock(holder, fcntl.LOCK_EX)
    try:
        fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
        raise AssertionError()
    except BlockingIOError:
        holder.close()
        fcntl.flock(other, fcntl.LOCK_EX)

    top = os.open(b + "/team/.snapshots/" + names[2], os.O_RDONLY)
    martlet("snapshot", "remove", "/v", names[2])

    def is_stale():
        try:
            assert os.listdir(top) == ["f"]
        except OSError as error:
            return error.errno == 116  # ESTALE

    eventually("the snapshot is stale", is_stale)
    os.close(top)

    for change in ("remove", names[1]), ("create", "new"), ("remove", "new"):
        before = os.stat(b + "/.snapshots").st_mtime_ns
        martlet("snapshot", change[0], "/v", change[1])
        eventually("the time changes", lambda: os.stat(b + "/.snapshots").st_mtime_ns != before)

    # The remedy for file handles and for access(2): a mount of one snapshot.
    export, libc = SECOND + "-export", ctypes.CDLL(None)
    os.mkdir(export)
    martlet("mount", f"{CELL}:/v/.snapshots/{names[0]}", export, "-o", "ro")
    handle = ctypes.create_string_buffer(struct.pack("I", 128), 136)
    path, mount = (f"{a}/.snapshots/{names[0]}/open/d").encode(), ctypes.c_int()
    assert libc.name_to_handle_at(-100, path, handle, ctypes.byref(mount), 0) == 0
    assert os.listdir(libc.open_by_handle_at(os.open(export, 0), handle, 0)) == ["f"]
    assert not os.access(export + "/team/f", os.W_OK)

    martlet("volume", "set", "/v", "--snapshot-dir", ".history")
    eventually("the old name is gone", lambda: not os.path.exists(b + "/.snapshots"))
    os.mkdir(b + "/.snapshots")
    put(b + "/.snapshots/f")


def closed_snapshots(a, b, name):
    """What is closed in the live tree, or was closed before, is closed in a snapshot (V38)."""
    old = f".snapshots/{name}"

    def can(*words, top=b):
        done = subprocess.run(words, cwd=top, user=1235, group=1235, capture_output=True)
        assert not done.returncode or b"Permission denied" in done.stderr, done
        return not done.returncode

    assert can("cat", f"{old}/open/d/f")
    os.chmod(a + "/open/d/f", 0o600)
    for top in a, b:
        assert not can("cat", f"{old}/open/d/f", top=top)
    assert os.stat(f"{b}/{old}/open/d/f").st_mode & 0o777 == 0o644
    assert can("ls", f"{old}/open/d")
    os.chmod(a + "/open", 0o700)
    assert not can("ls", f"{old}/open/d")

    def is_hidden():
        """A lookup by root must not leave the name in the kernel for others."""
        os.stat(f"{b}/{old}/open/d")
        pass_ticks()
        return not can("stat", f"{old}/open/d")

    eventually("the names are closed", is_hidden)
    os.chmod(a + "/open", 0o755)
    os.rename(a + "/secret/d", a + "/revealed")
    assert can("cat", "revealed/f") and not can("cat", f"revealed/{old}/f")


def is_blocked(process):
    assert process.poll() is None, "the process has ended"
    return waits_for_mount(process.pid)


def killed_mount():
    martlet("volume", "create", "/v")
    put(a + "/f", b"x" * (9 << 20))
    martlet("sync", FIRST)
    for is_guarded in True, False:
        mount = pid("mount-2")
        f = os.open(b + "/f", os.O_RDONLY)
        os.pread(f, 1, 0)
        os.lseek(f, 8 << 20, 0)
        with stopped("chunkserver"):
            reader = subprocess.Popen(["head", "-c1"], stdin=f)
            os.close(f)
            eventually("the read blocks", partial(is_blocked, reader))
            eventually(
                "an invalidation blocks", lambda: os.utime(a + "/f") or is_invalidating(mount)
            )
            if not is_guarded:
                guard = subprocess.check_output(["pgrep", "-P", str(mount)])
                os.kill(int(guard), signal.SIGKILL)
            os.kill(mount, signal.SIGKILL)
        eventually(
            "no thread runs",
            lambda: all(state not in thread_states(mount) for state in (") R", ") S")),
        )
        eventually(
            "the process ends",
            lambda: (
                ") D" not in thread_states(mount) if is_guarded else ") Z" in thread_states(mount)
            ),
        )
        if is_guarded:
            assert reader.wait(40) == 1 and not os.path.exists(b)
        martlet("mount", CELL, SECOND)
        assert reader.wait(40) == 1 and os.path.exists(b + "/f")
