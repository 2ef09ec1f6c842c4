"""What the test programs share: the cell, its two mounts, and the ways to wait."""

import errno
import os
import re
import signal
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path

PROGRAM = os.environ["MARTLET"]
CELL = Path(os.environ["MARTLET_CELL"])
FOLDER = CELL.parent
# The processes of these mounts have the pid files "mount" and "mount-2".
FIRST, SECOND = f"{FOLDER}/mnt", f"{FOLDER}/second"
PATIENCE = int(os.environ.get("PATIENCE", 120))
CLOCK_MONOTONIC_COARSE = 6


def martlet(*words, status=0, program=PROGRAM, **options):
    """Returns standard output and standard error."""
    result = subprocess.run(
        [program, *map(str, words)], capture_output=True, text=True, timeout=300, **options
    )
    output = result.stdout + result.stderr
    assert result.returncode == status, (words, result.returncode, output)
    return output


def put(path, content=b"text", flags=os.O_CREAT | os.O_TRUNC, mode=0o644):
    """Makes no call besides open, write and close."""
    file = os.open(path, os.O_WRONLY | flags, mode)
    assert os.write(file, content) == len(content)
    os.close(file)


def get(path):
    with open(path, "rb") as file:
        return file.read()


def error_of(call, *arguments, **options):
    """The name of the call's errno, or None."""
    try:
        call(*arguments, **options)
    except OSError as error:
        return errno.errorcode[error.errno]
    return None


def pid(member):
    return int((CELL / "pids" / member).read_text().split()[0])


def stop(*pids):
    """The other threads of a process run until one of them has taken the signal."""
    for each in pids:
        os.kill(each, signal.SIGSTOP)
    eventually(
        "the processes stop",
        lambda: not any(re.search(r"\) [RS] ", thread_states(each)) for each in pids),
    )


@contextmanager
def stopped(prefix):
    """Stops the cell's servers whose names have a prefix."""
    pids = [pid(file.name) for file in (CELL / "pids").glob(prefix + "*")]
    try:
        stop(*pids)
        yield
    finally:
        for each in pids:
            os.kill(each, signal.SIGCONT)


def eventually(what, holds, limit=PATIENCE):
    end = time.monotonic() + limit
    while not (result := holds()):
        assert time.monotonic() < end, f"timed out until {what}"
        time.sleep(0.01)
    return result


def ticks():
    """The kernel's count of clock ticks, in which it measures the lifetime of cached attributes."""
    return time.clock_gettime(CLOCK_MONOTONIC_COARSE) / time.clock_getres(CLOCK_MONOTONIC_COARSE)


def pass_ticks():
    """Returns when what the kernel caches for two ticks has expired."""
    start = ticks()
    eventually("the kernel's clock advances", lambda: ticks() > start + 3.5)


def outlast(what, seconds):
    """Lets a term of the product expire, if nothing shows its end. A longer wait does no harm."""
    end = time.monotonic() + seconds
    eventually(f"{what} ends", lambda: time.monotonic() > end)


def waits_for_mount(thread):
    """Whether a thread waits for the reply to a FUSE request, or for a page."""
    with suppress(FileNotFoundError, ProcessLookupError):
        place = Path(f"/proc/{thread}/wchan").read_text()
        return bool(re.search("request_wait|fuse|folio_wait|page_bit", place))
    return False


def of_threads(process, name):
    """The content of a file in /proc for each thread. Any of them may end meanwhile."""
    texts = []
    with suppress(FileNotFoundError, ProcessLookupError):
        for thread in Path(f"/proc/{process}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                texts.append((thread / name).read_text())
    return "".join(texts)


def thread_states(process):
    """The lines of /proc that give the name and the state of each thread."""
    return of_threads(process, "stat")


def is_dead(process):
    """An orphan is a zombie until init reaps it, which can happen at once."""
    try:
        return ") Z" in Path(f"/proc/{process}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True


def is_invalidating(mount):
    """Whether the process of a mount waits to drop a page that is being read."""
    return "(invalidate) D" in thread_states(mount)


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

    def settle(self):
        """Returns once the call has ended, or waits for a mount."""
        eventually(
            "the call blocks", lambda: waits_for_mount(self.native_id) or not self.is_alive()
        )
        return self

    def wait_until_blocked(self):
        assert self.settle().is_alive(), f"the call has returned: {self.value or self.error}"
        return self

    def result(self):
        self.join(180)
        assert not self.is_alive(), "a call hangs"
        if self.error:
            raise self.error
        return self.value
