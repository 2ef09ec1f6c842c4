"""Tests with a second node."""

import time

from . import processes
from .base import expect, run, wait
from .second import NAME, second_node
from .site import (
    WRITERS,
    await_release,
    claim,
    new_revision,
    pod,
    pods_of,
    remove,
    shell,
    test,
    upgrade,
    verified_writes,
)


def await_plugins() -> None:
    wait("both nodes have a plugin", lambda: len(pods_of("plugin")) == 2)
    await_release()


@test
def two_nodes() -> None:
    """Pods on two nodes write to one claim during an upgrade. A drain flushes and unmounts."""
    with second_node() as second:
        await_plugins()
        with verified_writes(nodes=dict(zip(WRITERS, ("node-1", NAME), strict=True))):
            upgrade(new_revision("node"), waits=True)
        claim("drained")
        pod("leaving", "drained", node=NAME)
        shell("leaving", "echo unsynced >/data/file")
        run("kubectl", "drain", NAME, "--force", "--ignore-daemonsets")
        wait("the node has no mount", lambda: not processes.martlet_mounts(second.pid))
        pod("moved", "drained")
        expect(shell("moved", "cat /data/file"), "unsynced")


@test
def lost_node() -> None:
    """After the loss of a node, another one gets its lock and its synced data."""
    with second_node() as second:
        await_plugins()
        claim("data")
        hold = "cd /data; exec 3>lock; flock 3; echo synced >file; sync file .; exec sleep 1d"
        pod("lost", "data", "sh", "-ec", hold, node=NAME)
        pod("survivor", "data")
        wait("the lock is taken", lambda: shell("survivor", "cat /data/file || :") == "synced")
        expect(shell("survivor", "flock -n /data/lock true || echo held"), "held")
        second.lose_power()
        start = time.monotonic()
        expect(shell("survivor", "cd /data; flock lock cat file; echo new >file"), "synced")
        print(f"   the lock was free after {time.monotonic() - start:.0f} s")
        remove("pods", "survivor")
