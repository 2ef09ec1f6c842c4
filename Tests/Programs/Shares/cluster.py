"""Two Samba gateways under CTDB. Their mounts differ in device, path and source."""

import os
import shutil
import signal
import subprocess
from contextlib import ExitStack, closing, contextmanager

import lab
import windows
from lab import GATEWAY, share
from lib.samba import Samba
from support import CELL, FOLDER, eventually
from windows import connected, opened, status_of

# CTDB compares the path of the lock between its nodes, so each node sees its own mount there.
LOCKS = FOLDER / "locks"


class Node:
    def __init__(self, number, root):
        self.base = base = FOLDER / f"node{number}"
        for name in "run", "var", "volatile", "persistent", "state", "events/legacy":
            (base / name).mkdir(parents=True)
        for name in "functions", "notify.sh":
            shutil.copy(f"/etc/ctdb/{name}", base)
        (base / "nodes").write_text("127.0.0.1\n127.0.0.2\n")
        lines = [
            share("ctdb", root / "ctdb").replace(str(root / "ctdb"), str(LOCKS)),
            f"node address = 127.0.0.{number}",
            *("[logging]", f"location = file:{base}/log"),
            *("[legacy]", "realtime scheduling = false", "[database]"),
            *(f"{kind} database directory = {base}/{kind}" for kind in ("volatile", "persistent")),
            f"state database directory = {base}/state\n",
        ]
        (base / "ctdb.conf").write_text("\n".join(lines))
        self.socket = base / "run/ctdbd.socket"
        self.variables = {"CTDB_TEST_MODE": "yes", "CTDB_BASE": str(base)}
        script = 'mount --bind "$0" "$1" && exec ctdbd'
        command = ["unshare", "--mount", "sh", "-c", script, root / "ctdb", LOCKS]
        subprocess.run(command, env=os.environ | self.variables, check=True)

    def ctdb(self, *words):
        options = {"env": os.environ | self.variables, "capture_output": True, "text": True}
        return subprocess.run(["ctdb", *words], **options).stdout

    def start_samba(self, projects):
        text = f"ctdbd socket = {self.socket}\n" + share("smb", "--cluster", projects)
        variables = self.variables | {"CTDB_SOCKET": str(self.socket)}
        self.samba = Samba(self.base / "samba", text, lab.USERS, environment=variables)
        return closing(self.samba)


@contextmanager
def setting():
    with lab.cell(), ExitStack() as stack:
        LOCKS.mkdir()
        (GATEWAY / "ctdb").mkdir()
        nodes = [Node(1, GATEWAY), Node(2, lab.WORKSTATION)]
        for node in nodes:
            stack.callback(node.ctdb, "shutdown")
        eventually("both nodes are healthy", lambda: nodes[0].ctdb("status").count(" OK") == 2)
        other = stack.enter_context(lab.mounted(FOLDER / "projects", "rw", f"{CELL}:/projects"))
        for node, projects in zip(nodes, (GATEWAY / "projects", other), strict=True):
            stack.enter_context(node.start_samba(projects))
        yield nodes


@contextmanager
def clients(nodes):
    with connected(nodes[0].samba, "ann", "projects") as ann:
        with connected(nodes[1].samba, "bob", "projects") as bob:
            yield ann, bob


def exclusive_opens(nodes):
    with clients(nodes) as trees:
        for number, (holder, other) in enumerate([trees, trees[::-1]] * 3):
            held = opened(holder, "document", sharing=0)
            assert status_of(opened, other, "document") == windows.SHARING_VIOLATION
            held.write(content := b"saved %d" % number, 0)
            held.close()
            file = opened(other, "document", sharing=0)
            assert file.read(0, 100) == content
            file.close()


def range_locks(nodes):
    with clients(nodes) as (ann, bob):
        first, second = opened(ann, "table"), opened(bob, "table")
        windows.lock(first, 0, 10)
        assert status_of(windows.lock, second, 5, 10) == windows.LOCK_NOT_GRANTED
        windows.lock(first, 0, 10, windows.UNLOCK)
        windows.lock(second, 5, 10)


def leader_fails(nodes):
    """The other node takes the cluster lock, and frees the documents of the failed one."""
    number = int(nodes[0].ctdb("leader"))
    leader, survivor = nodes[number], nodes[1 - number]
    held = opened(windows.connect(leader.samba, "ann", "projects"), "report", sharing=0)
    held.write(b"draft", 0)
    os.kill(int((leader.base / "run/ctdbd.pid").read_text()), signal.SIGKILL)
    eventually("the other node leads", lambda: survivor.ctdb("leader").strip() == str(1 - number))
    eventually("it has recovered", lambda: "Recovery mode:NORMAL" in survivor.ctdb("status"))
    with connected(survivor.samba, "bob", "projects") as tree:
        assert opened(tree, "report", sharing=0).read(0, 100) == b"draft"


CASES = (exclusive_opens, range_locks, leader_fails)
