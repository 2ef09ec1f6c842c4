"""POSIX calls on one mount. ApplicationTests and AlikeTests run these cases."""

# No closure here outlives its iteration.
# ruff: noqa: B023

import mmap
import os

from support import FIRST, error_of


def posix():
    os.chdir(FIRST)

    def fails(code, call, *arguments):
        assert error_of(call, *arguments) == code, (call, arguments)

    with open("a", "ab") as f:
        f.write(b"one")
    with open("a", "ab") as f:
        f.write(b"two")
    assert open("a", "rb").read() == b"onetwo"
    fails("EEXIST", os.open, "a", os.O_CREAT | os.O_EXCL | os.O_WRONLY)
    fails("ENOENT", os.open, "none", os.O_RDONLY)
    open("b", "wb").write(b"b" * 100000)
    os.rename("b", "a")
    assert os.stat("a").st_size == 100000
    f = open("a", "r+b")
    os.unlink("a")
    fails("ENOENT", os.stat, "a")
    f.seek(50000)
    f.write(b"still")
    f.flush()
    os.fsync(f.fileno())
    assert os.pread(f.fileno(), 5, 50000) == b"still"
    f.close()
    os.mkdir("d")
    open("d/x", "w").close()
    fails("ENOTEMPTY", os.rmdir, "d")
    fails("EISDIR", os.unlink, "d")
    fails("ENOTDIR", os.open, "d/x/y", os.O_RDONLY)
    fails("ENAMETOOLONG", os.mkdir, "n" * 256)
    os.mkdir("n" * 255)
    fails("EFBIG", os.truncate, "d/x", 17 << 40)
    os.setxattr("d/x", "user.k", b"v" * 1000)
    assert os.getxattr("d/x", "user.k") == b"v" * 1000
    assert os.listxattr("d/x") == ["user.k"]
    os.removexattr("d/x", "user.k")
    assert os.listxattr("d/x") == []
    with open("m", "w+b") as f:
        f.truncate(1 << 20)
        with mmap.mmap(f.fileno(), 1 << 20) as m:
            m[300000:300005] = b"mmap!"
            m.flush()
    assert open("m", "rb").read()[299999:300006] == b"\0mmap!\0"
    os.truncate("m", 300003)
    os.truncate("m", 300010)
    assert open("m", "rb").read()[300000:] == b"mma" + b"\0" * 7
    os.link("m", "l")
    assert os.stat("m").st_nlink == 2
    os.mkfifo("fifo")
    os.symlink("m", "s")
    assert os.readlink("s") == "m"
    os.chmod("m", 0o4711)
    os.utime("m", ns=(1, 1234567890123456789))
    assert os.stat("m").st_mode & 0o7777 == 0o4711
    assert os.stat("m").st_mtime_ns == 1234567890123456789
    for i in range(2500):
        open(f"d/f{i}", "w").close()
    assert len(os.listdir("d")) == 2501
    for n in os.listdir("d"):
        os.unlink("d/" + n)
    os.rmdir("d")
    v = os.statvfs(".")
    assert v.f_blocks > 0 and v.f_bavail <= v.f_blocks


def open_files():
    root = FIRST
    new = os.O_RDWR | os.O_CREAT | os.O_EXCL

    def check(file):
        assert os.fstat(file).st_size == 5 and os.pread(file, 9, 0) == b"hello"
        os.ftruncate(file, 1)
        os.pwrite(file, b"x" * 70000, 200000)
        os.fsync(file)
        os.ftruncate(file, 2)
        os.ftruncate(file, 100000)
        assert os.pread(file, 9, 0) == b"h" + bytes(8)
        os.close(file)

    for i in range(8):
        here, other = f"{root}/d{i}", f"{root}/x{i}"
        os.makedirs(here + "/p")
        os.mkdir(here + "/q")

        def open_new(name):
            file = os.open(here + name, new)
            os.write(file, b"hello")
            return file

        file = open_new("/p/a")
        os.unlink(here + "/p/a")
        check(file)
        file = open_new("/p/b")
        open(other, "w").close()
        os.rename(other, here + "/p/b")
        check(file)
        file = open_new("/p/c")
        os.link(here + "/p/c", other)
        os.unlink(here + "/p/c")
        os.unlink(other)
        check(file)
        file = open_new("/p/d")
        os.rename(here + "/p/d", other)
        os.unlink(other)
        check(file)
        file = open_new("/q/e")
        os.rename(here + "/q", other)
        os.unlink(other + "/e")
        os.rmdir(other)
        check(file)
        # The root is nobody's, the directory is this client's.
        os.chmod(here, 0o2755)
        os.mkdir(here + "/s")
        found = os.lstat(here)
        assert (found.st_mode, found.st_nlink) == (0o42755, 4), found
        modes = {e.name: e.stat(follow_symlinks=False).st_mode for e in os.scandir(root)}
        assert modes[f"d{i}"] == 0o42755, modes
