"""Restarts and crashes of the mounts of a cell. RestartTests runs these cases."""

import ctypes
import fcntl
import itertools
import json
import mmap
import os
import re
import shutil
import signal
import struct
import subprocess
import sys
import time
from pathlib import Path

from mounts import Command, Mount
from support import (
    CELL,
    FOLDER,
    PROGRAM,
    Call,
    error_of,
    eventually,
    is_dead,
    is_invalidating,
    martlet,
    outlast,
    stop,
    stopped,
)


def is_free(path, lock, *arguments):
    """Whether another process can take a lock."""
    script = f"import fcntl; fcntl.{lock}(open('{path}', 'r+'), 6, *{arguments})"
    return subprocess.run([sys.executable, "-c", script], stderr=subprocess.DEVNULL).returncode == 0


def write(path, content, flags=0):
    """Returns the descriptor of a new, durable file."""
    file = os.open(path, os.O_RDWR | os.O_CREAT | flags)
    os.write(file, content)
    os.fsync(file)
    return file


def survive(mount, other, name, replace):
    """Everything that a program can hold keeps working after `replace`."""
    home, seen = mount / name, other / name
    (home / "list").mkdir(parents=True)
    for number in range(1500):
        (home / f"list/{number:0200}").touch()
    data, removed = write(home / "data", b"a" * 8192), write(home / "removed", b"removed")
    os.unlink(home / "removed")
    nameless = os.open(home, os.O_RDWR | os.O_TMPFILE)
    os.write(nameless, b"nameless")
    os.fsync(nameless)
    os.close(write(home / "bound", b"bound"))
    bound = FOLDER / f"{name}-bound"
    bound.touch()
    subprocess.run(["mount", "--bind", home / "bound", bound], check=True)
    os.unlink(home / "bound")
    mapping = mmap.mmap(data, 8192)
    mapping[4096:4100] = b"dirt"
    whole, ranges = write(home / "whole", b""), write(home / "ranges", b"")
    listing = os.scandir(home / "list")
    names = [next(listing).name for _ in range(10)]
    blocker = write(other / f"{name}-wanted", b"")
    fcntl.flock(blocker, fcntl.LOCK_EX)
    waiter = Call(fcntl.flock, os.open(mount / f"{name}-wanted", os.O_RDWR), fcntl.LOCK_EX)
    waiter.wait_until_blocked()
    os.chdir(home)
    martlet("sync", mount.path)
    # These locks are still in the journal.
    fcntl.flock(whole, fcntl.LOCK_EX)
    fcntl.lockf(ranges, fcntl.LOCK_EX, 10, 0)
    fcntl.lockf(ranges, fcntl.LOCK_UN, 2, 4)

    replace()

    assert os.pread(removed, 99, 0) == b"removed" and os.pread(nameless, 99, 0) == b"nameless"
    assert bound.read_bytes() == b"bound"
    assert Path("data").stat().st_size == 8192
    assert len(set(names + [entry.name for entry in listing])) == 1500
    os.pwrite(data, b"new", 0)
    mapping[4100:4104] = b"more"
    mapping.flush()
    os.fsync(data)
    content = (seen / "data").read_bytes()
    assert content[:4] == b"newa" and content[4096:4104] == b"dirtmore"
    assert not is_free(seen / "whole", "flock")
    assert [is_free(seen / "ranges", "lockf", 1, byte) for byte in (3, 4, 6)] == [
        False,
        True,
        False,
    ]
    assert waiter.is_alive()
    os.close(blocker)
    waiter.result()
    assert not is_free(other / f"{name}-wanted", "flock")
    os.close(ranges)
    fcntl.flock(whole, fcntl.LOCK_UN)
    assert is_free(seen / "whole", "flock") and is_free(seen / "ranges", "lockf")
    os.chdir("/")
    subprocess.run(["umount", bound], check=True)


def restart():
    """A new program takes over, with unsynced writes and new options."""
    newer = FOLDER / "newer"
    shutil.copy(PROGRAM, newer)
    with Mount("restarted", "cache=8MiB") as mount, Mount("other") as other:

        def replace():
            (mount / "unsynced").write_text("unsynced")
            mount.restart("-o", "cache=16MiB", program=newer)

        survive(mount, other, "restart", replace)
        assert (other / "unsynced").read_text() == "unsynced"
        assert os.readlink(f"/proc/{mount.server}/exe") == str(newer)
        assert Path(f"/proc/{mount.server}/comm").read_text() == "martlet\n"
        arguments = Path(f"/proc/{mount.server}/cmdline").read_text()
        assert "cache=16MiB" in arguments and "cache=8MiB" not in arguments
        assert (mount.restarts("request"), mount.restarts("crash")) == (1, 0)
        assert "was restarted" in martlet("events")
        martlet("sync", mount.path)
        for call in [Call(mount.restart) for _ in range(3)]:
            call.result()
        assert mount.restarts("request") == 4


def refusals():
    """A restart that cannot succeed leaves the old process serving."""
    martlet("mkdir", "/refusals")
    key = FOLDER / "refusals.key"
    martlet("key", "new", "refusals", "--path", "/refusals", "--output", key)
    with Mount("refusing") as mount:
        file = write(mount / "refusals/file", b"old")
        assert "not a Martlet mount" in martlet("mount", "--restart", FOLDER, status=8)
        assert "cannot change the option 'ro'" in mount.restart("-o", "ro", status=2)
        shutil.copy(key, mount / "refusals/key")
        assert "is on the mount" in mount.restart("--key", mount / "refusals/key", status=2)
        assert "missing.key" in mount.restart("-o", "key=missing.key", status=1)
        assert "is not the mount's key" in mount.restart("--key", key, status=1)
        late = Command("mount", "--restart", mount.path, "--deadline", "5")
        # The overwrite would wait for the closed copy of the key (K19).
        martlet("sync", mount.path)
        with stopped("chunkserver"):
            os.pwrite(file, b"new", 0)
            assert "before the deadline" in late.run(status=1)
        os.fsync(file)
        assert martlet("cat", "/refusals/file") == "new" and mount.restarts("request") == 0
        os.close(file)
        martlet("umount", mount.path)


def keeper():
    """The same things survive a crash, also with a new program and without the key file."""
    newer = FOLDER / "newer-kept"
    shutil.copy(PROGRAM, newer)
    key = FOLDER / "kept.key"
    martlet("key", "new", "kept", "--path", "/", "--no-root-squash", "-o", key)
    with Mount("kept", f"keeper,key={key}") as mount, Mount("other") as other:
        mount.restart(program=newer)
        key.unlink()
        survive(mount, other, "keeper", mount.kill)
        assert os.readlink(f"/proc/{mount.server}/exe") == str(newer)
        assert (mount.restarts("request"), mount.restarts("crash")) == (1, 1)
        assert "crashed and was replaced" in martlet("events")
        martlet("sync", mount.path)


def inheritance():
    """A successor needs no file, no library path on its mount, and no master of the first list."""
    home = FOLDER / "home"
    (home / "martlet").mkdir(parents=True)
    first = json.loads((CELL / "cell.json").read_text())["masters"][0]["address"]
    key = shutil.copy(CELL / "cell.key", home)
    (home / "martlet/work.conf").write_text(f"cell = {first}\nkey = {key}\n")
    del os.environ["MARTLET_CELL"]
    os.environ.update(XDG_CONFIG_HOME=str(home), LD_LIBRARY_PATH=str(FOLDER / "heir/lib"))
    with Mount("heir", "keeper", source="work") as mount:
        del os.environ["LD_LIBRARY_PATH"]
        os.environ["MARTLET_CELL"] = str(CELL)
        shutil.rmtree(home)
        file = write(mount / "heir", b"text")
        # A mount learns the masters when it renews its session.
        outlast("the time between two renewals", 7)
        martlet("master", "replace", "1")
        mount.restart()
        mount.kill()
        assert os.pread(file, 9, 0) == b"text"
        os.close(file)


def open_uncached(mount, name):
    """Returns a descriptor whose first page is cached, and whose page at 40 MiB is not."""
    file = write(mount / name, b"first")
    os.pwrite(file, b"last", 40 << 20)
    os.fsync(file)
    os.close(file)
    mount.restart()
    file = os.open(mount / name, os.O_RDONLY)
    os.pread(file, 5, 0)
    return file


def wait_for_blocked_invalidation(mount):
    """Without a leader, the mount drops the kernel's pages. That waits for a page being read."""
    eventually("an invalidation blocks", lambda: is_invalidating(mount.server))


def calls():
    """A crash repeats a read, fails a change, and reports a lost write once."""
    with Mount("calls", "keeper") as mount:
        read = open_uncached(mount, "read")
        log, changed = write(mount / "log", b"synced", os.O_APPEND), write(mount / "changed", b"")
        root = os.open(mount.path, os.O_RDONLY)
        with stopped("chunkserver"):
            os.write(log, b" lost")
            reader = Call(os.pread, read, 4, 40 << 20).wait_until_blocked()
            syncer = Call(os.fsync, log).wait_until_blocked()
            with stopped("master"):
                changer = Call(os.fchmod, changed, 0o600).wait_until_blocked()
                wait_for_blocked_invalidation(mount)
                mount.kill(waits=False)
                eventually("the keeper notices", lambda: "successor" in mount.log.read_text())
        assert reader.result() == b"last"
        assert error_of(syncer.result) == "EIO" and error_of(os.fsync, log) is None
        assert error_of(changer.result) == "EIO"
        assert os.pread(log, 99, 0) in (b"synced", b"synced lost")
        assert error_of(os.fsync, root) == "EIO" and error_of(os.fsync, root) is None
        with stopped("chunkserver"):
            os.write(log, b" lost again")
            mount.kill(waits=False)
        assert error_of(os.fsync, log) == "EIO"
        for file in read, log, changed, root:
            os.close(file)
        assert martlet("umount", mount.path, status=1).count("/log") == 1


def shortened():
    """A read during a takeover ends at the synced size: not before it, and without zeros."""
    synced = b"s" * 100_000
    with Mount("shortened", "keeper") as mount:
        file = write(mount / "shortened", synced)
        with stopped("chunkserver"):
            # Both writes cover a part of one page, so the kernel will read that page alone.
            os.write(file, b"l" * 200_000)
            reader = Call(os.pread, file, 1 << 20, 0).wait_until_blocked()
            mount.kill(waits=False)
        content = reader.result()
        assert content.rstrip(b"l") == synced, (len(content), content.count(0))
        assert error_of(os.fsync, file) == "EIO"
        os.close(file)


def bystanders():
    """A loss costs no other program its mapped writes, and fails none of its later calls."""
    with Mount("bystanders", "keeper") as mount:
        for name in "own", "other":
            (mount / name).mkdir()
        lost, mapped = write(mount / "own/lost", b""), write(mount / "other/mapped", b"old")
        for name in "removed", "later":
            os.close(write(mount / "other" / name, b"old"))
        with stopped("chunkserver"):
            os.write(lost, b"lost")
            mount.kill(waits=False)
        with mmap.mmap(mapped, 3) as memory:
            memory[:] = b"new"
            memory.flush()
        assert os.pread(mapped, 3, 0) == b"new"
        outlast("the refusal of removals", 5)
        os.unlink(mount / "other/removed")
        other = os.open(mount / "other", os.O_RDONLY)
        os.fsync(other)
        # A crash that loses nothing does not start the refusal again.
        mount.kill()
        os.unlink(mount / "other/later")
        os.fsync(other)
        assert error_of(os.fsync, lost) == "EIO"
        for file in lost, mapped, other:
            os.close(file)
        assert "mapped" not in martlet("umount", mount.path, status=1)


def restart_after_loss():
    """A restart does not end the refusal of removals."""
    with Mount("paused", "keeper") as mount:
        os.close(write(mount / "original", b"old"))
        copy = write(mount / "copy", b"")
        again = Command("mount", "--restart", mount.path)
        with stopped("chunkserver"):
            os.write(copy, b"old")
            start = time.monotonic()
            mount.kill(waits=False)
        mount.wait_for_server(2)
        again.run()
        error = error_of(os.unlink, mount / "original")
        assert error == "EIO" or time.monotonic() > start + 5
        error_of(os.close, copy)


def full_cell():
    """On a full cell, `rename` and `umount` repeat an error that only `close` has returned."""

    def lose(path):
        # A write would return the error itself (K52).
        file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC)
        os.ftruncate(file, 1 << 19)
        with mmap.mmap(file, 0) as pages:
            pages.write(os.urandom(1 << 19))
        return error_of(os.close, file) == "ENOSPC"

    with Mount("full") as mount:
        paths = (mount / f"draft-{number}" for number in itertools.count())
        first, second = itertools.islice(filter(lose, paths), 2)
        assert error_of(os.rename, first, mount / "fill-0") == "ENOSPC"
        mount.restart()
        assert error_of(os.rename, second, mount / "fill-0") == "ENOSPC"
        with open(second) as file:
            assert error_of(os.fsync, file) == "ENOSPC"
        assert (mount / "fill-0").stat().st_size == 4 << 20
        assert "were lost" in martlet("umount", mount.path, status=1)


def both_killed():
    """If the keeper dies too, the guard ends the calls that the dead process has left."""
    with Mount("both", "keeper") as mount:
        read = open_uncached(mount, "both")
        again = Command("mount", CELL, mount.path)
        with stopped("chunkserver"):
            reader = Call(os.pread, read, 4, 40 << 20).wait_until_blocked()
            with stopped("master"):
                wait_for_blocked_invalidation(mount)
                server = mount.server
                os.kill(server, signal.SIGSTOP)
                mount.process.kill()
                os.kill(server, signal.SIGKILL)
                eventually("the process dies", lambda: is_dead(server))
        assert error_of(reader.result) in ("ENOTCONN", "ECONNABORTED", "EIO")
        again.run()
        martlet("umount", mount.path)


def crash_loop():
    """The keeper gives up at its limit, and the mount can be mounted again."""
    with Mount("looping", "keeper=2") as mount:
        os.close(write(mount / "looping", b"synced"))
        file = os.open(mount / "looping", os.O_RDONLY)
        mount.kill()
        assert os.pread(file, 99, 0) == b"synced"
        mount.kill(waits=False)
        assert mount.process.wait(60) == 1 and "2 times within a minute" in mount.log.read_text()
        assert error_of(os.stat, mount / "looping") == "ENOTCONN"
        with Mount("looping", "keeper") as again:
            server = again.server
            again.process.send_signal(signal.SIGTERM)
            assert again.process.wait(60) == 0 and not Path(f"/proc/{server}").exists()


def dead_mount():
    """`umount` reports the loss of a mount that nothing has taken over, and only then."""
    for options, has_loss in ("keeper=2", True), ("", True), ("", False):
        with Mount("dead", options) as mount:
            if mount.has_keeper:
                mount.kill()
            file = write(mount / f"dead-{options}-{has_loss}", b"")
            martlet("sync", mount.path)
            with stopped("chunkserver"):
                if has_loss:
                    os.write(file, b"lost")
                mount.kill(waits=False)
                mount.process.wait(60)
            error_of(os.close, file)
            assert ("lost" in martlet("umount", mount.path, status=int(has_loss))) == has_loss


def exclusive():
    """A mount whose lock has passed to another one ends, and `umount` reports its lost write."""
    martlet("mkdir", "/single")
    source, key = f"{CELL}:/single", FOLDER / "reader.key"
    martlet("key", "new", "only-reads", "--path", "/", "--read-only", "-o", key)
    (FOLDER / "rival").mkdir()
    rival = "mount", source, FOLDER / "rival", "-o"
    assert "for writers" in martlet(*rival, f"exclusive,key={key}", status=2)
    assert "mounted read-only" in martlet(*rival, f"rw,key={key}")
    martlet("umount", FOLDER / "rival")
    with Mount("single", "exclusive", source) as mount:
        mount.restart()
        (session,) = re.findall(r"client (\d+) has", martlet(*rival, "exclusive", status=1))
        evict, replace = Command("client", "evict", session), Command(*rival, "exclusive")
        file = write(mount / "file", b"synced")
        with stopped("chunkserver"):
            os.write(file, b"lost")
            stop(mount.process.pid)
        evict.run()
        replace.run()
        try:
            mount.process.send_signal(signal.SIGCONT)
            mount.process.wait(120)
            assert error_of(os.close, file) == "ENOTCONN"
            assert "lost" in martlet("umount", mount.path, status=1)
            assert (FOLDER / "rival/file").read_bytes().startswith(b"synced")
        finally:
            martlet("umount", FOLDER / "rival")


def idmap():
    """With the option, a bind mount can shift the owners. An older kernel refuses it."""
    libc = ctypes.CDLL(None, use_errno=True)
    child = subprocess.Popen(["unshare", "-U", "cat"], stdin=subprocess.PIPE)
    namespace = f"/proc/{child.pid}/ns/user"
    eventually("unshare", lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/user"))
    for kind in "ug":
        Path(f"/proc/{child.pid}/{kind}id_map").write_text("0 100000 65536")
    attributes = struct.pack("4Q", 0x100000, 0, 0, os.open(namespace, os.O_RDONLY))
    child.communicate()
    if tuple(map(int, os.uname().release.split(".")[:2])) < (6, 12):
        (FOLDER / "mapped").mkdir()
        assert "6.12" in martlet("mount", CELL, FOLDER / "mapped", "-o", "idmap", status=1)
        return
    with Mount("mapped", "idmap") as mount:
        (mount / "idmap").mkdir()
        (mount / "idmap").chmod(0o777)
        shifted = FOLDER / "shifted"
        shifted.mkdir()
        tree = libc.open_tree(-100, bytes(mount / "idmap"), 1 | os.O_CLOEXEC)
        assert libc.mount_setattr(tree, b"", 0x1000, attributes, 32) == 0, ctypes.get_errno()
        assert libc.move_mount(tree, b"", -100, bytes(shifted), 4) == 0, ctypes.get_errno()
        os.close(tree)
        mount.restart()
        script = "echo a > file && mkdir d && ln -s file l && chmod u+s file && echo b >> file"
        subprocess.run(["sh", "-c", script], cwd=shifted, user=101000, group=101001, check=True)
        for name in "file", "d", "l":
            inside, outside = (mount / f"idmap/{name}").lstat(), (shifted / name).lstat()
            assert (inside.st_uid, inside.st_gid, outside.st_uid) == (1000, 1001, 101000)
        assert not (mount / "idmap/file").stat().st_mode & 0o4000
        # A new ACL clears set-gid unless the caller is in the file's group.
        for group, expected in (101001, 0o2000), (101002, 0):
            (mount / "idmap/d").chmod(0o2755)
            command = ["setfacl", "-m", "u:100007:rwx", shifted / "d"]
            subprocess.run(command, user=101000, group=group, extra_groups=[], check=True)
            assert (mount / "idmap/d").stat().st_mode & 0o2000 == expected
        os.setxattr(mount / "idmap/file", "trusted.a", b"value")
        assert os.getxattr(mount / "idmap/file", "trusted.a") == b"value"
        assert os.listxattr(mount / "idmap/file") == ["trusted.a"]
        subprocess.run(["umount", shifted], check=True)
