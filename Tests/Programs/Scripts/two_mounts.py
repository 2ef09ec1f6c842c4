"""What programs on two mounts see of each other's files. TwoMountsTests runs these cases."""

# No closure here outlives its iteration.
# ruff: noqa: B023

import fcntl
import json
import mmap
import os
import random
import subprocess
import sys
import threading

from support import (
    FIRST,
    SECOND,
    Call,
    error_of,
    eventually,
    is_invalidating,
    martlet,
    outlast,
    pass_ticks,
    pid,
    put,
    stopped,
)

a, b = FIRST, SECOND


def soon(what, holds):
    """An open file shows other clients' writes within a second, so no lease may have to expire."""
    eventually(what, holds, limit=5)


def inodes():
    status = os.statvfs(a)
    return status.f_files - status.f_ffree


def stored_bytes():
    return json.loads(martlet("status", "--json"))["logical"]


def open_file():
    put(a + "/log", b"first\n")
    put(a + "/place", b"1" * 300000)
    log, place = (os.open(b + n, os.O_RDONLY) for n in ("/log", "/place"))
    assert os.pread(log, 99, 0) == b"first\n"
    assert os.pread(place, 300000, 0) == b"1" * 300000
    # In place, of the same size: read(2) within the size asks nobody.
    f = os.open(a + "/place", os.O_RDWR)
    os.pwrite(f, b"2" * 300000, 0)
    os.fsync(f)
    soon("the reader sees it", lambda: os.pread(place, 300000, 0) == b"2" * 300000)
    # Who wrote it and never read it sees the others' content too.
    put(b + "/place", b"3" * 300000)
    soon("the writer sees it", lambda: os.pread(f, 300000, 0) == b"3" * 300000)
    # Truncated and written again: until then the old content is seen, or a beginning of
    # the new one (decision 0024).
    old = b"first\n"
    for i in range(40):
        new = b"%d" % (i % 10) * (1 + i * 997 % 4000)
        put(a + "/log", new)

        def is_new():
            got = os.pread(log, 10000, 0)
            assert got == old or new.startswith(got), got
            return got == new

        soon("the new content is seen", is_new)
        old = new


def shrinking():
    start = 24 << 20
    put(a + "/f", b"x" * (start + 4000))
    f = os.open(b + "/f", os.O_RDONLY)
    assert os.pread(f, 1, 0) == b"x"
    with stopped("chunkserver"):
        readers = [Call(os.pread, f, 10000, start).wait_until_blocked() for _ in range(8)]
        os.truncate(a + "/f", start + 900)
        eventually("the mount knows the new size", lambda: is_invalidating(pid("mount-2")))
    got = [reader.result() for reader in readers]
    assert set(got) <= {b"x" * 900, b"x" * 4000}, [g.count(0) for g in got]


def names():
    for kind, name in ("link", os.link), ("move", os.rename):
        for i in range(8):
            one, two = f"/{kind}-{i}", f"/{kind}-{i}-too"
            for folder in one, two:
                os.mkdir(a + folder)
            # To the root, which no mount has for itself, and to a directory that it has.
            for target in f"/{kind}-{i}-name", two + "/name":
                put(a + one + "/file", b"x" * 5000)
                name(a + one + "/file", a + target)
                got = open(b + target, "rb").read()
                assert got == b"x" * 5000, (target, len(got))
                if kind == "link":
                    os.unlink(a + one + "/file")


def copies():
    os.mkdir(a + "/d")
    content = [b"%02d" % i * 30000 for i in range(24)]
    for i, c in enumerate(content):
        put(f"{a}/d/{i}", c)
    files = [f"{b}/d/{i}" for i in range(24)]
    # Often enough for copies of the directory.
    for _ in range(6):
        [os.stat(f) for f in files] + os.listdir(a + "/d")
    opened = [os.open(f, os.O_RDONLY) for f in files]
    # Nobody holds this file. It is removed last, so the others would be freed before it.
    put(a + "/d/last", bytes(range(256)) * 4096)
    os.stat(b + "/d/last")
    martlet("sync", a)
    total = 3 * (24 * 60000 + (1 << 20))
    eventually("the disks report all files", lambda: stored_bytes() >= total)
    for i, f in enumerate(files):
        os.unlink(f"{a}/d/{i}")
        assert not os.path.exists(f), f
    os.unlink(a + "/d/last")
    os.mkdir(a + "/d/new")
    assert os.listdir(b + "/d") == ["new"]
    eventually("the last file is freed", lambda: stored_bytes() <= total - 3 * (1 << 20))
    for f, c in zip(opened, content, strict=True):
        assert os.pread(f, 99999, 0) == c, c[:2]


def scattered():
    dice, page, most = random.Random(7), 4096, 64

    def content(i, change):
        return (b"%d of %d;" % (i, change)).ljust(64, b".") * 64

    pages = [content(i, 0) for i in range(most)]
    os.mkdir(a + "/d")
    path = a + "/d/pages"
    put(path, b"".join(pages))
    reader = os.open(path, os.O_RDONLY)
    turns = threading.Semaphore(0)

    def miss():
        while turns.acquire() and pages:
            os.posix_fadvise(reader, 0, 0, os.POSIX_FADV_DONTNEED)
            for _ in range(2):
                os.pread(reader, page, random.randrange(most) * page)

    threads = [Call(miss) for _ in range(2)]
    for change in range(1, 800):
        turns.release(4)
        i, kind = dice.randrange(len(pages)), dice.random()
        if kind > 0.02:
            writer = os.open(path, os.O_RDWR)
            pages[i] = content(i, change)
            if kind > 0.1:
                os.pwrite(writer, pages[i], i * page)
            else:
                with mmap.mmap(writer, len(pages) * page) as mapped:
                    mapped[i * page : (i + 1) * page] = pages[i]
            assert os.pread(reader, page, i * page) == pages[i], (change, kind)
            # Only what is safe is lent.
            if kind > 0.8:
                os.fsync(writer)
            os.close(writer)
        else:
            count = dice.randrange(most // 2, most)
            os.truncate(path, count * page)
            pages = (pages + [bytes(page)] * most)[:count]
            assert os.fstat(reader).st_size == count * page
        i = dice.randrange(len(pages))
        assert os.pread(reader, page, i * page) == pages[i], (change, kind, i)
    pages = []
    turns.release(2)
    for thread in threads:
        thread.result()
    put(b + "/d/pages", b"other")
    soon("the other content is seen", lambda: os.pread(reader, page, 0) == b"other")


def removed_folder():
    os.makedirs(a + "/x/y")
    f = os.open(a + "/x", os.O_RDONLY)
    os.chdir(a + "/x")
    os.rmdir(b + "/x/y")
    os.rmdir(b + "/x")
    for place in ({"dir_fd": f}, {}):
        assert error_of(os.open, "n", os.O_RDONLY, **place) == "ENOENT"
        assert error_of(os.open, "n", os.O_CREAT | os.O_WRONLY, **place) == "ENOENT"
        assert error_of(os.mkdir, "n", **place) == "ENOENT"
        assert error_of(os.unlink, "n", **place) == "ENOENT"
        assert error_of(os.rename, "n", "m") == "ENOENT"
    assert os.listdir(f) == [] and os.fstat(f).st_nlink == 0 and os.stat(".").st_nlink == 0
    os.chdir("/")
    # Another one of the same name is found at once.
    for i in range(30):
        os.mkdir(a + "/r")
        put(a + "/r/n", b"%d" % i)
        assert open(b + "/r/n").read() == str(i)
        os.unlink(a + "/r/n")
        os.rmdir(a + "/r")
    for i in range(300):
        os.makedirs(f"{a}/t/{i % 9}/{i}")
        put(f"{a}/t/{i % 9}/{i}/f", b"")
    both = [subprocess.Popen(["rm", "-rf", m + "/t"], stderr=subprocess.PIPE) for m in (a, b)]
    for p in both:
        errors = p.communicate()[1]
        assert b"Stale" not in errors, errors
    assert not os.path.exists(a + "/t")


def create_as_nobody():
    os.chdir(b)
    os.setgroups([])
    os.setgid(65534)
    os.setuid(65534)
    for i in range(300):
        try:
            os.close(os.open(f"r{i}", os.O_CREAT | os.O_TRUNC | os.O_WRONLY, 0o600))
        except PermissionError:
            pass


def create_race():
    os.chmod(a, 0o777)
    other = subprocess.Popen([sys.executable, sys.argv[0], "two_mounts.create_as_nobody"])
    mine = []
    for i in range(300):
        try:
            f = os.open(f"{a}/r{i}", os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600)
        except FileExistsError:
            continue
        os.write(f, b"mine")
        os.close(f)
        mine.append(i)
    assert other.wait() == 0
    assert mine and all(open(f"{a}/r{i}", "rb").read() == b"mine" for i in mine)


def removed_while_referenced():
    os.mkdir(a + "/own")
    for folder in (a + "/own", a):
        for remove in (os.unlink, lambda path: os.replace(folder + "/next", path)):
            put(folder + "/file", b"kept")
            put(folder + "/next", b"other")
            reference = os.open(folder + "/file", os.O_PATH)
            remove(folder + "/file")
            # A file that is removed later and has no reference is freed later.
            martlet("sync", a)
            before = inodes()
            put(folder + "/later")
            martlet("sync", a)
            os.unlink(folder + "/later")
            martlet("sync", a)
            eventually("the later file is freed", lambda: inodes() <= before)
            with open(f"/proc/self/fd/{reference}", "rb") as file:
                assert file.read() == b"kept"
            os.close(reference)
    for name in ("/own/file", "/file"):
        os.unlink(a + name)
    # Only the two directories remain once the kernel has forgotten the files.
    eventually("the files are freed", lambda: inodes() == 2)
    put(a + "/lock", b"")
    reference = os.open(b + "/lock", os.O_PATH)
    first = open(a + "/lock")
    os.unlink(a + "/lock")
    fcntl.flock(first, fcntl.LOCK_EX)
    try:
        fcntl.flock(open(f"/proc/self/fd/{reference}"), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        pass
    else:
        raise AssertionError("two holders")


def moved_directory():
    for name in ("0/job/inner", "1", "2"):
        os.makedirs(f"{a}/{name}")
    held = os.open(b + "/0/job/inner", os.O_RDONLY)
    inode = os.stat(b + "/0/job").st_ino
    route = [0, 1, 2, 1, 2, 0, 1, 0, 2]
    for step, (old, new) in enumerate(zip(route, route[1:], strict=False)):
        mount = (a, b)[step % 2]
        os.rename(f"{mount}/{old}/job", f"{mount}/{new}/job")
        assert os.stat(f"{mount}/{new}/job").st_ino == inode
        put(f"{mount}/{new}/job/inner/{step}", b"x")
        assert os.stat(str(step), dir_fd=held).st_size == 1
        pass_ticks()


def truncation_after_writes():
    f = os.open(a + "/file", os.O_CREAT | os.O_RDWR)
    for is_mapped in (False, True):
        os.pwrite(f, b"earlier bytes", 0)
        memory = mmap.mmap(f, 0)
        if is_mapped:
            memory[0] = 1
        put(b + "/file", b"later")
        memory.close()
        os.fsync(f)
        assert open(b + "/file", "rb").read() == b"later", is_mapped


def removed_directory():
    os.mkdir(a + "/d")
    held = os.open(b + "/d", os.O_RDONLY)
    os.rmdir(a + "/d")
    # Until then, the mount takes a call on the descriptor for one that used a cached name.
    outlast("the mount's trust in the last lookup", 0.03)
    os.chmod(held, 0o700)
    os.utime(held, (1, 2))
    os.setxattr(held, "user.a", b"1")
    os.removexattr(held, "user.a")
    assert os.listxattr(held) == []
    status = os.stat(held)
    assert (status.st_mode & 0o777, status.st_mtime, status.st_nlink) == (0o700, 2, 0)


def appends_and_writes():
    for first, second, expected in ((os.O_APPEND, 0, b"NEWold"), (0, os.O_APPEND, b"oldoldNEW")):
        put(a + "/file", b"")
        martlet("sync", a)
        f = os.open(a + "/file", os.O_WRONLY | first)
        os.write(f, b"oldold")
        put(b + "/file", b"NEW", second)
        os.close(f)
        assert open(b + "/file", "rb").read() == expected, expected


def writes_under_locks():
    # The last read races with an invalidation, so the story is repeated.
    for n, lock in enumerate((fcntl.flock, fcntl.lockf) * 40):
        name = f"/{lock.__name__}-{n}"
        put(a + name, b"....")
        files = [os.open(mount + name, os.O_RDWR) for mount in (a, b)]
        maps = [mmap.mmap(f, 0) for f in files]
        for i in range(4):
            lock(files[i % 2], fcntl.LOCK_EX)
            maps[i % 2][i] = b"abcd"[i]
            lock(files[i % 2], fcntl.LOCK_UN)
        lock(files[0], fcntl.LOCK_EX)
        assert maps[0][:] == b"abcd", maps[0][:]
        maps[0][0] = ord("A")
        os.pwrite(files[0], b"E", 4)
        for f in files:
            lock(f, fcntl.LOCK_SH)
        assert os.pread(files[1], 9, 0) == b"AbcdE", name


def mapped_holes():
    block = 65536
    f = os.open(a + "/sparse", os.O_CREAT | os.O_RDWR)
    os.ftruncate(f, 64 * block)
    memory = mmap.mmap(f, 0)
    memory[40 * block] = 1
    pass_ticks()
    assert os.fstat(f).st_blocks > 0
    memory[8 * block] = 1
    assert os.lseek(f, 0, os.SEEK_DATA) == 8 * block
    memory[9 * block] = 1
    assert os.lseek(f, 8 * block, os.SEEK_HOLE) == 10 * block
    memory[50 * block] = 1
    assert os.lseek(f, 41 * block, os.SEEK_DATA) == 50 * block


def access_lists_and_set_gid():
    os.mkdir(a + "/d")
    os.chown(a + "/d", 700, 800)
    os.chmod(a + "/d", 0o2775)
    for entry, bit in (("d:u:5:r", 0o2000), ("u:5:r", 0)):
        subprocess.run(
            ["setfacl", "-m", entry, "."],
            cwd=a + "/d",
            user=700,
            group=700,
            extra_groups=[],
            check=True,
        )
        assert os.stat(a + "/d").st_mode & 0o2000 == bit, entry
        pass_ticks()
        assert os.stat(b + "/d").st_mode & 0o2000 == bit, entry
