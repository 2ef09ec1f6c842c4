"""What remains of a killed mount's changes. JournalTests runs these cases."""

import os

from support import FIRST, SECOND


def write_until_killed():
    """Makes numbered files until the mount is gone, and prints the number of each that it synced,
    with the directory; and with a minus, how many records it synced in a log."""
    d = FIRST + "/w"
    os.mkdir(d)
    os.mkdir(d + "/deep")

    def sync(path):
        f = os.open(path, os.O_RDONLY)
        os.fsync(f)
        os.close(f)

    log = os.open(d + "/deep/log", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
    i = 0
    while True:
        os.write(log, b"%9d\n" % i)
        os.fdatasync(log)
        print(-i - 1, flush=True)
        with open(f"{d}/deep/new", "w") as f:
            f.write(str(i) * 3000)
        os.rename(f"{d}/deep/new", f"{d}/{i}")
        if i % 300 == 250:
            sync(f"{d}/{i}")
            sync(d)
            print(i, flush=True)
        i += 1


def verify(output):
    d, said = SECOND + "/w", [int(line) for line in output.split()]
    synced = [number for number in said if number >= 0]
    log = [int(line) for line in open(d + "/deep/log")]
    assert log == list(range(len(log))) and len(log) >= -min(said), (len(log), min(said))
    there = sorted(int(name) for name in os.listdir(d) if name != "deep")
    assert there == list(range(len(there))), there
    assert synced and synced[-1] < len(there), (synced, len(there))
    for i in there:
        content = open(f"{d}/{i}").read()
        assert (str(i) * 3000).startswith(content), i
        assert i not in synced or len(content) == len(str(i)) * 3000, i
