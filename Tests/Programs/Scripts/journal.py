"""The journal of a mount, across kills and pauses. JournalTests runs these cases."""

import os

from support import FIRST, SECOND, Call, outlast, stopped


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


def bursts():
    """While the masters pause, each burst ends within the journal's length, or goes beyond it."""

    def write(name, dir_fd):
        file = os.open(name, os.O_CREAT | os.O_WRONLY, dir_fd=dir_fd)
        os.write(file, name.encode())
        os.close(file)

    def link(name, dir_fd):
        os.symlink("target", name, dir_fd=dir_fd)

    def rename(name, dir_fd):
        os.mknod("new", dir_fd=dir_fd)
        os.rename("new", name, src_dir_fd=dir_fd, dst_dir_fd=dir_fd)

    for make in os.mknod, os.mkdir, link, rename, write:
        for count in 3_000, 6_000:
            burst(f"{make.__name__}-{count}", make, [str(number) for number in range(count)])


def burst(name, make, names):
    os.mkdir(f"{FIRST}/{name}")
    directory, made = os.open(f"{FIRST}/{name}", os.O_RDONLY), []
    make(names[0], dir_fd=directory)
    with stopped("master-"):
        call = Call(lambda: [made.append(make(each, dir_fd=directory)) for each in names[1:]])
        outlast("a burst that fills the journal", 1.5)
        print(name, "made", len(made), "during the pause", flush=True)
    call.result()
    Call(os.fsync, directory).result()
    os.close(directory)
    assert set(os.listdir(f"{SECOND}/{name}")) == set(names), name
