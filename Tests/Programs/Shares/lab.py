"""A cell with homes and projects, the users ann and bob, and two mounts.

FIRST is the gateway's mount, with the key that the manual prescribes. SECOND is a workstation's.
"""

import os
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

from support import CELL, FIRST, FOLDER, PROGRAM, SECOND, martlet

USERS = {"ann": 2001, "bob": 2002}
LAB = 3000
GATEWAY, WORKSTATION = Path(FIRST), Path(SECOND)
KEY = FOLDER / "gateway.key"


def run(*words, **options):
    result = subprocess.run(list(map(str, words)), capture_output=True, text=True, **options)
    assert result.returncode == 0, (words, result.stdout, result.stderr)
    return result.stdout


def as_user(user, *words, **options):
    return run("setpriv", "--reuid", user, "--regid", user, "--init-groups", *words, **options)


def share(*words):
    """The configuration that the command prints."""
    return run(PROGRAM, "share", *words)


def add_users():
    run("groupadd", "--non-unique", "--gid", LAB, "lab")
    for name, number in USERS.items():
        run("groupadd", "--non-unique", "--gid", number, name)
        run("useradd", "--non-unique", "-M", "-u", number, "-g", name, "-G", "lab", name)


@contextmanager
def mounted(point, options, source=CELL):
    Path(point).mkdir(exist_ok=True)
    martlet("mount", source, point, "-o", options)
    try:
        yield Path(point)
    finally:
        martlet("umount", "--lazy", point)


def project(path, *options):
    martlet("volume", "create", path, *options)
    shutil.chown(f"{WORKSTATION}{path}", group=LAB)
    os.chmod(f"{WORKSTATION}{path}", 0o2770)


@contextmanager
def cell():
    add_users()
    GATEWAY.mkdir()
    martlet("up", CELL, "--segment-size", "16MiB", "--mount", WORKSTATION)
    try:
        martlet("key", "new", "gateway", "--path", "/", "--no-root-squash", "-o", KEY)
        martlet("mount", CELL, GATEWAY, "-o", f"key={KEY}")
        martlet("volume", "create", "/home")
        project("/projects")
        for name in USERS:
            martlet("volume", "create", f"/home/{name}", "--size", "64M")
            shutil.chown(WORKSTATION / "home" / name, name, name)
            os.chmod(WORKSTATION / "home" / name, 0o700)
        yield
    finally:
        martlet("down", CELL, "--destroy")
