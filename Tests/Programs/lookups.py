"""Name leases (K27) and lookups that open (K28). LookupTests runs these cases."""

import json
import math
import os
import re
import time
import urllib.request
from functools import partial

from support import CELL, FIRST, SECOND, error_of, get, pass_ticks, put, ticks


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


def queries():
    """The number of queries about names and files that the masters have answered."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    masters = json.loads(get(CELL / "cell.json"))["masters"]
    text = "".join(
        opener.open(f"http://{each['address']}/metrics").read().decode() for each in masters
    )
    names = "lookup|lease|resolve|attributes|open|openForWriting"
    pattern = f'martlet_request_seconds_count.*"(?:{names})".* ([0-9]+)'
    return sum(map(int, re.findall(pattern, text)))


def expect_cost(bound, actions, before, repeated=0):
    """Bounds the sum of the actions' queries. Only the protocol's timers may add to the bound."""
    start, total, late = time.monotonic(), 0, 0
    for action in actions:
        before()
        earlier, begun = queries(), ticks()
        action()
        late += ticks() - begun > 1.5
        total += queries() - earlier
    # The leases of a path's three directories are renewed at most once a second.
    allowance = repeated * late + 3 * math.ceil(time.monotonic() - start)
    assert total <= bound + allowance, (total, bound, allowance)


def counts():
    a, b = prepare()
    count = 64

    def change_directories():
        touch(a + "/1", b"x", os.O_APPEND)
        touch(a + "/../1", b"x")
        pass_ticks()

    opens = [lambda: os.close(os.open(b + "/1", os.O_RDWR))] * count
    # An open that is delayed for two ticks repeats two queries.
    expect_cost(count, opens, change_directories, repeated=2)
    creates = [partial(touch, f"{b}/part-{number}", flags=os.O_EXCL) for number in range(count)]
    # Only the first files of a series, and those that renew its lease, cost queries.
    expect_cost(12, creates, change_directories)
    touch(f"{a}/part-{count}")
    assert error_of(os.open, f"{b}/part-{count}/x", os.O_CREAT | os.O_EXCL) == "ENOTDIR"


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
