"""One Samba gateway with the generated configuration, beside a workstation's mount."""

import fcntl
import os
import re
import struct
from contextlib import closing, contextmanager
from pathlib import Path

import lab
import windows
from lab import GATEWAY, WORKSTATION, as_user, run, share
from lib.samba import Samba
from support import FOLDER, error_of, eventually, get, martlet, put
from windows import connected, opened, status_of

PROJECTS, LOCAL = WORKSTATION / "projects", FOLDER / "local"
ODD = "it's [a] #1; $(x) `y` é"


@contextmanager
def setting():
    with lab.cell():
        LOCAL.mkdir()
        (PROJECTS / ODD).mkdir()
        text = share("smb", GATEWAY / "projects", "--homes", GATEWAY / "home")
        text += share("smb", GATEWAY / "projects" / ODD, "--name", "odd name")
        with lab.mounted(FOLDER / "later", "rw") as point:
            text += share("smb", point, "--name", "later")
        # The distribution's own file comes first, as it does on a real host.
        stock = get("/usr/share/samba/smb.conf").decode()
        stock = re.sub(r"(?m)^\s*(log file|unix password sync) =.*", "", stock)
        with closing(Samba(FOLDER / "samba", stock + text, lab.USERS, port=445)) as samba:
            yield samba


def refusal(samba, user, name, commands):
    try:
        samba.run(user, name, commands, LOCAL)
    except OSError as error:
        return re.search(r"NT_STATUS_(\w+)", str(error))[1]
    return None


def download(samba, user, name, path):
    samba.run(user, name, f'get "{path}" copy', LOCAL)
    return get(LOCAL / "copy")


def versions(samba, user, name, path):
    return sorted(re.findall(r"^@GMT\S+", samba.run(user, name, f'allinfo "{path}"'), re.M))


def no_stale_data(samba):
    put(PROJECTS / "cached", b"old", mode=0o666)
    os.chmod(PROJECTS / "cached", 0o666)
    with connected(samba, "ann", "projects") as tree:
        assert not tree.session.connection.server_capabilities.get_value() & windows.LEASING
        file = opened(tree, "cached", oplock=windows.BATCH_OPLOCK)
        assert file.granted == 0
        assert file.read(0, 100) == b"old"
        put(PROJECTS / "cached", b"rewritten")
        eventually("the open file changes", lambda: file.read(0, 100) == b"rewritten", 5)
        for number in range(20):
            put(PROJECTS / "cached", content := b"%d" % number * (number + 1))
            assert opened(tree, "cached").read(0, 100) == content


def locks_exclude_mounts(samba):
    with connected(samba, "ann", "projects") as tree:
        file = opened(tree, "locked")
        with open(PROJECTS / "locked", "r+b") as local:
            windows.lock(file, 0, 10)
            assert error_of(fcntl.lockf, local, fcntl.LOCK_EX | fcntl.LOCK_NB, 10) == "EAGAIN"
            windows.lock(file, 0, 10, windows.UNLOCK)
            fcntl.lockf(local, fcntl.LOCK_EX, 10)
            assert status_of(windows.lock, file, 0, 10) == windows.LOCK_NOT_GRANTED


def permissions(samba):
    put(LOCAL / "small", b"small")
    samba.run("ann", "projects", "mkdir team; put small team/plan", LOCAL)
    samba.run("bob", "projects", "put small team/plan; put small team/reply", LOCAL)
    as_user("bob", "sh", "-c", f"echo more >> {PROJECTS}/team/plan")
    plan = os.stat(PROJECTS / "team/plan")
    assert (plan.st_uid, plan.st_gid, plan.st_mode & 0o007) == (lab.USERS["ann"], lab.LAB, 0)
    samba.run("ann", "ann", "put small diary", LOCAL)
    entries = run("getfacl", WORKSTATION / "home/ann/diary").split()
    assert "group::---" in entries and "other::---" in entries
    assert refusal(samba, "bob", "ann", "ls") == "ACCESS_DENIED"


def windows_acls(samba):
    def smbcacls(*words):
        service, *rest = samba.arguments("ann", "projects")
        del rest[2:4]  # This program knows only the usual port.
        return run("smbcacls", service, "secret", *rest, "--numeric", *words)

    with connected(samba, "ann", "projects") as tree:
        opened(tree, "secret").write(b"secret", 0)
    assert download(samba, "bob", "projects", "secret") == b"secret"
    smbcacls("--add", f"ACL:S-1-22-1-{lab.USERS['bob']}:1/0/0x1")
    assert refusal(samba, "bob", "projects", "get secret copy") == "ACCESS_DENIED"
    assert os.getxattr(PROJECTS / "secret", "security.NTACL")
    # This is far more than ext4 stores.
    for start in range(5000, 5400, 100):
        smbcacls("--add", ",".join(f"ACL:S-1-22-1-{start + n}:0/0/0x120089" for n in range(100)))
    assert smbcacls().count("ACL:S-1-22-1-5") == 400
    assert run("getfacl", PROJECTS / "secret").count("user:5") == 400


def streams(samba):
    finder = struct.pack(">4sIII32s12x", b"AFP\0", 0x100, 0, 0x8000_0000, b"TEXTttxt")
    contents = {
        "AFP_AfpInfo": finder,
        "AFP_Resource": os.urandom(3 << 20),
        "Zone.Identifier": b"[ZoneTransfer]\r\nZoneId=3\r\n",
        "com.apple.metadata\uf022kMDItemWhereFroms": os.urandom(60_000),
    }
    with connected(samba, "ann", "projects") as tree:
        opened(tree, "photo").close()
        for name, content in contents.items():
            stream = opened(tree, f"photo:{name}")
            for start in range(0, len(content), 1 << 16):
                stream.write(content[start : start + (1 << 16)], start)
            stream.close()
        # A stream that does not fit is refused, and harms no other.
        large = opened(tree, "photo:large")
        assert status_of(large.write, bytes(1 << 16), 0) is not None
        large.close()
        many = [opened(tree, f"photo:{number}") for number in range(4)]
        results = [status_of(stream.write, bytes(60_000), 0) for stream in many]
        assert results == [None] * 3 + [windows.DISK_FULL], results
    samba.run("ann", "projects", "rename photo picture")
    martlet("snapshot", "create", "/projects", "streams")
    (time,) = versions(samba, "ann", "projects", "picture")
    for name, content in contents.items():
        for path in "picture", f"{time}/picture":
            assert download(samba, "bob", "projects", f"{path}:{name}") == content, (path, name)
    martlet("snapshot", "remove", "/projects", "streams")


def previous_versions(samba):
    home = WORKSTATION / "home/ann"
    as_user("ann", "mkdir", "-p", home / "papers/drafts")
    as_user("ann", "touch", home / "papers/drafts/thesis")
    # The outer and the inner volume use the same names, mostly within one second.
    steps = [(volume, name) for name in ("one", "two") for volume in ("/home", "/home/ann")]
    for volume, name in steps:
        put(home / "papers/drafts/thesis", f"{volume} {name}".encode())
        martlet("snapshot", "create", volume, name)
    put(home / "papers/drafts/thesis", b"scheduled")
    kinds = ("--hourly", 1, "--daily", 1, "--weekly", 1, "--monthly", 1)
    martlet("snapshot", "schedule", "/home", *kinds)
    eventually("the schedule runs", lambda: len(os.listdir(home / ".snapshots")) == 6)
    martlet("snapshot", "schedule", "/home", *(0 if word == 1 else word for word in kinds))
    put(home / "papers/drafts/thesis", b"present")
    martlet("volume", "set", "/home/ann", "--snapshot-dir", ".history")
    wanted = sorted([f"{volume} {name}".encode() for volume, name in steps] + [b"scheduled"] * 4)

    def contents(path):
        times = versions(samba, "ann", "ann", path)
        return sorted(download(samba, "ann", "ann", f"{t}/papers/drafts/thesis") for t in times)

    assert contents("papers/drafts/thesis") == wanted
    assert not [name for name in os.listdir(home) if name.startswith(".")]
    assert not [name for name in os.listdir(home / ".history") if name.startswith(("@", "."))]
    assert error_of(os.mkdir, home / "papers/.martlet-versions") in ("EEXIST", "EPERM")
    as_user("ann", "rm", home / "papers/drafts/thesis")
    assert contents("papers/drafts") == wanted
    as_user("ann", "rmdir", home / "papers/drafts")
    # Samba 4.17 lists a removed directory, but opens its files only through the other name.
    for time in versions(samba, "ann", "ann", "papers"):
        assert "thesis" in samba.run("ann", "ann", f"ls {time}/papers/drafts/*")
    assert download(samba, "ann", "ann", ".history/two/papers/drafts/thesis") == b"/home/ann two"


def versions_of_nested_volumes(samba):
    lab.project("/projects/nested")
    put(PROJECTS / "nested/data", b"old")
    martlet("snapshot", "create", "/projects/nested", "own")
    put(PROJECTS / "nested/data", b"new")
    (time,) = versions(samba, "ann", "projects", "nested/data")
    assert download(samba, "ann", "projects", f"{time}/nested/data") == b"old"
    assert "data" in samba.run("ann", "projects", f"ls {time}/nested/*")


def versions_obey_permissions(samba):
    as_user("ann", "sh", "-c", f"mkdir {PROJECTS}/open; echo pay > {PROJECTS}/open/salaries")
    martlet("snapshot", "create", "/projects", "open")
    (time,) = versions(samba, "bob", "projects", "open")
    assert download(samba, "bob", "projects", f"{time}/open/salaries") == b"pay\n"
    assert refusal(samba, "ann", "projects", f"put copy {time}/open/salaries")
    os.chmod(PROJECTS / "open/salaries", 0o600)
    assert refusal(samba, "bob", "projects", f"get {time}/open/salaries copy") == "ACCESS_DENIED"
    assert download(samba, "ann", "projects", f"{time}/open/salaries") == b"pay\n"
    martlet("snapshot", "remove", "/projects", "open")


def free_space(samba):
    def space(user, name):
        pattern = r"(\d+) blocks of size (\d+)\. (\d+) blocks available"
        total, size, free = map(int, re.search(pattern, samba.run(user, name, "ls")).groups())
        return round(total * size / 2**20), round(free * size / 2**20)

    assert space("bob", "bob") == (64, 64)
    martlet("quota", "set", "/home", "--user", "bob", "--size", "10M")
    put(LOCAL / "four", bytes(4 << 20))
    samba.run("bob", "bob", "put four", LOCAL)
    # The size of a closed file is committed within a second.
    eventually("the file counts", lambda: space("bob", "bob") == (10, 6))
    assert space("ann", "ann") == (64, 64)
    assert refusal(samba, "bob", "bob", "put four second; put four third") == "DISK_FULL"
    martlet("quota", "set", "/projects", "--group", "lab", "--size", "100M")
    assert space("ann", "projects")[0] == 100
    martlet("quota", "remove", "/projects", "--group", "lab")


def moves_between_volumes(samba):
    """A client copies on the server after the refusal, and then removes the original."""
    lab.project("/projects/archive")
    put(PROJECTS / "results", content := os.urandom(3 << 20))
    assert refusal(samba, "ann", "projects", "rename results archive/results") == "NOT_SAME_DEVICE"
    samba.run("ann", "projects", "scopy results archive/results; del results")
    assert get(PROJECTS / "archive/results") == content


def odd_names(samba):
    put(PROJECTS / ODD / "inside", b"found")
    assert download(samba, "ann", "odd name", "inside") == b"found"


def each_connection_is_checked(samba):
    point = FOLDER / "later"
    assert refusal(samba, "ann", "later", "ls") == "ACCESS_DENIED"
    martlet("key", "new", "squashed", "--path", "/", "-o", FOLDER / "squashed.key")
    for options in f"key={FOLDER}/squashed.key", "noacl":
        with lab.mounted(point, options):
            assert refusal(samba, "ann", "later", "ls") == "ACCESS_DENIED"
    assert "squashes root" in "".join(map(Path.read_text, samba.log.parent.glob("log*")))
    with lab.mounted(point, "rw"):
        assert "projects" in samba.run("ann", "later", "ls")


CASES = (
    *(no_stale_data, locks_exclude_mounts, permissions, windows_acls, streams, previous_versions),
    *(versions_of_nested_volumes, versions_obey_permissions, free_space, moves_between_volumes),
    *(odd_names, each_connection_is_checked),
)
