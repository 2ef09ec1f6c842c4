"""Lookups in busy directories. LookupTests runs these cases."""

import os

from support import FIRST, SECOND, error_of, pass_ticks, put


def prepare():
    """Returns one directory on both mounts. It and its parent are too large to be leased whole by a
    few lookups, and an open file in each prevents their delegation."""
    a, b = FIRST, SECOND
    for name in "/top", "/inner":
        a += name
        b += name
        os.mkdir(a)
        for number in range(1000):
            os.mknod(f"{a}/{number}")
        os.open(b + "/0", os.O_WRONLY)
    return a, b


def touch(path, content=b"", flags=0):
    put(path, content, os.O_CREAT | flags)


def coherence():
    a, b = prepare()
    directory = os.open(b, os.O_PATH)
    for name in "klmnopqr":
        touch(b + "/2")
        touch(a + "/" + name)
        pass_ticks()
        expected = os.stat(a).st_mtime_ns
        touch(b + "/2")
        assert os.stat(b if name < "o" else directory).st_mtime_ns == expected, name
    # The calls on this descriptor cause no lookup.
    link = f"/proc/self/fd/{os.open(b + '/3', os.O_PATH)}"
    for size in range(1, 9):
        touch(f"{b}/new{96 + size:c}")
        assert error_of(os.open, b + "/3/x", os.O_RDONLY) == "ENOTDIR"
        touch(a + "/3", b"%d" % size * size)
        file = os.open(link, os.O_RDONLY)
        assert os.read(file, 1) == b"%d" % size, size
        os.close(file)
    os.rename(a, a + "-moved")
    pass_ticks()
    assert error_of(os.open, b + "/2", os.O_RDONLY) == "ENOENT"
