"""Programs that cluster tests use as clients while they cause faults."""

# No closure here outlives its iteration.
# ruff: noqa: B023

import errno
import itertools
import os
import signal
import socket
import sys

from support import eventually, get, put


def overwrite_until_error(path, progress):
    """Writes the number of each synced turn to a file, and exits with the errno."""
    file = os.open(path, os.O_RDWR | os.O_CREAT)
    try:
        for turn in itertools.count():
            os.pwrite(file, bytes([65 + turn % 26]) * (1 << 20), 0)
            os.fsync(file)
            put(progress, b"%d" % turn)
    except OSError as error:
        sys.exit(error.errno)


def make_large_changes(path, count):
    """Exits with the errno of the first change that fails."""
    try:
        for _ in range(int(count)):
            os.setxattr(path, "user.a", bytes(16 << 10))
    except OSError as error:
        sys.exit(error.errno)


def print_lost_blocks(original, copy):
    """Prints the offsets of the blocks that fail with EIO. All others must be right."""
    size, content = 64 << 10, get(original)
    for offset in range(0, len(content), size):
        file = os.open(copy, os.O_RDONLY)
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
        try:
            assert os.pread(file, size, offset) == content[offset : offset + size], offset
        except OSError as error:
            assert error.errno == errno.EIO
            print(offset)
        os.close(file)


def follow_orders(path, folder):
    """Runs the statements in the links 0, 1, ... of a folder on the descriptor `f`."""
    f = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    for number in itertools.count():
        order = f"{folder}/{number}"
        eventually("an order arrives", lambda: os.path.lexists(order), limit=3600)
        try:
            exec(os.readlink(order), globals() | {"f": f})
            result = "ok"
        except OSError as error:
            result = error.strerror
        os.symlink(result, order + ".result")


def occupy_port(port, mark):
    with socket.create_server(("127.0.0.1", int(port))):
        put(mark)
        signal.pause()


def mark_unfinished_clone(source, clone):
    """This is the state after a kill between a clone's rename and its last change."""
    value = b"%d %d" % (os.stat(source).st_ino, os.stat(clone).st_ino)
    os.setxattr(clone, "trusted.martlet.clone", value)
    os.utime(clone)
