"""Locks through two mounts (K8). LockTests runs these cases."""

import fcntl
import os
import signal
import struct
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from support import FIRST, SECOND, Call, error_of, eventually, waits_for_mount


class Rang(Exception):
    pass


def ring(*_):
    raise Rang()


WHOLE_FILE = struct.pack("hhqqi0q", fcntl.F_WRLCK, 0, 0, 0, 0)


def lock(kind, file, waits):
    if kind == "flock":
        fcntl.flock(file, fcntl.LOCK_EX | (0 if waits else fcntl.LOCK_NB))
    elif kind == "fcntl":
        fcntl.lockf(file, fcntl.LOCK_EX | (0 if waits else fcntl.LOCK_NB))
    else:
        fcntl.fcntl(file, fcntl.F_OFD_SETLKW if waits else fcntl.F_OFD_SETLK, WHOLE_FILE)


def tries(kind, file):
    error = error_of(lock, kind, file, False)
    assert error in (None, "EAGAIN", "EACCES"), error
    return error is None


def hold(kind, path):
    with open(path, "r+b") as file:
        lock(kind, file, True)
        print("held", flush=True)
        signal.pause()


def interrupt(thread):
    eventually("the lock waits", lambda: waits_for_mount(thread.native_id))
    signal.pthread_kill(thread.ident, signal.SIGALRM)


def holders():
    signal.signal(signal.SIGALRM, ring)
    for kind in ["flock", "fcntl", "ofd"]:
        name = "/lock-" + kind
        open(FIRST + name, "w").close()
        command = [sys.executable, sys.argv[0], "locks.hold", kind, FIRST + name]
        holder = subprocess.Popen(command, stdout=subprocess.PIPE)
        assert holder.stdout.readline() == b"held\n"
        with open(SECOND + name, "r+b") as file:
            assert not tries(kind, file), kind + " has two holders"
            # A signal that is handled ends the wait.
            with suppress(Rang):
                Call(interrupt, threading.current_thread())
                lock(kind, file, True)
                raise AssertionError(kind + " has two holders after a wait")
            # Those of other kinds are not in the way.
            assert tries("fcntl" if kind == "flock" else "flock", file)
            holder.kill()
            lock(kind, file, True)
            with open(FIRST + name, "r+b") as other:
                assert not tries(kind, other)
        with open(FIRST + name, "r+b") as other:
            lock(kind, other, True)
        holder.wait()


def reopened():
    """The kernel can give a new open file the owner number of one whose RELEASE is pending."""
    path = FIRST + "/reopened"
    with open(path, "w") as file:
        file.write("0" * 8)

    def count(kind):
        for _ in range(100):
            with open(path, "r+b", buffering=0) as file:
                lock(kind, file, True)
                value = int(file.read())
                file.seek(0)
                file.write(b"%08d" % (value + 1))

    for kind in ["flock", "ofd"]:
        with ThreadPoolExecutor() as pool:
            list(pool.map(count, [kind] * 4))
    with open(path) as file:
        total = int(file.read())
    assert total == 800, total


def closed():
    """The kernel sends RELEASE after close has returned."""
    path = FIRST + "/closed"
    open(SECOND + "/closed", "w").close()

    def looks_free(file):
        (kind,) = struct.unpack_from("h", fcntl.fcntl(file, fcntl.F_OFD_GETLK, WHOLE_FILE))
        return kind == fcntl.F_UNLCK

    for is_free in [looks_free, lambda file: tries("ofd", file)]:
        refusals = 0
        for _ in range(20):
            with open(path, "r+b") as other:
                with open(path, "r+b") as file:
                    lock("ofd", file, True)
                    assert not is_free(other)
                refusals += not is_free(other)
        # On a loaded host, a RELEASE can take longer than the mount waits for it.
        assert refusals <= 2, refusals

    with open(path, "r+b") as file, open(path, "r+b") as other:
        lock("ofd", file, True)
        os.close(os.dup(file.fileno()))
        assert not tries("ofd", other) and not looks_free(other)
