"""What programs and S3 clients hold from before an encoding stays valid after it."""

import fcntl
import mmap
import os
from contextlib import ExitStack

from mounts import Mount
from stage import MIB, equal, martlet, noise
from support import error_of, get, put

SIZE = 3 * MIB + 1


class HeldFiles:
    """A descriptor with a lock, a shared mapping, kept pages and the listing of a snapshot."""

    def __init__(self, volume, mount, stack):
        self.folder, self.content = mount / volume[1:], noise(SIZE)
        for name in "locked", "mapped", "cached":
            put(self.folder / name, self.content)
        martlet("snapshot", "create", volume, "before")
        # No snapshot covers this file, so only the encoding freezes it.
        put(self.folder / "later", self.content)
        self.open = {}
        for name in "locked", "mapped", "later":
            self.open[name] = os.open(self.folder / name, os.O_RDWR)
            stack.callback(os.close, self.open[name])
        fcntl.flock(self.open["locked"], fcntl.LOCK_EX)
        self.mapping = stack.enter_context(mmap.mmap(self.open["mapped"], SIZE))
        equal(self.mapping[:5], self.content[:5])
        equal(get(self.folder / "cached"), self.content)
        martlet("sync", mount.path)
        self.times = self.list_times()

    def list_times(self):
        paths = [*self.folder.iterdir(), *(self.folder / ".snapshots/before").iterdir()]
        return {path: (path.stat().st_mtime_ns, path.stat().st_ctime_ns) for path in paths}

    def check(self, other):
        """`other` is the same directory in another mount."""
        equal(self.list_times(), self.times)
        equal(self.mapping[:], self.content)
        with open(other / "locked") as file:
            equal(error_of(fcntl.flock, file, fcntl.LOCK_EX | fcntl.LOCK_NB), "EAGAIN")
        self.mapping[MIB : MIB + 3] = b"new"
        self.mapping.flush()
        for name in "locked", "later":
            equal(os.lseek(self.open[name], 2 * MIB, os.SEEK_DATA), 2 * MIB)
            os.pwrite(self.open[name], b"new", MIB)
            os.fsync(self.open[name])
        with open(other / "cached", "r+b") as file:
            os.pwrite(file.fileno(), b"new", MIB)
        changed = self.content[:MIB] + b"new" + self.content[MIB + 3 :]
        for name in *self.open, "cached":
            equal([get(other / name), get(self.folder / name)], [changed, changed], name)
        for name in "locked", "mapped", "cached":
            equal(get(self.folder / ".snapshots/before" / name), self.content, name)


def held_across_encoding(stage, event=None):
    """`event` is a method of the mount, which runs when the encoding begins and after its end."""
    bucket, s3 = stage.bucket(volume=[]), stage.s3
    volume, large, part = stage.root + bucket.path, noise(100 * MIB, 1), noise(6 * MIB, 2)
    tag = s3("PUT", bucket / "large", large).ok().headers["etag"]
    upload = s3.create_upload(bucket / "parts")
    tags = {1: s3.upload_part(bucket / "parts", upload, 1, part)}
    with Mount(bucket.name, "keeper") as mount, ExitStack() as stack:
        files = HeldFiles(volume, mount, stack)
        download = stack.enter_context(s3.connect())
        download.send(s3.signed("GET", bucket / "large", 0).head())
        equal(download.receive_head().status, 200)
        for words in ("set", volume, "--code", "4+2", "--yes"), ("wait", volume):
            martlet("volume", *words)
            if event:
                getattr(mount, event)()
        for name in "large", "cached", *files.open:
            assert "coded: " in martlet("info", f"{volume}/{name}"), name
        files.check(bucket.folder)
        equal(download.reader.read(len(large)), large)
    tags[2] = s3.upload_part(bucket / "parts", upload, 2, b"end")
    s3.complete(bucket / "parts", upload, tags).ok()
    equal(stage.other("GET", bucket / "parts").ok().body, part + b"end")
    equal(stage.other("HEAD", bucket / "large").ok().headers["etag"], tag)
