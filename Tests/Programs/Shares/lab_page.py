"""Runs the commands of "A file server for a lab" on a host with an installed cell.

The system's programs are real, except for systemctl, sendmail and ssh.
"""

import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

import lab
from lab import as_user, run
from support import FOLDER, PROGRAM, eventually, get, martlet, put

PAGE = Path(__file__).parents[3] / "docs/start/LAB.md"
MOUNT, MAIL, PASSWORD = Path("/srv/lab"), FOLDER / "mail", "secret"
STAND_INS = {
    "/usr/sbin/sendmail": f"cat >> {MAIL}",
    f"{FOLDER}/bin/ssh": 'shift; exec sh -c "$*"',
    f"{FOLDER}/bin/systemctl": 'case $* in daemon-reload) ;; "restart smbd") smbd;; *) false; esac',
    # The administrator types the password twice.
    f"{FOLDER}/bin/smbpasswd": f'yes {PASSWORD} | head -n 2 | /usr/bin/smbpasswd -s "$@"',
}


def serve(*words):
    with open(FOLDER / "servers.log", "a") as log:
        return subprocess.Popen([PROGRAM, *map(str, words)], stdout=log, stderr=log)


def install_cell():
    os.makedirs("/etc/martlet", exist_ok=True)
    martlet("init", "--masters", "127.0.0.1", "--key", "/etc/martlet/cell.key")
    put("/etc/martlet/work.conf", b"cell = 127.0.0.1\nkey = cell.key\n")
    small = ("--segment-size", "16MiB", "--key", "/etc/martlet/cell.key")
    masters = "1=127.0.0.1:7420"
    own = ("--id", 1, "--listen", "127.0.0.1:7420", "--peers", masters, "--goal", 1)
    serve("master", "serve", "--dir", FOLDER / "master", *own, *small)
    own = ("--listen", "127.0.0.1:7421", "--masters", masters)
    serve("chunkserver", "serve", "--dir", FOLDER / "chunks", *own, *small)
    folders = ("--server", FOLDER / "chunks", "--server", FOLDER / "master")
    serve("notify", "serve", "--dir", FOLDER / "notifier", *folders)
    health = [PROGRAM, "health"]
    eventually("the cell runs", lambda: not subprocess.run(health, capture_output=True).returncode)


def fill_old_server():
    for user in lab.USERS:
        run("install", "-d", "-o", user, "-g", user, "-m", "700", f"/srv/home/{user}")
        as_user(user, "sh", "-c", f"cd /srv/home/{user}; mkdir thesis; echo {user} >thesis/chapter")
    run("install", "-d", "-g", "genome", "-m", "2770", "/srv/old/genome")
    as_user("bob", "sh", "-c", "echo ACGT > /srv/old/genome/reads")
    os.setxattr("/srv/old/genome/reads", "user.DosStream.origin:$DATA", b"sequencer\0")


@contextmanager
def setting():
    lab.add_users()
    run("groupmod", "--new-name", "genome", "lab")
    for point in "/srv", "/mnt":
        run("mount", "-t", "tmpfs", "-o", "mode=755", "empty", point)
    os.mkdir("/mnt/backup")
    os.mkdir(FOLDER / "bin")
    for path, script in STAND_INS.items():
        Path(path).unlink(missing_ok=True)
        put(path, f"#!/bin/sh\n{script}\n".encode(), mode=0o755)
    for link in FOLDER / "bin/martlet", Path("/usr/sbin/mount.martlet"):
        link.unlink(missing_ok=True)
        link.symlink_to(PROGRAM)
    del os.environ["MARTLET_CELL"]
    os.environ["PATH"] = f"{FOLDER}/bin:{os.environ['PATH']}"
    run("cp", "/usr/share/samba/smb.conf", "/etc/samba/smb.conf")
    install_cell()
    fill_old_server()
    try:
        yield
    finally:
        if os.path.ismount(MOUNT):
            martlet("umount", "--lazy", MOUNT)


def smbclient(user, share, commands):
    words = ["smbclient", f"//127.0.0.1/{share}", "-U", f"{user}%{PASSWORD}", "-c", commands]
    return subprocess.run(words, capture_output=True, text=True, cwd=FOLDER).stdout


def mail_arrives():
    assert b"admin@example.org" in get(MAIL)


def snapshots_are_scheduled():
    assert re.search(r"/home/bob .*24", martlet("volume", "list"))


def files_have_moved():
    (MOUNT / "projects/README").write_text("This file is no share.\n")
    assert get(MOUNT / "home/bob/thesis/chapter") == b"bob\n"
    assert os.stat(MOUNT / "projects/genome/reads").st_uid == lab.USERS["bob"]


def laptops_work():
    eventually("Samba serves", lambda: "thesis" in smbclient("ann", "ann", "ls"))
    assert "@GMT-" in smbclient("ann", "ann", "allinfo thesis/chapter")
    assert "sequencer" in smbclient("ann", "genome", "get reads:origin -")
    assert "ACCESS_DENIED" in smbclient("bob", "ann", "ls")
    smbclient("bob", "genome", "mkdir runs; put /etc/passwd runs/first")
    assert "user:bob:" in run("getfacl", "-R", MOUNT / "projects")
    martlet("cat", "/home/bob/thesis/chapter", "--cell", "127.0.0.1", "--key", FOLDER / "bob.key")


def files_are_back():
    assert get(MOUNT / "home/ann/thesis/chapter") == b"ann\n"


def backup_is_complete():
    for user in lab.USERS:
        assert get(f"/mnt/backup/home/{user}/thesis/chapter") == f"{user}\n".encode()


def leaver_is_gone():
    assert os.listdir(MOUNT / "home") == ["ann"]
    assert not list((MOUNT / "home/.snapshots").glob("*/bob/*"))
    assert os.stat(MOUNT / "projects/genome/reads").st_uid == lab.USERS["ann"]
    assert "user:bob:" not in run("getfacl", "-R", MOUNT / "projects")
    assert "reads" not in smbclient("bob", "genome", "ls")
    files_are_back()


RESULTS = (
    *(mail_arrives, snapshots_are_scheduled, files_have_moved, laptops_work, files_are_back),
    *(backup_is_complete, leaver_is_gone),
)


def commands(_):
    for section, check in zip(PAGE.read_text().split("\n## ")[1:], RESULTS, strict=True):
        for command in re.findall(r"^\$ (.*)", section, re.M):
            with open(FOLDER / "output", "w+") as output:
                options = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
                status = subprocess.run(["bash", "-ec", command], cwd=FOLDER, **options).returncode
            text = (FOLDER / "output").read_text()
            assert status == 0 and "warning" not in text, (command, status, text)
        check()


CASES = (commands,)
