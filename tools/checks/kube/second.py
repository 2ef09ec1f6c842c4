"""A second node. Its bridge is joined to that of the first, and only DaemonSets tolerate it."""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import api, node, processes
from .base import NETWORK, STATE, TOOLS, run, succeeds, wait

NAME = "node-2"
FOLDER = STATE / NAME
LINK = "to-node-2"


class SecondNode:
    def __init__(self) -> None:
        FOLDER.mkdir()
        spaces = ["--mount", "--net", "--pid", "--uts", "--ipc", "--propagation=private"]
        script = f"{TOOLS}/checks/kube/second.sh"
        command = ["unshare", *spaces, "--kill-child", script, str(FOLDER)]
        with Path(f"/var/log/{NAME}.log").open("a") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log)

    @property
    def pid(self) -> int:
        return self._process.pid

    def join(self) -> None:
        wait("the second node has its namespaces", (FOLDER / "var/log").exists, limit=60)
        links = f"link add {LINK} type veth peer name uplink netns {self.pid}"
        run("ip", "-batch", "-", given=f"{links}\nlink set {LINK} master pods up\n")
        wait("the second node is ready", lambda: api.is_ready(api.find("nodes", NAME) or {}))

    def lose_power(self) -> None:
        """Nothing that its processes do while they die reaches the cluster."""
        if self._process.poll() is not None:
            return
        succeeds(lambda: run("ip", "link", "delete", LINK))
        connections = set(processes.martlet_mounts(self.pid).values())
        self._process.kill()
        self._process.wait()
        for number in connections:
            processes.abort_connection(number)


@contextmanager
def second_node() -> Iterator[SecondNode]:
    second = SecondNode()
    try:
        second.join()
        yield second
    finally:
        second.lose_power()
        api.delete("nodes", NAME)
        # Kubernetes would take a minute to find the pods of a deleted node.
        for pod in api.items("pods"):
            if pod["spec"].get("nodeName") == NAME:
                api.delete("pods", api.name_of(pod), pod["metadata"]["namespace"], at_once=True)
        shutil.copytree(FOLDER / "var/log", f"/var/log/{NAME}", symlinks=True, dirs_exist_ok=True)
        wait("the node's files are removed", lambda: succeeds(lambda: shutil.rmtree(FOLDER)))


def main() -> None:
    """The first process of the node."""
    socket.sethostname(NAME)
    wait("the link exists", lambda: succeeds(lambda: run("ip", "link", "show", "uplink")))
    node.configure_node(2)
    route = f"route add {NETWORK.services} via {NETWORK.node(1)}"
    run("ip", "-batch", "-", given=f"link set uplink master pods up\n{route}\n")
    node.start_containerd()
    for archive in STATE.glob("*.oci.tar"):
        run("ctr", "--namespace=k8s.io", "images", "import", archive)
    node.start_kubelet(2, "--register-with-taints=test.martlet/second:NoSchedule")
    while True:
        os.wait()


if __name__ == "__main__":
    main()
