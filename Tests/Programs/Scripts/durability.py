"""What a mount with default options stores or refuses. DurabilityTests runs these cases."""

import ctypes
import json
import os
import signal
import sqlite3
import subprocess
from contextlib import closing, suppress

from support import CELL, FIRST, PROGRAM, SECOND, error_of, eventually, get, martlet, pid, put


def syncfs():
    directory = os.open(FIRST, os.O_RDONLY)
    assert ctypes.CDLL(None).syncfs(directory) == 0
    os.close(directory)


def unmount():
    assert ctypes.CDLL(None).umount(FIRST.encode()) == 0


def client():
    """The record of the only mount, once it has reported its mode."""
    listed = json.loads(martlet("client", "list", "--json"))
    return next((each for each in listed if each.get("mode")), None)


def syncs():
    """sync(2) would also wait for the stopped mounts of other tests, so syncfs stands for it."""
    os.makedirs(FIRST, exist_ok=True)
    cases = [(syncfs, []), (unmount, []), (lambda: None, ["-o", "nowriteback"])]
    for case, (finish, options) in enumerate(cases):
        martlet("mount", CELL, FIRST, *options)
        process, session = pid("mount"), eventually("the mount reports its mode", client)
        assert not options or session["mode"] == "nowriteback", session
        assert f"writes={session['mode']}" in (CELL / "mount/log").read_text()
        os.mkdir(f"{FIRST}/{case}")
        for number in range(20):
            put(f"{FIRST}/{case}/new", b"%d" % number * 1000)
            os.rename(f"{FIRST}/{case}/new", f"{FIRST}/{case}/{number}")
        os.chmod(f"{FIRST}/{case}/0", 0o600)
        put(f"{FIRST}/{case}/last", b"last")
        finish()
        with suppress(ProcessLookupError):
            os.kill(process, signal.SIGKILL)
        subprocess.run(["umount", "--internal-only", "--lazy", FIRST], capture_output=True)
        # A mount that ends in time closes its session itself.
        subprocess.run([PROGRAM, "client", "evict", str(session["id"])], capture_output=True)
        eventually("the session ends", lambda: client() is None)
        martlet("mount", CELL, FIRST)
        assert get(f"{FIRST}/{case}/last") == b"last"
        for number in range(20):
            assert get(f"{FIRST}/{case}/{number}") == b"%d" % number * 1000
        assert os.stat(f"{FIRST}/{case}/0").st_mode & 0o777 == 0o600
        martlet("umount", FIRST)


def refusals():
    def count(mount):
        with closing(sqlite3.connect(mount + "/data.db")) as database:
            return database.execute("select count(*) from rows").fetchone()[0]

    with closing(sqlite3.connect(FIRST + "/data.db", isolation_level=None)) as first:
        first.executescript("pragma journal_mode=wal; create table rows(a)")
        first.execute("insert into rows values (1)")
        assert count(FIRST) == 1
        try:
            count(SECOND)
            raise AssertionError("the second mount has opened the database")
        except sqlite3.OperationalError:
            assert "WAL mode" in (CELL / "mount-2/log").read_text()
    assert count(SECOND) == 1

    file = FIRST + "/data.db"
    for name in ("system.nfs4_acl", "system.posix_acl_other"):
        assert error_of(os.setxattr, file, name, b"value") == "ENOTSUP"
    assert os.listxattr(file) == []


def full():
    os.mkdir(FIRST + "/own")
    refused = 0
    for number in range(400):
        content = os.urandom(1 << 20)
        file = os.open(f"{FIRST}/own/{number}", os.O_WRONLY | os.O_CREAT)
        error = error_of(os.write, file, content)
        late = error_of(os.close, file)
        assert error in (None, "ENOSPC") and (error or not late), (number, error, late)
        refused += error is not None
        if refused == 3:
            return
        assert error or error_of(fsync, f"{FIRST}/own/{number}") is None, number
    raise AssertionError("the cell is not full")


def fsync(path):
    file = os.open(path, os.O_RDONLY)
    try:
        os.fsync(file)
    finally:
        os.close(file)
