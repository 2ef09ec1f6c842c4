"""Mounts of a running cell, and the ways in which the tests replace their processes."""

import ctypes
import os
import re
import signal
import subprocess
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path

from support import CELL, FOLDER, PROGRAM, eventually, martlet, of_threads

MNT_FORCE, MNT_DETACH = 1, 2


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
        return [int(pid) for pid in of_threads(self.process.pid, "children").split()]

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
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        # `mount --restart` can return before the new process has logged its port.
        def metrics():
            address = re.findall(r"metrics address=(\S+)", self.log.read_text())[-1]
            with suppress(urllib.error.URLError):
                return opener.open(f"http://{address}/metrics", timeout=60).read().decode()
            return None

        text = eventually("the mount serves its metrics", metrics)
        return int(re.search(rf'martlet_mount_restarts_total{{cause="{cause}"}} (\d+)', text)[1])


def start_time(pid):
    with suppress(OSError):
        return int(Path(f"/proc/{pid}/stat").read_text().rsplit(")")[-1].split()[19])
    return 0
