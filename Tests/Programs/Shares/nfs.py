"""NFS-Ganesha with the generated configuration. The client is libnfs, which caches nothing."""

import ctypes
import fcntl
import os
import re
import subprocess
from contextlib import contextmanager
from ctypes import c_uint64 as u64

import lab
from lab import GATEWAY, WORKSTATION, as_user, run, share
from support import CELL, FOLDER, Call, error_of, eventually, get, martlet, put, stopped

PROJECTS = WORKSTATION / "projects"
ODD = "a \"b\" \\n; {c} #d %e 'é'"
TRY_LOCK, UNLOCK = 1, 2
library = ctypes.CDLL("libnfs.so.13")
library.nfs_init_context.restype = ctypes.c_void_p
library.nfs_get_error.restype = ctypes.c_char_p


class Client:
    count = 0

    def __init__(self, user="ann", export="/projects"):
        self.context, number = ctypes.c_void_p(library.nfs_init_context()), lab.USERS.get(user, 0)
        Client.count += 1
        library.nfs4_set_client_name(self.context, b"client %d" % Client.count)
        library.nfs_set_version(self.context, 4)
        library.nfs_set_dircache(self.context, 0)
        library.nfs_set_uid(self.context, number)
        library.nfs_set_gid(self.context, number and lab.LAB)
        self.call("mount", "127.0.0.1", export)

    def call(self, name, *arguments):
        words = [word.encode() if isinstance(word, str) else word for word in arguments]
        if (result := getattr(library, f"nfs_{name}")(self.context, *words)) < 0:
            raise OSError(-result, library.nfs_get_error(self.context))
        return result

    def open(self, path, flags=os.O_RDWR):
        self.call("open2", path, flags, 0o660, ctypes.byref(file := ctypes.c_void_p()))
        return file

    def write(self, file, content):
        self.call("pwrite", file, u64(0), u64(len(content)), content)

    def read(self, path):
        file, room = self.open(path, os.O_RDONLY), ctypes.create_string_buffer(4096)
        count = self.call("pread", file, u64(0), u64(len(room)), room)
        self.call("close", file)
        return room.raw[:count]


class Ganesha:
    def __init__(self):
        (FOLDER / "ganesha.conf").write_text(
            share("nfs", GATEWAY / "projects", GATEWAY / "home", GATEWAY / "projects" / ODD)
        )
        self.start()

    def start(self):
        # Without records of earlier clients, the grace period ends early.
        run("rm", "-rf", "/var/lib/nfs/ganesha")
        os.makedirs("/var/lib/nfs/ganesha")
        log = FOLDER / "ganesha.log"
        log.write_text("")
        options = ["-f", FOLDER / "ganesha.conf", "-L", log, "-p", FOLDER / "ganesha.pid"]
        self.process = subprocess.Popen(["ganesha.nfsd", "-F", *options])
        eventually("Ganesha serves", lambda: "NOT IN GRACE" in log.read_text())
        eventually("Ganesha listens", lambda: "SERVER INITIALIZED" in log.read_text())
        complaints = re.findall(r":CONFIG :(?:WARN|CRIT|MAJ) :(?!Missing RADOS).*", log.read_text())
        assert not complaints, complaints

    def stop(self):
        self.process.kill()
        self.process.wait()


@contextmanager
def setting():
    with lab.cell():
        (PROJECTS / ODD).mkdir()
        server = Ganesha()
        try:
            yield server
        finally:
            server.stop()


def no_stale_data(_):
    client = Client()
    assert error_of(client.read, "/fresh") == "ENOENT"
    for number in range(20):
        put(PROJECTS / "next", content := b"%d" % number * (number + 1))
        if number % 2:
            put(PROJECTS / "fresh", content)
        else:
            os.rename(PROJECTS / "next", PROJECTS / "fresh")
        assert client.read("/fresh") == content
    os.unlink(PROJECTS / "fresh")
    assert error_of(client.read, "/fresh") == "ENOENT"


def changes_wait_for_the_masters(_):
    """The directory is delegated to the gateway, whose other programs need no master there."""
    client = Client()
    client.call("mkdir", "/own")
    own = GATEWAY / "projects/own"
    changes = {
        "create": lambda: client.open("/own/file", os.O_RDWR | os.O_CREAT | os.O_EXCL),
        "chmod": lambda: client.call("chmod", "/own/file", 0o640),
        "truncate": lambda: client.call("truncate", "/own/file", u64(10)),
        "rename": lambda: client.call("rename", "/own/file", "/own/moved"),
        "mkdir": lambda: client.call("mkdir", "/own/directory"),
        "symlink": lambda: client.call("symlink", "moved", "/own/link"),
        "unlink": lambda: client.call("unlink", "/own/link"),
        "rmdir": lambda: client.call("rmdir", "/own/directory"),
    }
    for name, change in changes.items():
        martlet("sync", own)
        with stopped("master-"):
            call = Call(change)
            call.join(0.5)
            assert call.is_alive(), (name, call.error)
        call.result()


def servers_are_known_by_name(_):
    """This process makes the calls of the kernel's server. Under its own name, it does not wait."""
    own = GATEWAY / "projects/named"
    own.mkdir()
    # A path would lead through shared directories, whose lookups need the leader.
    base, flags = os.open(own, os.O_RDONLY), os.O_RDWR | os.O_CREAT
    files = [os.open("file", flags, dir_fd=base), base]
    changes = {
        "create": lambda name: files.append(os.open(name, flags, dir_fd=base)),
        "setxattr": lambda name: os.setxattr(files[0], f"user.{name}", b""),
        "utimens": lambda name: os.utime(files[0], (len(name), len(name))),
        "rename": lambda name: os.rename(name, f"{name}.new", src_dir_fd=base, dst_dir_fd=base),
    }
    for name in "python", "nfsd":
        put("/proc/self/comm", name.encode(), flags=0)
        for kind, change in changes.items():
            martlet("sync", own)
            with stopped("master-"):
                call = Call(change, name)
                call.join(0.5 if name == "nfsd" else 10)
                assert call.is_alive() == (name == "nfsd"), (name, kind, call.error)
            call.result()
    put("/proc/self/comm", b"python", flags=0)
    for file in files:
        os.close(file)


def locks_exclude_mounts(_):
    client = Client()
    file = client.open("/locked", os.O_RDWR | os.O_CREAT)
    with open(PROJECTS / "locked", "r+b") as local:
        client.call("lockf", file, TRY_LOCK, u64(10))
        assert error_of(fcntl.lockf, local, fcntl.LOCK_EX | fcntl.LOCK_NB, 10) == "EAGAIN"
        client.call("lockf", file, UNLOCK, u64(10))
        fcntl.lockf(local, fcntl.LOCK_EX, 10)
        assert error_of(client.call, "lockf", file, TRY_LOCK, u64(10))
        fcntl.lockf(local, fcntl.LOCK_UN, 10)
        client.call("lockf", file, TRY_LOCK, u64(10))


def permissions(_):
    as_user("ann", "sh", "-c", f"echo mine > {WORKSTATION}/home/ann/diary")
    assert Client("ann", "/home").read("/ann/diary") == b"mine\n"
    for user in "bob", "root":
        assert error_of(Client(user, "/home").read, "/ann/diary") == "EACCES"
    # The group's bits are the mask of the ACL, and give the group nothing.
    as_user("ann", "sh", "-c", f"echo budget > {PROJECTS}/budget")
    for entries, error in ("g::-,u:2003:rw,o::-", "EACCES"), ("g::r", None), ("u:bob:-", "EACCES"):
        run("setfacl", "-m", entries, PROJECTS / "budget")
        assert Client("ann").read("/budget") == b"budget\n"
        # Other programs on the gateway see the true mode, and leave it in no cache.
        bob = Client("bob")
        assert os.stat(GATEWAY / "projects/budget").st_mode & 0o777 == 0o660
        assert error_of(bob.read, "/budget") == error, entries


def snapshots(_):
    put(PROJECTS / "notes", b"old")
    os.chmod(PROJECTS / "notes", 0o644)
    martlet("snapshot", "create", "/projects", "monday")
    put(PROJECTS / "notes", b"new")
    client = Client()
    assert client.read("/.snapshots/monday/notes") == b"old"
    os.chmod(PROJECTS / "notes", 0o600)
    assert error_of(client.read, "/.snapshots/monday/notes") == "EACCES"


def odd_names(_):
    put(PROJECTS / ODD / "inside", b"found")
    assert Client(export=f"/{ODD}").read("/inside") == b"found"


def handles_outlast_the_mount(server):
    def handle():
        class Handle(ctypes.Structure):
            _fields_ = (("length", ctypes.c_int), ("bytes", ctypes.c_void_p))

        file = Client().open("/kept")
        library.nfs_get_fh.restype = ctypes.POINTER(Handle)
        found = library.nfs_get_fh(file).contents
        return ctypes.string_at(found.bytes, found.length)

    client = Client()
    file = client.open("/kept", os.O_RDWR | os.O_CREAT)
    martlet("mount", "--restart", GATEWAY)
    client.write(file, b"after the restart")
    client.call("fsync", file)
    assert get(PROJECTS / "kept") == b"after the restart"
    before, device = handle(), os.stat(GATEWAY).st_dev
    server.stop()
    # This mount keeps the old device in use.
    (FOLDER / "spare").mkdir()
    run("mount", "--bind", GATEWAY, FOLDER / "spare")
    martlet("umount", GATEWAY)
    martlet("mount", CELL, GATEWAY, "-o", f"key={lab.KEY}")
    assert os.stat(GATEWAY).st_dev != device
    martlet("umount", FOLDER / "spare")
    server.start()
    assert handle() == before


CASES = (
    *(no_stale_data, changes_wait_for_the_masters, servers_are_known_by_name, locks_exclude_mounts),
    *(permissions, snapshots, odd_names, handles_outlast_the_mount),
)
