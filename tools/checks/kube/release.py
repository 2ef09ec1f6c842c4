"""Tests of the chart: its values, its keys, and upgrades under load."""

import base64
import json

from . import api, processes
from .api import is_ready, name_of
from .base import Failure, expect, expect_failure, run, succeeds, wait
from .hazards import kill
from .site import (
    CHART,
    NAMESPACE,
    await_release,
    await_writes,
    claim,
    helm,
    install,
    new_revision,
    operator,
    paused_writes,
    pod,
    pods_of,
    remove,
    replace_pod,
    shell,
    test,
    unsettled,
    upgrade,
    verified_writes,
)

OWNERS = ("cell", "controller", "node")
SERVERS = ("master", "chunkserver")
DRIVER_PODS = ("plugin", "holder", "controller")


def key_of(owner: str) -> str:
    item = api.get("secrets", f"martlet-{owner}-key", NAMESPACE)["data"]["key"]
    return base64.b64decode(item).decode()


def secret_data(key: str) -> dict[str, str]:
    return {"key": base64.b64encode(key.encode()).decode()}


def identities(*components: str) -> set[str]:
    return {each["metadata"]["uid"] for component in components for each in pods_of(component)}


@test
def values() -> None:
    """Bad values are refused with their cause."""

    def render(*settings: str) -> str:
        return run("helm", "template", "martlet", CHART, *(f"--set={each}" for each in settings))

    cell = "cell.enabled=true"
    for cause, *settings in [
        ("no cell is selected",),
        ("only one of them", cell, "masters={a}"),
        ("masters", "masters={a b}"),
        ("enable", "cell.enable=true"),
        ("root", cell, "root=/a/../b"),
        ("replicas", cell, "cell.masters.replicas=2"),
        ("at least that", cell, "cell.chunkservers.replicas=2"),
        ("in itself", cell, "storageClass.default=true"),
        ("in itself", cell, "cell.masters.storageClass=martlet"),
        ("gaol", cell, "storageClass.parameters.gaol=2"),
        ("from 1 to 7", cell, "storageClass.parameters.goal=8"),
        ("from 1 to 7", cell, "storageClass.parameters.goal=0"),
        ("from 10 on", cell, "storageClass.parameters.files=5"),
        ("a duration", cell, "storageClass.parameters.keepDeleted=forever"),
        ("such as 4+2", cell, "storageClass.parameters.code=13+2"),
        ("from 10s on", cell, "storageClass.parameters.coldAfter=9s"),
        ("ssd, hdd, any", cell, "storageClass.parameters.media=nvme"),
        ("ssd, hdd, any", cell, "storageClass.parameters.coldMedia=none"),
        ("must not hold the cell key", cell, "keys.nodeSecret=martlet-cell-key"),
        ("gateways need a key", "masters={a}", "s3.enabled=true"),
        ("root", cell, "s3.root=buckets"),
    ]:
        expect_failure(cause, lambda: render(*settings))  # noqa: B023
    claim("data")
    for cause, *settings in [
        ("replicas must stay 3", "cell.masters.replicas=5"),
        ("would stop", "cell.enabled=false", "masters={a}"),
        ("must stay csi.martlet", "driverName=other.martlet"),
        ("must stay /kubernetes", "root=/other"),
        ("size must stay", "cell.chunkservers.size=7Gi"),
        ("storageClass must stay", "cell.masters.storageClass=other"),
        ("set clusterDomain=cluster.local", "clusterDomain=other.test"),
    ]:
        expect_failure(cause, lambda: upgrade(*settings))  # noqa: B023
    # A later rollback must not return to the revision that the hook has refused.
    upgrade()
    await_release()
    for text, *settings in [
        ("kubernetes.io/os: linux", "enabled=true", "node.nodeSelector=null"),
        ("team: a", "cell.masters.podLabels.team=a"),
        ('topologyKey: "zone"', "cell.spreadOver=zone"),
        ("fsGroupPolicy: None", "fsGroupPolicy=None"),
        ("kind: ResourceQuota", "priorityQuota=true"),
    ]:
        expect((text, text in render(cell, *settings)), (text, True))
    separate = "requiredDuringScheduling"
    expect(render(cell).count(separate), len(SERVERS))
    expect(separate in render(cell, "cell.antiAffinity=preferred"), False)
    plain = render("masters={a,b:7000,[::1]}", "storageClass.parameters.files=1000000")
    expect([kind in plain for kind in ("StatefulSet", "Job", "VolumeSnapshotClass")], [False] * 3)
    expect('files: "1000000"' in plain, True)
    expect("martlet-s3" in plain, False)
    tenant = render("masters={a}", "s3.enabled=true", "keys.s3Secret=one", "s3.tlsSecret=web")
    secrets = ("one", "web", "martlet-cell-key")
    expect([f'secretName: "{name}"' in tenant for name in secrets], [True, True, False])


@test
def storage_class() -> None:
    """An upgrade and a rollback change the StorageClass, although Kubernetes forbids updates."""

    def settings() -> list[object]:
        found = api.get("storageclasses", "martlet")
        return [found["reclaimPolicy"], found.get("parameters")]

    upgrade("storageClass.reclaimPolicy=Retain", "storageClass.parameters.keepDeleted=1h")
    expect(settings(), ["Retain", {"keepDeleted": "1h"}])
    run("helm", "rollback", "martlet", f"--namespace={NAMESPACE}")
    expect(settings(), ["Delete", None])


@test
def fewer_servers() -> None:
    """The number of chunk servers falls only after a drain."""
    upgrade("cell.chunkservers.replicas=4", waits=True)
    expect_failure("still part of the cell", lambda: upgrade("cell.chunkservers.replicas=3"))
    expect(len(pods_of("chunkserver")), 4)
    name = "martlet-chunkserver-4"
    operator(f"martlet chunkserver drain {name}; martlet chunkserver remove {name}")
    upgrade("cell.chunkservers.replicas=3", waits=True)
    api.delete("persistentvolumeclaims", f"data-{name}", NAMESPACE)
    await_release()


@test
def lost_key() -> None:
    """Nothing replaces the Secret of a cell that exists, even if the hooks are skipped."""
    data, name = secret_data(key_of("cell")), "martlet-cell-key"
    api.delete("secrets", name, NAMESPACE)
    try:
        expect_failure("would not open that cell", upgrade)
        helm("upgrade", "--reuse-values", "--no-hooks")
        logs = ["kubectl", "logs", "-n", NAMESPACE, "-l", "app.kubernetes.io/component=keys"]
        wait("the Job refuses", lambda: "would not open" in run(*logs, "--ignore-errors"))
        expect(api.find("secrets", name, NAMESPACE), None)
    finally:
        api.create("secrets", name, NAMESPACE, data=data)
    await_release()


@test
def restricted_keys() -> None:
    """The driver's pods have neither the cell key nor a way to read it."""
    for component, secrets in {
        "controller": ["controller"],
        "plugin": ["node"],
        "holder": [],
    }.items():
        (each,) = pods_of(component)
        mounted = [v["secret"]["secretName"] for v in each["spec"]["volumes"] if "secret" in v]
        expect(mounted, [f"martlet-{owner}-key" for owner in secrets])
        account = f"system:serviceaccount:{NAMESPACE}:{each['spec']['serviceAccountName']}"
        question = [
            "kubectl",
            "get",
            "secret",
            "martlet-cell-key",
            "-n",
            NAMESPACE,
            "--as",
            account,
        ]
        expect_failure("Forbidden", lambda: run(*question))  # noqa: B023
    listed = json.loads(operator("martlet key list --json"))["keys"]
    expect(
        [(key["path"], key["manage_volumes"], key["root_squash"]) for key in listed],
        [("/kubernetes", True, False), ("/kubernetes/volumes", False, False)],
    )


@test
def upgrades() -> None:
    """Two pods write while the chart is upgraded, the plugin is deleted and all servers roll."""
    with verified_writes():
        keys, before = list(map(key_of, OWNERS)), identities(*DRIVER_PODS)
        upgrade(new_revision("node"), new_revision("controller"), waits=True)
        await_release()
        expect(before & identities(*DRIVER_PODS), set())
        # The mounts now depend on what the new holder has.
        with paused_writes():
            kill("node")
        await_writes()

        for component in ("plugin", "holder", "plugin"):
            replace_pod(name_of(pods_of(component)[0]))
            await_writes()

        def has_rolled() -> bool:
            for role in SERVERS:
                if sum(is_ready(each) and not api.is_deleted(each) for each in pods_of(role)) < 2:
                    raise Failure(f"two pods of the role {role} are down at once")
            return not unsettled(NAMESPACE)

        before = identities(*SERVERS)
        upgrade(new_revision("cell.masters"), new_revision("cell.chunkservers"))
        wait("all servers are replaced", has_rolled, limit=1200)
        expect(before & identities(*SERVERS), set())
        expect(list(map(key_of, OWNERS)), keys)


@test
def key_rotation() -> None:
    """The manual's rotation reaches servers and running mounts through the Secrets."""

    def publish(*owners: str) -> None:
        for owner in owners:
            data = secret_data(operator(f"cat /tmp/{owner}.key") + "\n")
            api.patch("secrets", f"martlet-{owner}-key", NAMESPACE, data=data)

    def await_files(component: str, owner: str) -> None:
        for name in map(name_of, pods_of(component)):
            wait(
                f"{name} has the new key file",
                lambda: shell(name, "cat /etc/martlet/key", NAMESPACE) == key_of(owner).strip(),  # noqa: B023
            )

    with verified_writes():
        old = key_of("cell").split()[0]
        operator(
            """cd /tmp; rm -f *.key; cp /etc/martlet/key cell.key; chmod 600 cell.key
            export MARTLET_KEY=cell.key
            martlet key rotate
            martlet key renew kubernetes-controller -o controller.key
            martlet key renew kubernetes-node -o node.key"""
        )
        publish(*OWNERS)
        await_files("plugin", "node")
        finish = "martlet key rotate --finish --key /tmp/cell.key"
        wait("all servers have the new key", lambda: succeeds(lambda: operator(finish)))
        publish("cell")
        for role in SERVERS:
            await_files(role, "cell")
        expect(old in key_of("cell"), False)
        claim("after")
        pod("after", "after")
        remove("pods", "after")


@test
def lost_disks() -> None:
    """A server that starts on an empty claim is ready when the next one can be stopped."""

    def lose_disk(name: str) -> None:
        api.delete("persistentvolumeclaims", f"data-{name}", NAMESPACE)
        replace_pod(name)

    with verified_writes():
        lose_disk("martlet-master-2")
        replace_pod("martlet-master-3")
        await_writes()
        lose_disk("martlet-chunkserver-2")
        operator("martlet chunkserver can-stop martlet-chunkserver-1")


@test
def existing_cell() -> None:
    """A second release uses the cell of the first, with its own driver name and directory."""
    api.create("namespaces", "second")
    api.create("secrets", "cell", "second", data=secret_data(key_of("cell")))
    settings = [
        "masters={" + operator("echo $MARTLET_CELL") + "}",
        "keys.cellSecret=cell",
        "root=/clusters/second",
        "driverName=second.martlet",
        "storageClass.name=second",
        "snapshots.enabled=false",
    ]
    helm("install", *(f"--set={setting}" for setting in settings), namespace="second")
    await_release("second")
    handle = claim("data", storageClassName="second")
    pod("user", "data")
    shell("user", "echo second >/data/file; sync /data/file")
    expect(operator(f"martlet cat /clusters/second/volumes/{handle}/data/file"), "second")
    remove("pods", "user")
    remove("persistentvolumeclaims", "data")
    wait("the volume is removed", lambda: "no volumes" in operator("martlet volume list"))
    run("helm", "uninstall", "martlet", "--namespace=second")
    remove("namespaces", "second")
    operator("for role in controller node; do martlet key revoke clusters-second-$role; done")


@test
def reinstallation() -> None:
    """An uninstallation keeps keys and data. The Job restores a Secret that was deleted."""
    claim("data")
    pod("writer", "data")
    shell("writer", "echo kept >/data/file")
    remove("pods", "writer")
    wait("the volume is unstaged", lambda: not processes.martlet_mounts())
    keys = [key_of(owner).split()[-4:] for owner in OWNERS]
    run("helm", "uninstall", "martlet", f"--namespace={NAMESPACE}")
    others = "app.kubernetes.io/component!=guard"
    wait("all pods of the release end", lambda: not api.items("pods", NAMESPACE, others))
    for masters in 1, 5:
        settings = f"--set=cell.enabled=true,cell.masters.replicas={masters}"
        expect_failure("replicas must stay 3", lambda: helm("install", settings))  # noqa: B023
        run("helm", "uninstall", "martlet", f"--namespace={NAMESPACE}")
    api.delete("secrets", "martlet-node-key", NAMESPACE)
    install()
    expect([key_of(owner).split()[-4:] for owner in OWNERS], keys)
    pod("reader", "data")
    expect(shell("reader", "cat /data/file"), "kept")
