"""Tests with a second node."""

import time

from . import processes
from .base import expect, run, wait
from .second import NAME, second_node
from .site import (
    WRITERS,
    await_event,
    await_release,
    claim,
    new_revision,
    phase,
    pod,
    pods_of,
    remove,
    request_pod,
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


@test
def read_write_once() -> None:
    """One node at a time gets the claim: after an unmount, or after the loss of the other node."""

    def await_refusal(name: str, node: str) -> None:
        request_pod(name, "single", node=node)
        await_event(name, "has an exclusive mount")
        expect(phase("pods", name), "Pending")

    def await_start(name: str) -> None:
        wait(f"the pod {name} starts", lambda: phase("pods", name) == "Running")

    with second_node() as second:
        await_plugins()
        claim("single", accessModes=["ReadWriteOnce"])
        pod("first", "single")
        pod("neighbour", "single")
        shell("first", "echo first >/data/file")
        await_refusal("second", NAME)
        remove("pods", "first", "neighbour")
        await_start("second")
        shell("second", "echo second >>/data/file; sync /data/file")
        await_refusal("third", "node-1")
        second.lose_power()
        start = time.monotonic()
        await_start("third")
        print(f"   the next pod ran after {time.monotonic() - start:.0f} s")
        expect(shell("third", "cat /data/file"), "first\nsecond")
        remove("pods", "third")
