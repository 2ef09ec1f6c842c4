"""What the tests do in the cluster: install the chart, create claims and pods, and look inside."""

import hashlib
import json
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from . import api, processes, provisioner
from .api import Object, is_deleted, is_ready, name_of
from .base import STATE, TEST_IMAGE, TOOLS, Failure, expect, run, wait

CHART = TOOLS / "packaging/chart"
DRIVER = "csi.martlet"
NAMESPACE = "martlet"
NODE_SOCKET = Path("/var/lib/kubelet/plugins", DRIVER, "csi.sock")
TESTS: dict[str, Callable[[], None]] = {}


def test(function: Callable[[], None]) -> Callable[[], None]:
    TESTS[function.__name__.replace("_", "-")] = function
    return function


# The chart


def helm(*words: str, namespace: str = NAMESPACE) -> str:
    """Install or upgrade the release `martlet`, with values that fit one small node."""
    small = {"resources": {"requests": {"cpu": "1m", "memory": "1Mi"}}}
    values = {
        "sidecars": {name: TEST_IMAGE for name in ("provisioner", "resizer", "snapshotter")},
        "cell": {"antiAffinity": "preferred", "masters": small, "chunkservers": small},
    }
    files = ["--values=-", *(f"--values={file}" for file in STATE.glob("values.yaml"))]
    command = ["helm", words[0], "martlet", str(CHART), f"--namespace={namespace}", *files]
    return run(*command, *words[1:], given=json.dumps(values))


def install() -> None:
    helm("install", "--create-namespace", "--set=cell.enabled=true")
    await_release()


def upgrade(*settings: str, waits: bool = False) -> None:
    options = ["--reuse-values", *["--rollback-on-failure"] * waits]
    helm("upgrade", *options, *(f"--set={setting}" for setting in settings))


def new_revision(values: str) -> str:
    """A setting that changes the template of some pods."""
    return f"{values}.podAnnotations.revision=r{os.urandom(4).hex()}"


def unsettled(namespace: str) -> list[str]:
    """The objects of the release that are not complete."""
    jobs = api.items("jobs", namespace, "app.kubernetes.io/component=keys")
    found = [name_of(job) for job in jobs if not is_ready(job, "Complete")]
    for resource in ("statefulsets", "deployments", "daemonsets"):
        for item in api.items(resource, namespace):
            status, wanted = item["status"], item["spec"].get("replicas", 1)
            counts = ["replicas", "readyReplicas", "updatedReplicas"]
            if resource == "daemonsets":
                wanted = max(1, status["desiredNumberScheduled"])
                counts = ["numberReady", "updatedNumberScheduled"]
            is_seen = status.get("observedGeneration") == item["metadata"]["generation"]
            if not is_seen or any(status.get(count, 0) != wanted for count in counts):
                found.append(name_of(item))
    pods = api.items("pods", namespace, "app.kubernetes.io/component notin (keys,guard)")
    return found + [name_of(pod) for pod in pods if is_deleted(pod) or not is_ready(pod)]


def await_release(namespace: str = NAMESPACE) -> None:
    try:
        wait("the release is ready", lambda: not unsettled(namespace), limit=900)
    except Failure as failure:
        raise Failure(f"{failure}; waiting for {', '.join(unsettled(namespace))}") from None


def pods_of(component: str) -> list[Object]:
    return api.items("pods", NAMESPACE, f"app.kubernetes.io/component={component}")


def replace_pod(name: str) -> None:
    """Delete a pod of the release, and wait for its successor."""
    api.delete("pods", name, NAMESPACE)
    await_release()


def operator(script: str) -> str:
    """Run commands with the cell key, as the manual does."""
    return shell("martlet-master-1", script, NAMESPACE)


def controller_socket() -> Path:
    return provisioner.controllers(with_real_sidecars=True)[DRIVER]


def cell_volumes() -> list[str]:
    listing = json.loads(operator("martlet volume list --json"))
    return [volume["id"] for volume in listing["volumes"]]


# Claims and pods, in the namespace `default`


def request_claim(name: str, size: str = "1Gi", **fields: Any) -> None:
    spec = {
        "accessModes": ["ReadWriteMany"],
        "storageClassName": "martlet",
        "resources": {"requests": {"storage": size}},
    }
    api.create("persistentvolumeclaims", name, spec={**spec, **fields})


def claim(name: str, size: str = "1Gi", **fields: Any) -> str:
    """Create a claim, and return the handle of its volume."""
    request_claim(name, size, **fields)
    wait(f"the claim {name} is bound", lambda: phase("persistentvolumeclaims", name) == "Bound")
    return provisioner.handle_of(name)


def static_claim(name: str, path: str, mode: str = "ReadWriteMany", **fields: Any) -> None:
    source = {
        "driver": DRIVER,
        "volumeHandle": f"static-{name}",
        "volumeAttributes": {"path": path},
    }
    spec = {"accessModes": [mode], "capacity": {"storage": "1Gi"}, "csi": source, **fields}
    api.create("persistentvolumes", name, metadata={"labels": {"static": "true"}}, spec=spec)
    claim(name, accessModes=[mode], storageClassName="", volumeName=name)


def request_pod(name: str, claim: str, *command: str, **mount: Any) -> None:
    """The claim is at /data. Keywords other than `security` and `node` describe the mount."""
    spec = {
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 2,
        "securityContext": mount.pop("security", {}),
        "nodeName": mount.pop("node", None),
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
    }
    mounts = [{"name": "data", "mountPath": "/data", **mount}]
    container = {"name": "test", "image": TEST_IMAGE, "command": command, "volumeMounts": mounts}
    api.create("pods", name, spec={**spec, "containers": [container]})


def pod(name: str, claim: str, *command: str, **mount: Any) -> None:
    request_pod(name, claim, *command, **mount)
    wait(f"the pod {name} starts", lambda: phase("pods", name) != "Pending")


def phase(resource: str, name: str) -> str:
    return str(api.get(resource, name)["status"]["phase"])


def shell(pod: str, script: str, namespace: str = "default") -> str:
    return run(
        "kubectl", "exec", f"--namespace={namespace}", pod, "--", "sh", "-ec", script
    ).strip()


def log_of(pod: str) -> str:
    return api.request("GET", f"{api.location('pods', 'default')}/{pod}/log")


def remove(resource: str, *names: str) -> None:
    for name in names:
        api.delete(resource, name)
    wait(f"{resource} {names} are gone", lambda: not any(api.find(resource, n) for n in names))


def await_event(subject: str, text: str) -> None:
    def is_match(event: Object) -> bool:
        return event["involvedObject"]["name"] == subject and text in event.get("message", "")

    wait(f"{subject} reports '{text}'", lambda: any(map(is_match, api.items("events", "default"))))


def staging_path(handle: str) -> str:
    folder = hashlib.sha256(handle.encode()).hexdigest()
    return f"/var/lib/kubelet/plugins/kubernetes.io/csi/{DRIVER}/{folder}/globalmount"


def target_path(pod: str, handle: str) -> str:
    uid = api.get("pods", pod)["metadata"]["uid"]
    return f"/var/lib/kubelet/pods/{uid}/volumes/kubernetes.io~csi/{handle}/mount"


def clean_up() -> None:
    """Delete what a test has created. No mount, process or volume may remain."""
    for resource in ("pods", "persistentvolumeclaims", "volumesnapshots"):
        remove(resource, *map(name_of, api.items(resource, "default")))
    remove("persistentvolumes", *map(name_of, api.items("persistentvolumes", labels="static")))
    api.request("DELETE", api.location("events", "default"))
    wait("all volumes are unmounted", lambda: not processes.martlet_mounts())
    wait("all mount processes end", lambda: not processes.with_arguments("mount", "--foreground"))
    wait("all volumes are removed from the cell", lambda: not cell_volumes())


# Verified writes

WRITERS = ("writer-a", "writer-b")


def rounds(writer: str) -> int:
    if phase("pods", writer) == "Failed":
        # A writer that fails under the lock makes the other one fail too.
        ends = (f"{name}: {line}" for name in WRITERS for line in log_of(name).splitlines()[-5:])
        raise Failure("\n".join([f"{writer} has failed", *ends]))
    return log_of(writer).count("round ")


def await_writes() -> None:
    goals = {writer: rounds(writer) + 3 for writer in WRITERS}
    wait("both writers go on", lambda: all(rounds(name) >= goal for name, goal in goals.items()))


@contextmanager
def paused_writes() -> Iterator[None]:
    """For a crash of the mount, which may fail a change in progress and lose unsynced ones."""
    for writer in WRITERS:
        shell(writer, "touch /dev/shm/pause")
    wait(
        "both writers pause",
        lambda: all(rounds(name) and log_of(name).split()[-1] == "paused" for name in WRITERS),
    )
    yield
    for writer in WRITERS:
        shell(writer, "rm /dev/shm/pause")


@contextmanager
def verified_writes(nodes: dict[str, str] | None = None) -> Iterator[str]:
    """Two pods write to one claim meanwhile. Afterwards, another client verifies every file."""
    handle = claim("shared", "4Gi")
    for writer in WRITERS:
        pod(writer, "shared", "writer.sh", writer, node=(nodes or {}).get(writer))
    await_writes()
    yield handle
    await_writes()
    shell(WRITERS[0], "touch /data/stop")
    wait("the writers end", lambda: all(phase("pods", name) != "Running" for name in WRITERS))
    total = sum(map(rounds, WRITERS))
    remove("pods", *WRITERS)
    wait("the volume is unstaged", lambda: not processes.martlet_mounts())
    pod("verifier", "shared")
    script = "cd /data; sha256sum -cs ledger; cat counter; sort -u ledger | wc -l; wc -l <ledger"
    expect(shell("verifier", script).split(), [str(total)] * 3)
    print(f"   {total} verified writes")
