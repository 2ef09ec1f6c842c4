"""The first process of the cluster. It runs the daemons, and its exit ends all other processes."""

import json
import os
import secrets
import signal
import socket
import subprocess
import sys
import threading
import traceback
from pathlib import Path

from . import api, dns, provisioner
from .base import API_ADDRESS, NETWORK, PACKAGES, STATE, TEST_IMAGE, bracketed, run, succeeds, wait
from .processes import abort_connection, martlet_mounts

CONTAINERD = f"""
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{TEST_IMAGE}"
disable_cgroup = true
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
cni.bin_dir = "{PACKAGES}/debian/usr/lib/cni"
cni.conf_dir = "/var/lib/cni-config"
"""
API_URL = f"https://{bracketed(API_ADDRESS)}"
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [NETWORK.node(1)],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "volumePluginDir": "/var/lib/volume-plugins",
    # The kubelet must neither manage the host nor react to the host's shortages.
    "protectKernelDefaults": True,
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "oomScoreAdj": 0,
    "failSwapOn": False,
    "makeIPTablesUtilChains": False,
    "localStorageCapacityIsolation": False,
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"memory.available": "0%"},
    # Changed Secrets and killed containers would take minutes.
    "syncFrequency": "15s",
    "featureGates": {"KubeletCrashLoopBackOffMax": True},
    "crashLoopBackOff": {"maxContainerRestartPeriod": "5s"},
}


def configure_node(number: int) -> None:
    """Creates the node's bridge, and the files of its daemons in the working directory."""
    # A bridge without a MAC address of its own takes that of a pod, and loses it with that pod.
    network = f"""link set lo up
        link add pods address 02:00:00:00:00:0{number} up type bridge
        address add {NETWORK.node(number)}/{NETWORK.pods.prefixlen} dev pods nodad
"""
    run("ip", "-batch", "-", given=network)
    addresses = {
        "type": "host-local",
        "subnet": str(NETWORK.pods),
        "rangeStart": NETWORK.node(number, 1),
        "rangeEnd": NETWORK.node(number, 99),
        # Pods have no default route.
        "routes": [{"dst": str(NETWORK.services), "gw": NETWORK.node(1)}],
    }
    bridge = {"type": "bridge", "bridge": "pods", "ipam": addresses}
    Path("/var/lib/cni-config").mkdir()
    for name, text in {
        "containerd.toml": CONTAINERD,
        "/var/lib/cni-config/pods.conflist": json.dumps(
            {"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}
        ),
        "kubelet.json": json.dumps({**KUBELET, "address": NETWORK.node(number)}),
    }.items():
        Path(name).write_text(text)


def configure() -> None:
    socket.sethostname("node-1")
    configure_node(1)
    # The API server binds the address of its Service, so no kube-proxy is needed.
    run("ip", "address", "add", API_ADDRESS, "dev", "lo", "nodad")
    certificate = (
        "-x509 -newkey rsa:2048 -noenc -keyout api.key -out api.crt -days 30 -subj /CN=api"
    )
    run("openssl", "req", *certificate.split(), "-addext", f"subjectAltName=IP:{API_ADDRESS}")
    token = secrets.token_hex(16)
    server = {"server": API_URL, "certificate-authority": "api.crt"}
    kubeconfig = {
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    Path("tokens").write_text(f"{token},admin,admin,system:masters\n")
    Path("kubeconfig").write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **kubeconfig}))
    Path("kubeconfig").chmod(0o600)


def daemon(line: str) -> None:
    words = line.split()
    with open(f"/var/log/{words[0]}.log", "w") as log:
        subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def start_containerd() -> None:
    daemon("containerd --config containerd.toml")
    wait("containerd starts", lambda: succeeds(lambda: run("ctr", "version")))


def start_kubelet(number: int, options: str = "") -> None:
    files = f"--config=kubelet.json --kubeconfig={STATE}/kubeconfig"
    daemon(f"kubelet {files} --node-ip={NETWORK.node(number)} {options}")


def start_kubernetes() -> None:
    start_containerd()
    daemon("etcd --data-dir=/var/lib/etcd --unsafe-no-fsync --logger=zap --log-level=warn")
    daemon(
        f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --secure-port=443
        --bind-address={API_ADDRESS} --advertise-address={API_ADDRESS}
        --service-cluster-ip-range={NETWORK.services} --tls-cert-file=api.crt
        --tls-private-key-file=api.key --token-auth-file=tokens --authorization-mode=RBAC
        --service-account-key-file=api.key --service-account-signing-key-file=api.key
        --service-account-issuer={API_URL} --allow-privileged
        --kubelet-preferred-address-types=InternalIP"""
    )
    wait("the API server starts", lambda: succeeds(lambda: api.request("GET", "/readyz")))
    client = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
    daemon(f"kube-scheduler {client}")
    daemon(
        f"""kube-controller-manager {client} --service-account-private-key-file=api.key
        --root-ca-file=api.crt --flex-volume-plugin-dir=/var/lib/volume-plugins"""
    )
    start_kubelet(1)
    provisioner.define_resources()
    wait("the node is ready", lambda: any(map(api.is_ready, api.items("nodes"))))
    wait("pods can be created", lambda: api.find("serviceaccounts", "default"))


def serve() -> None:
    os.chdir(STATE)
    configure()
    start_kubernetes()
    threading.Thread(target=dns.serve, daemon=True).start()
    Path("ready").touch()
    provisioner.serve()


def main() -> None:
    def stop(*_: object) -> None:
        # A process that waits for a FUSE reply cannot be killed.
        for device in set(martlet_mounts().values()):
            abort_connection(device)
        os._exit(0)

    # This process only collects orphans. The subprocess module could not wait beside it.
    if (child := os.fork()) == 0:
        try:
            serve()
        except BaseException:
            traceback.print_exc()
        os._exit(1)
    signal.signal(signal.SIGTERM, stop)
    if not (STATE / "kept").exists():
        threading.Thread(target=lambda: stop(sys.stdin.read()), daemon=True).start()
    while os.wait()[0] != child:
        pass
    stop()


if __name__ == "__main__":
    main()
