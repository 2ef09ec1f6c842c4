"""What `martlet share` refuses, the kernel's exports, and the diversion of updatedb."""

import os
import shutil
import subprocess
from pathlib import Path

import lab
from lab import GATEWAY, run, share
from support import CELL, FOLDER, PROGRAM, martlet

PROJECTS, POINT = GATEWAY / "projects", FOLDER / "other"
FAILED, USAGE, NOT_FOUND, UNSAFE = 1, 2, 8, 9
setting = lab.cell


def refused(status, remedy, *words):
    result = subprocess.run([PROGRAM, "share", *words], capture_output=True, text=True)
    assert (result.returncode, result.stdout) == (status, ""), (words, result)
    assert remedy in result.stderr, (words, result.stderr)


def unsafe_mounts(_):
    martlet("key", "new", "squashed", "--path", "/", "-o", FOLDER / "squashed.key")
    martlet("key", "new", "ann", "--user", "ann", "-o", FOLDER / "ann.key")
    for options, cause in {
        f"key={FOLDER}/squashed.key": "--no-root-squash",
        f"key={FOLDER}/ann.key": "a person's key",
        "noacl": "without the option noacl",
    }.items():
        with lab.mounted(POINT, options):
            for kind in "smb", "nfs", "ctdb":
                refused(UNSAFE, cause, kind, POINT)
    with lab.mounted(POINT, "rw"):
        refused(UNSAFE, "only one mount", "nfs", PROJECTS, POINT / "home")
    refused(UNSAFE, "only root can change", "ctdb", PROJECTS)


def read_only_mounts(_):
    martlet("snapshot", "create", "/projects", "old")
    assert "read only = yes" in share("smb", PROJECTS / ".snapshots/old")
    with lab.mounted(POINT, "ro"):
        assert "read only = yes" in share("smb", POINT)
        assert "Access_Type = RO" in share("nfs", POINT)
        refused(UNSAFE, "writable", "ctdb", POINT)


def bad_input(_):
    (PROJECTS / "file").touch()
    for kind in "smb", "nfs":
        refused(NOT_FOUND, "not on a Martlet mount", kind, FOLDER)
        refused(NOT_FOUND, "missing", kind, PROJECTS / "missing")
        refused(FAILED, "Not a directory", kind, PROJECTS / "file")
        refused(USAGE, "exactly one path", kind, PROJECTS, GATEWAY / "home", "--name", "x")
        refused(USAGE, "two shares", kind, PROJECTS, PROJECTS)
        for name in "", "a/b", "a\n[b]", "x" * 81:
            refused(USAGE, "--name", kind, PROJECTS, "--name", name)
        (PROJECTS / "a\nb").mkdir(exist_ok=True)
        refused(USAGE, "rename", kind, PROJECTS / "a\nb", "--name", "x")
    for name in "100%U", "back\\", 'quote"', "two  spaces", "space ":
        (PROJECTS / name).mkdir()
        refused(USAGE, "rename", "smb", PROJECTS / name, "--name", "x")
    for name in "Global", "ho mes", "a]b", "a;b":
        refused(USAGE, "--name", "smb", PROJECTS, "--name", name)
    (PROJECTS / "Ann").mkdir()
    refused(USAGE, "hide the home", "smb", PROJECTS / "Ann", "--homes", GATEWAY / "home")
    for client in "", "*", "a b", "10.0.0.0/33", "10.0.0", "a;}", "host(rw)":
        refused(USAGE, "--clients", "nfs", PROJECTS, "--clients", client)


def groups_of_subdirectories(_):
    (PROJECTS / "theirs").mkdir()
    assert "warning" not in martlet("share", "smb", PROJECTS)
    shutil.chown(PROJECTS / "theirs", group="bob")
    assert "theirs will not get its group" in martlet("share", "smb", PROJECTS)
    (PROJECTS / "theirs").rmdir()


def links_are_resolved(_):
    (FOLDER / "link").symlink_to(PROJECTS)
    assert share("smb", FOLDER / "link") == share("smb", PROJECTS)
    assert run(PROGRAM, "share", "smb", ".", cwd=PROJECTS) == share("smb", PROJECTS)


def kernel_exports(_):
    """The kernel's threads are invisible here, and its setting is replaced by a file."""
    refused(UNSAFE, "-o dirsync", "nfs", "--kernel", PROJECTS)
    (leases := FOLDER / "leases").write_text("1\n")
    run("mount", "--bind", leases, "/proc/sys/fs/leases-enable")
    (PROJECTS / "a #b").mkdir()
    exports = []
    for point in POINT, FOLDER / "elsewhere":
        with lab.mounted(point, "dirsync"):
            words = ("nfs", "--kernel", point / "projects/a #b", "--clients", "10.0.0.0/8,::1")
            leases.write_text("1\n")
            refused(UNSAFE, "fs.leases-enable=0", *words)
            leases.write_text("0\n")
            exports.append(share(*words).splitlines()[1].split(" "))
    path, first, second = exports[1]
    assert path == rf"{FOLDER}/elsewhere/projects/a\040\043b"
    assert first.startswith("10.0.0.0/8(rw,sync,root_squash,") and second.startswith("::1(")
    assert first.split(",mountpoint=")[0] == exports[0][1].split(",mountpoint=")[0]
    with lab.mounted(FOLDER / "two words", "dirsync") as point:
        refused(USAGE, "elsewhere", "nfs", "--kernel", point)


def updatedb(_):
    def is_indexed():
        options = ("--prunepaths", "", "--prune-bind-mounts", "no", "--prunefs", "overlay tmpfs")
        run("updatedb", *options, "-l", "no", "-U", FOLDER, "-o", FOLDER / "index")
        assert str(CELL) in run("plocate", "-d", FOLDER / "index", "cell.json")
        search = subprocess.run(["plocate", "-d", FOLDER / "index", "needle"], capture_output=True)
        return bool(search.stdout)

    divert = Path(__file__).parents[3] / "tools/packaging/divert-updatedb"
    (PROJECTS / "needle").touch()
    run(divert, "remove")
    assert is_indexed()
    for _ in range(2):
        run(divert, "add")
        assert not is_indexed()
    # dpkg installs a later plocate at this path.
    original = run("dpkg-divert", "--truename", "/usr/sbin/updatedb.plocate").strip()
    shutil.move(original, FOLDER / "original")
    run("/etc/cron.daily/plocate")
    shutil.move(FOLDER / "original", original)
    run(divert, "remove")
    assert is_indexed() and not os.path.islink("/usr/sbin/updatedb.plocate")


CASES = (
    *(unsafe_mounts, read_only_mounts, bad_input, groups_of_subdirectories, links_are_resolved),
    *(kernel_exports, updatedb),
)
