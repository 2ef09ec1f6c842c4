"""Signals and file handles. MountingTests runs these cases."""

# No closure here outlives its iteration.
# ruff: noqa: B023

import ctypes
import errno
import os
import re
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress

from support import (
    FIRST,
    FOLDER,
    Call,
    eventually,
    get,
    put,
    thread_states,
)


def under_timer():
    """Makes one process for each call, once the file "go" exists. A timer interrupts them.
    They call the C library, because Python repeats interrupted calls."""
    c, d = ctypes.CDLL(None, use_errno=True), os.fsencode(FIRST)
    f, g = (os.open(d + name, os.O_RDWR) for name in (b"/f", b"/g"))
    os.mkdir(d + b"/a")
    os.pwrite(f, b"x" * 9, 1 << 27)
    calls = (
        ("fsync", f),
        ("mkdir", d + b"/m", 448),
        ("rename", d + b"/a", d + b"/b"),
        ("ftruncate", g, 5),
        ("access", d + b"/g", 0),
        ("unlink", d + b"/h"),
    )
    (FOLDER / "ready").touch()
    eventually("the masters are stopped", (FOLDER / "go").exists)
    children = []
    for name, *arguments in calls:
        if child := os.fork():
            children.append(child)
            continue
        signal.signal(signal.SIGALRM, lambda *_: None)
        signal.siginterrupt(signal.SIGALRM, False)
        signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
        if getattr(c, name)(*arguments) < 0:
            print(name, os.strerror(ctypes.get_errno()), flush=True)
        os._exit(0)
    for child in children:
        eventually(
            "the signal finds the call",
            lambda: is_interrupted(child) or ") Z" in thread_states(child),
        )
    (FOLDER / "interrupted").touch()
    for _ in children:
        os.wait()


def is_interrupted(process):
    """Whether a process sleeps in a call although SIGALRM is pending."""
    status = get(f"/proc/{process}/status").decode()
    pending = int(re.search(r"ShdPnd:\s(\w+)", status)[1], 16)
    return pending >> (signal.SIGALRM - 1) & 1 and "State:\tD" in status


def many_readers():
    """Creates the file "waiting" once 140 threads have begun their calls."""
    calls = [Call(os.stat, FIRST + "/f") for _ in range(140)]

    def has_begun(call):
        # Some calls wait for the mount, and others for a lock of the kernel.
        with suppress(FileNotFoundError, ProcessLookupError):
            return not re.search(b"^0$|futex", get(f"/proc/{call.native_id}/wchan"))
        return True

    eventually("all threads wait", lambda: all(map(has_begun, calls)))
    assert all(call.is_alive() for call in calls)
    (FOLDER / "waiting").touch()
    signal.pause()


def handles(how, mount, file, place):
    """Keeps a handle of a file in another, or opens the file by it."""
    c = ctypes.CDLL(None, use_errno=True)
    h = ctypes.create_string_buffer(136)
    h[0] = 128
    i = ctypes.c_int()
    if how == "keep":
        assert not c.name_to_handle_at(-100, os.fsencode(file), h, ctypes.byref(i), 0)
        open(place, "wb").write(h.raw)
    else:
        h.raw = open(place, "rb").read()
        f = c.open_by_handle_at(os.open(mount, os.O_RDONLY), h, os.O_RDONLY)
        if f < 0:
            sys.exit(os.strerror(ctypes.get_errno()))
        print(os.stat(f).st_size if how == "open" else os.readlink(f"/proc/self/fd/{f}"))


def open_request_count(mount):
    """A descriptor of the file in which the kernel counts the mount's unanswered requests."""
    device = os.stat(mount).st_dev
    connection = os.major(device) << 20 | os.minor(device)
    with tempfile.TemporaryDirectory() as control:
        subprocess.run(["mount", "-t", "fusectl", "fusectl", control], check=True)
        try:
            return os.open(f"{control}/{connection}/waiting", os.O_RDONLY)
        finally:
            subprocess.run(["umount", "--lazy", control], check=True)


def removed_handles(mount):
    """The handle of a removed file is stale at once."""
    c, root = ctypes.CDLL(None, use_errno=True), os.open(mount, os.O_RDONLY)
    requests = open_request_count(mount)
    os.mkdir(f"{mount}/removed")
    for number in range(20):
        path, handle = f"{mount}/removed/{number}", ctypes.create_string_buffer(b"\x80", 136)
        put(path)
        # close(2) returns before the release, until which the kernel has the file open.
        eventually("the file is released", lambda: int(get(f"/proc/self/fd/{requests}")) == 0)
        assert not c.name_to_handle_at(-100, path.encode(), handle, (ctypes.c_int * 1)(), 0)
        os.unlink(path)
        assert c.open_by_handle_at(root, handle, os.O_RDONLY) < 0, f"{path} was opened"
        assert ctypes.get_errno() == errno.ESTALE
