"""Mounts of a running cell, and the ways in which the tests replace their processes."""

import ctypes
import errno
import os
import re
import signal
import subprocess
import threading
import time
import urllib.request
from contextlib import contextmanager, suppress
from pathlib import Path

PROGRAM = os.environ["MARTLET"]
CELL = Path(os.environ["MARTLET_CELL"])
FOLDER = CELL.parent
PATIENCE = int(os.environ.get("PATIENCE", 120))
MNT_FORCE, MNT_DETACH = 1, 2


def martlet(*words, status=0, program=PROGRAM, **options):
    """Returns standard output and standard error."""
    result = subprocess.run(
        [program, *map(str, words)], capture_output=True, text=True, timeout=300, **options
    )
    assert result.returncode == status, (words, result.returncode, result.stderr)
    return result.stdout + result.stderr


class Command:
    """A command that is forked now and run later. A fork closes the inherited descriptors of the
    mount, which would wait while the mount does."""

    def __init__(self, *words):
        self.process = subprocess.Popen(
            ["sh", "-c", 'read _ && exec "$@"', "-", PROGRAM, *words],
            stdin=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, status=0):
        errors = self.process.communicate("\n", 300)[1]
        assert self.process.returncode == status, errors
        return errors


def eventually(what, holds, limit=PATIENCE):
    end = time.monotonic() + limit
    while not (result := holds()):
        assert time.monotonic() < end, f"timed out until {what}"
        time.sleep(0.01)
    return result


def error_of(call, *arguments):
    """The name of the call's errno, or None."""
    try:
        call(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]
    return None


class Call(threading.Thread):
    """A call that may block."""

    def __init__(self, call, *arguments):
        super().__init__(daemon=True)
        self.call, self.value, self.error = lambda: call(*arguments), None, None
        self.start()

    def run(self):
        try:
            self.value = self.call()
        except BaseException as error:
            self.error = error

    def wait_until_blocked(self):
        """Returns once the thread waits for the reply to a FUSE request, or for a page."""

        def is_blocked():
            assert self.is_alive(), f"the call has returned: {self.value or self.error}"
            place = Path(f"/proc/self/task/{self.native_id}/wchan").read_text()
            return re.search("request_wait|fuse|folio_wait|page_bit", place)

        eventually("the call blocks", is_blocked)
        return self

    def result(self):
        self.join(180)
        assert not self.is_alive(), "a call hangs"
        if self.error:
            raise self.error
        return self.value


class Mount:
    def __init__(self, name, options="", source=CELL):
        self.path, self.log = FOLDER / name, FOLDER / f"{name}.log"
        with suppress(FileExistsError):
            self.path.mkdir()
        self.log.write_text("")
        words = [PROGRAM, "mount", source, self.path, "-f", "--log", self.log]
        self.process = subprocess.Popen(words + ["-o", f"metrics=127.0.0.1:0,{options}"])
        self.has_keeper = "keeper" in options
        self.wait_for_server(1)

    def __truediv__(self, name):
        return self.path / name

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        if kind:
            print(self.log.read_text()[-4000:])
        # A new process would wait in the `close` of inherited descriptors, so none is started.
        for flags in MNT_FORCE, MNT_DETACH:
            ctypes.CDLL(None).umount2(bytes(self.path), flags)
        for pid in [self.process.pid, *self.children()] if self.process.poll() is None else []:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.process.wait(60)

    def children(self):
        tasks = Path(f"/proc/{self.process.pid}/task").glob("*/children")
        return [int(pid) for task in tasks for pid in task.read_text().split()]

    def servers_so_far(self):
        return len(re.findall(r"\b(mounted|taken over) path=", self.log.read_text()))

    def wait_for_server(self, count):
        def serves():
            assert self.process.poll() is None, "the mount has ended"
            return self.servers_so_far() >= count

        eventually("the mount serves", serves)

    @property
    def server(self):
        """The process that serves the requests."""
        return max(self.children(), key=start_time) if self.has_keeper else self.process.pid

    def restart(self, *words, **options):
        return martlet("mount", "--restart", self.path, *words, **options)

    def kill(self, waits=True):
        count = self.servers_so_far()
        os.kill(self.server, signal.SIGKILL)
        if waits:
            self.wait_for_server(count + 1)

    def restarts(self, cause):
        address = re.findall(r"metrics address=(\S+)", self.log.read_text())[-1]
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        text = opener.open(f"http://{address}/metrics", timeout=60).read().decode()
        return int(re.search(rf'martlet_mount_restarts_total{{cause="{cause}"}} (\d+)', text)[1])


def start_time(pid):
    with suppress(OSError):
        return int(Path(f"/proc/{pid}/stat").read_text().rsplit(")")[-1].split()[19])
    return 0


@contextmanager
def stopped(prefix):
    """Stops the cell's servers whose names have a prefix."""
    pids = [int(file.read_text()) for file in (CELL / "pids").glob(prefix + "*")]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
