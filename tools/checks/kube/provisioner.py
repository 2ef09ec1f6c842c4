"""Does the work of the controller's sidecars and of the snapshot controller, for the tests.

It serves a driver only if the sidecars of its pod have the idle test image. It also provides the
default StorageClass, whose volumes are folders of the node.
"""

import re
import sys
import time
from collections.abc import Callable
from pathlib import Path

from . import api, csi
from .api import SNAPSHOTS, Object, name_of
from .base import TEST_IMAGE, Failure, succeeds, wait

LOCAL = "test.martlet/local"
FINALIZER = "test.martlet/snapshot"
UNITS = {"": 1, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30}


def define_resources() -> None:
    default = {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    api.create("storageclasses", "local", metadata=default, provisioner=LOCAL)
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema}
    for kind, plural, scope in [
        ("VolumeSnapshot", "volumesnapshots", "Namespaced"),
        ("VolumeSnapshotClass", "volumesnapshotclasses", "Cluster"),
    ]:
        api.create(
            "customresourcedefinitions",
            f"{plural}.{SNAPSHOTS}",
            metadata={"annotations": {"api-approved.kubernetes.io": "unapproved, for tests"}},
            spec={
                "group": SNAPSHOTS,
                "scope": scope,
                "names": {"kind": kind, "plural": plural},
                "versions": [{**version, "subresources": {"status": {}}}],
            },
        )
    wait("the snapshot API is served", lambda: succeeds(lambda: api.items("volumesnapshots")))


def controllers(with_real_sidecars: bool = False) -> dict[str, Path]:
    """The socket of each driver's controller."""
    found = {}
    for pod in api.items("pods", labels="app.kubernetes.io/component=controller"):
        driver, sidecar = pod["spec"]["containers"][:2]
        if not api.is_deleted(pod) and (with_real_sidecars or sidecar["image"] == TEST_IMAGE):
            volumes = Path("/var/lib/kubelet/pods", pod["metadata"]["uid"], "volumes")
            name = driver["args"][0].removeprefix("--name=")
            found[name] = volumes / "kubernetes.io~empty-dir/socket/csi.sock"
    return found


def size_of(quantity: str) -> int:
    number, unit = re.findall(r"(\d+)(.*)", quantity)[0]
    return int(number) * UNITS[unit]


def handle_of(claim: str, namespace: str = "default") -> str:
    volume = api.get("persistentvolumeclaims", claim, namespace)["spec"]["volumeName"]
    return str(api.get("persistentvolumes", volume)["spec"]["csi"]["volumeHandle"])


class Round:
    """One pass over all objects. A failure becomes an event, and is retried in the next round."""

    def __init__(self) -> None:
        self.sockets = controllers()
        self.classes = {name_of(each): each for each in api.items("storageclasses")}
        self.volumes = {name_of(each): each for each in api.items("persistentvolumes")}

    def run(self) -> None:
        work: list[tuple[Callable[[Object], None], list[Object]]] = [
            (self.tend_claim, api.items("persistentvolumeclaims")),
            (self.tend_volume, list(self.volumes.values())),
            (self.tend_snapshot, api.items("volumesnapshots")),
        ]
        for tend, objects in work:
            for item in objects:
                try:
                    tend(item)
                except (Failure, OSError) as error:
                    self.report(item, str(error))

    @staticmethod
    def report(item: Object, text: str) -> None:
        namespace = item["metadata"].get("namespace", "default")
        subject = {"name": name_of(item), "namespace": namespace}
        name = f"{name_of(item)}.{time.time_ns()}"
        api.create("events", name, namespace, involvedObject=subject, type="Warning", message=text)

    def tend_claim(self, claim: Object) -> None:
        kind = self.classes.get(claim["spec"].get("storageClassName"))
        if not kind or kind["provisioner"] not in [LOCAL, *self.sockets] or api.is_deleted(claim):
            return
        name, size = f"pvc-{claim['metadata']['uid']}", claim["spec"]["resources"]["requests"]
        if name not in self.volumes and "volumeName" not in claim["spec"]:
            self.provision(name, claim, kind)
        elif claim["status"].get("capacity", size) != size:
            volume = self.volumes[claim["spec"]["volumeName"]]
            request = {1: volume["spec"]["csi"]["volumeHandle"], 2: {1: size_of(size["storage"])}}
            csi.call(self.sockets[kind["provisioner"]], "ControllerExpandVolume", request)
            api.patch("persistentvolumes", name_of(volume), spec={"capacity": size})
            namespace, status = claim["metadata"]["namespace"], {"capacity": size}
            api.patch("persistentvolumeclaims", name_of(claim), namespace, status=status)

    def provision(self, name: str, claim: Object, kind: Object) -> None:
        wanted, driver = claim["spec"], kind["provisioner"]
        size = wanted["resources"]["requests"]
        spec = {
            "accessModes": wanted["accessModes"],
            "capacity": size,
            "claimRef": {key: claim["metadata"][key] for key in ("name", "namespace", "uid")},
            "storageClassName": name_of(kind),
            "mountOptions": kind.get("mountOptions", []),
            "persistentVolumeReclaimPolicy": kind["reclaimPolicy"],
        }
        if driver == LOCAL:
            folder = Path("/var/lib/local-volumes", name)
            folder.mkdir(parents=True, exist_ok=True)
            folder.chmod(0o777)
            spec["hostPath"] = {"path": str(folder)}
        else:
            is_block = wanted["volumeMode"] == "Block"
            request = {
                1: name,
                2: {1: size_of(size["storage"])},
                3: [csi.capability(mode, is_block) for mode in wanted["accessModes"]],
                4: csi.pairs(kind.get("parameters", {})),
                6: self.source_of(claim),
            }
            volume = csi.decode(csi.call(self.sockets[driver], "CreateVolume", request)[1])
            spec["csi"] = {"driver": driver, "volumeHandle": volume[2].decode()}
        owner = {"annotations": {"pv.kubernetes.io/provisioned-by": driver}}
        api.create("persistentvolumes", name, metadata=owner, spec=spec)

    @staticmethod
    def source_of(claim: Object) -> list[csi.Message]:
        source, namespace = claim["spec"].get("dataSource"), claim["metadata"]["namespace"]
        if not source:
            return []
        if source["kind"] == "PersistentVolumeClaim":
            return [{2: {1: handle_of(source["name"], namespace)}}]
        status = api.get("volumesnapshots", source["name"], namespace).get("status")
        if not status:
            raise Failure("the snapshot is not ready")
        return [{1: {1: status["handle"]}}]

    def tend_volume(self, volume: Object) -> None:
        spec = volume["spec"]
        if (volume["status"]["phase"], spec["persistentVolumeReclaimPolicy"]) != (
            "Released",
            "Delete",
        ):
            return
        if "csi" in spec:
            if not (socket := self.sockets.get(spec["csi"]["driver"])):
                return
            csi.call(socket, "DeleteVolume", {1: spec["csi"]["volumeHandle"]})
        api.delete("persistentvolumes", name_of(volume))

    def tend_snapshot(self, snapshot: Object) -> None:
        name, namespace = name_of(snapshot), snapshot["metadata"]["namespace"]
        driver = api.get("volumesnapshotclasses", snapshot["spec"]["volumeSnapshotClassName"])
        if not (socket := self.sockets.get(driver["driver"])):
            return
        if api.is_deleted(snapshot):
            csi.call(socket, "DeleteSnapshot", {1: snapshot["status"]["handle"]})
            api.patch("volumesnapshots", name, namespace, metadata={"finalizers": []})
        elif "status" not in snapshot:
            source = handle_of(snapshot["spec"]["source"]["persistentVolumeClaimName"], namespace)
            request = {1: source, 2: f"snapshot-{snapshot['metadata']['uid']}"}
            taken = csi.decode(csi.call(socket, "CreateSnapshot", request)[1])
            status = {"handle": taken[2].decode(), "readyToUse": bool(taken.get(5))}
            api.patch("volumesnapshots", name, namespace, status=status)
            api.patch("volumesnapshots", name, namespace, metadata={"finalizers": [FINALIZER]})


def serve() -> None:
    while True:
        try:
            Round().run()
        except (Failure, OSError) as error:
            print(f"provisioner: {error}", file=sys.stderr)
        time.sleep(1.5)
