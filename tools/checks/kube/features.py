"""Tests of what claims and pods can do."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from . import api, csi, processes
from .base import Failure, expect, expect_failure, succeeds, wait
from .site import (
    DRIVER,
    NODE_SOCKET,
    await_event,
    await_release,
    cell_volumes,
    claim,
    controller_socket,
    operator,
    pod,
    remove,
    request_claim,
    shell,
    staging_path,
    static_claim,
    test,
)


@test
def shared_volume() -> None:
    """Two pods share a claim, and the data is in the cell."""
    handle = claim("shared")
    pod("first", "shared")
    pod("second", "shared", security={"runAsUser": 1000})
    shell("first", "echo hello >/data/file; sync /data/file")
    expect(shell("second", "cat /data/file"), "hello")
    expect_failure("Permission denied", lambda: shell("second", "echo other >/data/file"))
    expect(operator(f"martlet cat /kubernetes/volumes/{handle}/data/file"), "hello")


@test
def fs_group() -> None:
    """A pod without root can write through its fsGroup, and new files get that group."""
    claim("data")
    pod("owner", "data")
    shell("owner", "mkdir -m 700 /data/old")
    pod("member", "data", security={"runAsUser": 1000, "runAsGroup": 1000, "fsGroup": 2000})
    expect(shell("member", "touch /data/old/new; stat -c %u:%g /data/old/new"), "1000:2000")


@test
def sub_path() -> None:
    """A pod with a subPath sees only that directory."""
    claim("data")
    pod("whole", "data")
    shell("whole", "touch /data/outside")
    pod("part", "data", subPath="a/b")
    expect(shell("part", "echo inside >/data/file; ls /data"), "file")
    expect(shell("whole", "cat /data/a/b/file"), "inside")


@test
def quota() -> None:
    """The size of a claim is a quota, which grows while a pod uses it."""
    handle = claim("small", "16Mi")
    pod("writer", "small")
    size = "df -k /data | awk 'END { print $(NF - 4) }'"
    fill = "dd if=/dev/zero of=/data/file bs=1M count=24 conv=fsync"
    expect(shell("writer", size), "16384")
    expect_failure("quota exceeded", lambda: shell("writer", fill))
    wanted = {"storage": "64Mi"}
    api.patch("persistentvolumeclaims", "small", spec={"resources": {"requests": wanted}})
    wait(
        "the claim grows",
        lambda: api.get("persistentvolumeclaims", "small")["status"]["capacity"] == wanted,
    )
    shell("writer", fill)
    wait("df shows the new size", lambda: shell("writer", size) == "65536")
    reply = csi.call(NODE_SOCKET, "NodeGetVolumeStats", {1: handle, 2: staging_path(handle)})
    usage = csi.decode(reply[1])
    expect((usage[2], usage[3]), (64 << 20, 24 << 20))


@test
def snapshot_and_clone() -> None:
    """A clone has the present state. A snapshot keeps its state, and outlives its claim."""
    claim("original")
    pod("writer", "original")
    shell("writer", "mkdir /data/tree; echo old >/data/tree/file")
    source = {"persistentVolumeClaimName": "original"}
    api.create(
        "volumesnapshots",
        "before",
        apiVersion=f"{api.SNAPSHOTS}/v1",
        kind="VolumeSnapshot",
        spec={"volumeSnapshotClassName": "martlet", "source": source},
    )
    wait(
        "the snapshot is ready",
        lambda: api.get("volumesnapshots", "before").get("status", {}).get("readyToUse"),
    )
    shell("writer", "echo new >/data/tree/file")
    claim("clone", dataSource={"kind": "PersistentVolumeClaim", "name": "original"})
    pod("cloned", "clone")
    expect(shell("cloned", "cat /data/tree/file; echo mine >/data/tree/file"), "new")
    expect(shell("writer", "cat /data/tree/file"), "new")

    volume = api.get("persistentvolumeclaims", "original")["spec"]["volumeName"]
    remove("pods", "writer")
    remove("persistentvolumeclaims", "original")
    wait("the volume is deleted", lambda: not api.find("persistentvolumes", volume))
    snapshot = {"apiGroup": api.SNAPSHOTS, "kind": "VolumeSnapshot", "name": "before"}
    claim("restored", "2Gi", dataSource=snapshot)
    pod("reader", "restored")
    expect(shell("reader", "cat /data/tree/file"), "old")


@test
def static_volume() -> None:
    """A PersistentVolume names an existing directory, which its deletion keeps."""
    directory = "/kubernetes/volumes/existing"
    operator(f"martlet mkdir -p {directory}")
    static_claim("existing", "/existing", mountOptions=["noexec", "cache=16M"])
    pod("user", "existing")
    expect(shell("user", "echo kept >/data/file; grep -c ' /data .*noexec' /proc/mounts"), "1")
    remove("pods", "user")
    remove("persistentvolumeclaims", "existing")
    remove("persistentvolumes", "existing")
    expect(operator(f"martlet cat {directory}/file; martlet rm -r {directory} >&2"), "kept")


@test
def class_parameters() -> None:
    """Parameters configure the volume. Unknown ones and block volumes are refused with a cause."""
    classes = {"limited": {"goal": "2", "files": "50"}, "misspelt": {"gaol": "2"}}
    for name, parameters in classes.items():
        api.delete("storageclasses", name)
        api.create("storageclasses", name, provisioner=DRIVER, parameters=parameters)
    request_claim("misspelt", storageClassName="misspelt")
    request_claim("block", volumeMode="Block")
    await_event("misspelt", "gaol")
    await_event("block", "block volumes")
    handle = claim("limited", storageClassName="limited")
    (volume,) = json.loads(operator("martlet volume list --json"))["volumes"]
    expect((volume["id"], volume["goal"]), (f"/kubernetes/volumes/{handle}", 2))
    pod("user", "limited")
    expect_failure("quota exceeded", lambda: shell("user", "cd /data; touch $(seq 60)"))


@test
def concurrent_creation() -> None:
    """100 concurrent creations give 100 volumes, although the controller is killed."""
    socket, names = controller_socket(), [f"many-{number}" for number in range(100)]

    def insist(method: str, request: dict[int, Any]) -> None:
        wait(f"{method} succeeds", lambda: succeeds(lambda: csi.call(socket, method, request)))

    with ThreadPoolExecutor(len(names)) as pool:
        request = {2: {1: 1 << 20}, 3: csi.capability()}
        calls = [pool.submit(insist, "CreateVolume", {1: name, **request}) for name in names]
        wait("the first volume exists", lambda: any(call.done() for call in calls))
        victims = processes.with_arguments("martlet-csi", "controller")
        if not victims:
            raise Failure("the controller is not running")
        processes.signal_all(victims, signal.SIGKILL)
        for call in calls:
            call.result()
        expect(sorted(cell_volumes()), sorted(f"/kubernetes/volumes/{name}" for name in names))
        list(pool.map(lambda name: insist("DeleteVolume", {1: name}), names))
    await_release()
