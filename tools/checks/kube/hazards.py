"""Tests of the failures that users of other CSI drivers have reported."""

import os
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from . import api, csi, processes
from .api import is_ready, name_of
from .base import Failure, expect, expect_failure, run, succeeds, wait
from .processes import martlet_mounts, mount_processes, signal_all
from .site import (
    NAMESPACE,
    NODE_SOCKET,
    await_release,
    cell_volumes,
    claim,
    controller_socket,
    log_of,
    new_revision,
    operator,
    phase,
    pod,
    pods_of,
    remove,
    replace_pod,
    shell,
    staging_path,
    static_claim,
    target_path,
    test,
    upgrade,
)

# It keeps a file open, and reads it without the page cache.
READER = """cd /data; head -c 1000000 /dev/urandom >file; sync file .; sum=$(sha256sum <file)
    exec 3<file
    while [ "$(dd if=/proc/self/fd/3 iflag=direct bs=64k status=none | sha256sum)" = "$sum" ]; do
        ls file; sleep 0.3
    done; exit 1"""


def await_reads() -> None:
    def reads() -> int:
        expect(phase("pods", "reader"), "Running")
        return log_of("reader").count("file")

    goal = reads() + 3
    wait("the reader goes on", lambda: reads() >= goal)


def kill(*roles: str) -> None:
    """Kill all processes of the plugin or the holder at once, as the OOM killer would."""
    pids = [pid for role in roles for pid in processes.with_arguments("martlet-csi", role)]
    expect(len(pids), len(roles))
    if "node" in roles:
        pids += processes.with_arguments("mount", "--foreground")
    # Stopped processes cannot react to the death of the others.
    signal_all(pids, signal.SIGSTOP)
    signal_all(pids, signal.SIGKILL)
    for role in roles:
        wait(f"the {role} restarts", lambda: set(processes.with_arguments(role)) - set(pids))  # noqa: B023
    await_release()


@contextmanager
def frozen(handle: str) -> Iterator[None]:
    """The mount process of the volume hangs meanwhile."""
    pids = mount_processes(staging_path(handle))
    expect(len(pids), 2)
    signal_all(pids, signal.SIGSTOP)
    try:
        yield
    finally:
        signal_all(pids, signal.SIGCONT)


def unstage(handle: str) -> None:
    """The kubelet would first call stat(2) on the mount, and wait for as long as that hangs."""

    def is_answered() -> bool:
        try:
            csi.call(NODE_SOCKET, "NodeUnstageVolume", {1: handle, 2: staging_path(handle)})
        except Failure as failure:
            # CSI prescribes this reply while the kubelet's own call for the volume is pending.
            if "\nABORTED: " not in str(failure):
                raise
            return False
        return True

    wait("no other call for the volume is pending", is_answered)
    wait("all volumes are unstaged", lambda: not martlet_mounts())


def evict(name: str) -> None:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    api.request("POST", f"{api.location('pods', NAMESPACE)}/{name}/eviction", eviction)


def running_servers() -> list[str]:
    pods = pods_of("master") + pods_of("chunkserver")
    return [name_of(each) for each in pods if "nodeName" in each["spec"]]


def stored(handle: str, name: str) -> str:
    return operator(f"martlet cat /kubernetes/volumes/{handle}/data/{name}")


@test
def dead_endpoint() -> None:
    """Open files survive the death of the mount process, of the plugin and of the holder."""
    handle = claim("data")
    pod("reader", "data", "sh", "-ec", READER)
    await_reads()
    os.kill(mount_processes(staging_path(handle))[-1], signal.SIGKILL)
    await_reads()
    # The second death of the plugin needs the descriptors that the new holder has fetched.
    for role in ("node", "holder", "node"):
        kill(role)
        await_reads()
    shell("reader", "echo alive >/data/new; sync /data/new")
    expect(stored(handle, "new"), "alive")


@test
def empty_directory() -> None:
    """A pod never gets the directory below a staging mount that has vanished."""
    handle = claim("data")
    pod("first", "data")
    staging = staging_path(handle)
    run("umount", "--lazy", staging)
    pod("second", "data")
    shell("second", "echo shared >/data/file; sync /data/file")
    expect(stored(handle, "file"), "shared")

    Path("/var/lib/kubelet/unstaged").mkdir(exist_ok=True)
    target = Path("/var/lib/kubelet/target")
    request = {1: "missing", 3: "/var/lib/kubelet/unstaged", 4: str(target), 5: csi.capability()}
    expect_failure("NOT_FOUND", lambda: csi.call(NODE_SOCKET, "NodePublishVolume", request))
    expect(target.exists(), False)


@test
def recursive_cleanup() -> None:
    """Cleanup deletes no file, neither through a busy mount nor in an ordinary directory."""
    handle = claim("data")
    pod("user", "data")
    shell("user", "mkdir /data/tree; echo precious >/data/tree/file; sync /data/tree/file")
    request = {1: handle, 2: staging_path(handle)}
    expect_failure(
        "FAILED_PRECONDITION", lambda: csi.call(NODE_SOCKET, "NodeUnstageVolume", request)
    )
    with open(target_path("user", handle) + "/tree/file") as busy:
        remove("pods", "user")
        wait("the volume is unstaged", lambda: not martlet_mounts())
        expect(busy.read(), "precious\n")
    expect(stored(handle, "tree/file"), "precious")

    file = Path("/var/lib/kubelet/ordinary/file")
    file.parent.mkdir(exist_ok=True)
    file.write_text("local")
    for method in ("NodeUnpublishVolume", "NodeUnstageVolume"):
        succeeds(lambda: csi.call(NODE_SOCKET, method, {1: handle, 2: str(file.parent)}))  # noqa: B023
    expect(file.read_text(), "local")


@test
def forgotten_stage() -> None:
    """A new plugin publishes a volume that its predecessor has staged, or that has died."""
    handle = claim("data")
    pod("first", "data")
    shell("first", "echo one >/data/file; sync /data/file")
    connection = martlet_mounts()[staging_path(handle)]
    replace_pod(name_of(pods_of("plugin")[0]))
    pod("second", "data")
    expect(shell("second", "cat /data/file"), "one")
    expect(set(martlet_mounts().values()), {connection})

    kill("node", "holder")
    expect_failure("not connected", lambda: shell("first", "touch /data/other"))
    pod("third", "data")
    expect(shell("third", "cat /data/file"), "one")


@test
def stuck_operation() -> None:
    """A mount that hangs blocks neither the calls for its volume nor other volumes."""
    handle = claim("hung")
    claim("healthy")
    pod("first", "hung")
    with frozen(handle):
        for _ in range(3):
            reply = csi.call(
                NODE_SOCKET, "NodeGetVolumeStats", {1: handle, 2: staging_path(handle)}
            )
            expect(csi.decode(reply[1])[2], 1 << 30)
        pod("other", "healthy")
        shell("other", "echo works >/data/file; sync /data/file")
    pod("second", "hung")
    shell("second", "echo works >/data/file; sync /data/file")


@test
def stuck_pod() -> None:
    """Pods can be deleted although their mounts are aborted, missing or hung."""
    handles = {name: claim(name) for name in ("aborted", "missing", "hung")}
    for name in handles:
        pod(name, name)
    processes.abort_connection(martlet_mounts()[staging_path(handles["aborted"])])
    run("umount", "--lazy", target_path("missing", handles["missing"]))
    run("umount", "--lazy", staging_path(handles["missing"]))
    with frozen(handles["hung"]):
        remove("pods", *handles)
        unstage(handles["hung"])


@test
def false_upgrade() -> None:
    """A new plugin is not ready while a mount stays with the old one."""
    handle = claim("data")
    pod("reader", "data", "sh", "-ec", READER)
    await_reads()
    (old,) = map(name_of, pods_of("plugin"))

    def has_refused() -> bool:
        for plugin in pods_of("plugin"):
            if (name := name_of(plugin)) != old and plugin["status"]["phase"] == "Running":
                if is_ready(plugin):
                    raise Failure("the new plugin is ready, but has not taken over the mount")
                log = api.request("GET", f"{api.location('pods', NAMESPACE)}/{name}/log")
                return "the previous plugin keeps the mounts" in log
        return False

    with frozen(handle):
        upgrade(new_revision("node"))
        wait("the new plugin reports the failed handover", has_refused)
        expect(api.is_deleted(api.get("pods", old, NAMESPACE)), False)
    await_release()
    (new,) = map(name_of, pods_of("plugin"))
    expect({processes.pod_of(pid) for pid in mount_processes(staging_path(handle))}, {new})
    await_reads()


@test
def stray_clone() -> None:
    """A clone that is interrupted and never requested again is removed."""
    upgrade("controller.extraArgs={--discard-after=10s}")
    await_release()
    handle = claim("source")
    pod("writer", "source")
    shell("writer", "cd /data; mkdir tree; cd tree; touch $(seq 500); sync .")
    socket = controller_socket()
    request = {1: "stray", 2: {1: 1 << 30}, 3: csi.capability(), 6: {2: {1: handle}}}
    # The clone's snapshot waits for the write lease of the hung mount. The listing recalls the
    # delegation of the top directory, for which the call would wait before it begins.
    operator(f"martlet ls /kubernetes/volumes/{handle}/data")
    shell("writer", "echo dirty >/data/tree/1")
    with ThreadPoolExecutor(1) as pool, frozen(handle):
        call = pool.submit(csi.call, socket, "CreateVolume", request)
        wait("the clone begins", lambda: "/kubernetes/volumes/stray" in cell_volumes())
        signal_all(processes.with_arguments("martlet-csi", "controller"), signal.SIGKILL)
        expect_failure("", call.result)
    wait("the clone is removed", lambda: cell_volumes() == [f"/kubernetes/volumes/{handle}"])
    expect(shell("writer", "ls /data/tree | wc -l"), "500")
    upgrade("controller.extraArgs=null")
    await_release()


@test
def slow_ownership() -> None:
    """With OnRootMismatch, only the first pod changes the group of all files."""
    claim("data")
    once = {"fsGroup": 2000, "fsGroupChangePolicy": "OnRootMismatch"}
    pod("first", "data", security=once)
    shell("first", "touch /data/file; chgrp 3000 /data/file")
    pod("second", "data", security=once)
    expect(shell("second", "stat -c %g /data /data/file").split(), ["2000", "3000"])
    pod("always", "data", security={"fsGroup": 2000})
    expect(shell("always", "stat -c %g /data/file"), "2000")


@test
def writable_read_only() -> None:
    """The flag readOnly, the access mode and the option ro each forbid writes."""
    handle = claim("data")
    pod("writer", "data")
    shell("writer", "echo fixed >/data/file; sync /data/file")
    static_claim("mode", f"/{handle}/data", "ReadOnlyMany")
    static_claim("option", f"/{handle}/data", mountOptions=["ro"])
    pod("flag", "data", readOnly=True)
    pod("mode", "mode")
    pod("option", "option")
    for name in ("flag", "mode", "option"):
        expect(shell(name, "cat /data/file"), "fixed")
        expect_failure("Read-only", lambda: shell(name, "echo no >/data/file"))  # noqa: B023
    # The runtime enforces the flag of a container's mount. The driver enforces that of a volume.
    target = "/var/lib/kubelet/read-only"
    request = {1: handle, 3: staging_path(handle), 4: target, 5: csi.capability(), 6: 1}
    csi.call(NODE_SOCKET, "NodePublishVolume", request)
    expect_failure("Read-only", lambda: run("touch", f"{target}/new"))
    csi.call(NODE_SOCKET, "NodeUnpublishVolume", {1: handle, 2: target})
    shell("writer", "echo changed >/data/file")


@test
def hung_shutdown() -> None:
    """A drain takes one server of each role at a time, and ends pods even without the cell."""
    handle = claim("data")
    pod("user", "data")
    shell("user", "echo synced >/data/file; sync /data/file")
    try:
        run("kubectl", "cordon", "node-1")
        for role in ("master", "chunkserver"):
            evict(f"martlet-{role}-1")
            expect_failure("disruption budget", lambda: evict(f"martlet-{role}-2"))  # noqa: B023
        shell("user", "echo unsynced >/data/other")
        for server in running_servers():
            api.delete("pods", server, NAMESPACE)
        wait("all servers stop", lambda: not running_servers())
        drain = "--force --ignore-daemonsets --delete-emptydir-data"
        run("kubectl", "drain", "node-1", *drain.split())
        unstage(handle)
    finally:
        run("kubectl", "uncordon", "node-1")
    await_release()
    expect(stored(handle, "file"), "synced")
