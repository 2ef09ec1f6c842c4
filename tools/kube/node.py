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
from .base import API_ADDRESS, NODE_ADDRESS, PACKAGES, STATE, TEST_IMAGE, run, succeeds, wait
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
cni.conf_dir = "{STATE}/cni"
"""
# Pods have no default route.
ADDRESSES = {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "10.96.0.0/24"}]}
BRIDGE = {"type": "bridge", "bridge": "pods", "isGateway": True, "ipam": ADDRESSES}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "address": NODE_ADDRESS,
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [NODE_ADDRESS],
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


def configure() -> None:
    socket.sethostname("node-1")
    # The API server binds the address of its Service, so no kube-proxy is needed.
    network = f"""link set lo up
        address add {API_ADDRESS}/32 dev lo
        link add pods up type bridge
        address add {NODE_ADDRESS}/24 dev pods
"""
    run("ip", "-batch", "-", given=network)
    certificate = (
        "-x509 -newkey rsa:2048 -noenc -keyout api.key -out api.crt -days 30 -subj /CN=api"
    )
    run("openssl", "req", *certificate.split(), "-addext", f"subjectAltName=IP:{API_ADDRESS}")
    token = secrets.token_hex(16)
    server = {"server": f"https://{API_ADDRESS}", "certificate-authority": "api.crt"}
    kubeconfig = {
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    Path("cni").mkdir()
    for name, text in {
        "tokens": f"{token},admin,admin,system:masters\n",
        "kubeconfig": json.dumps({"apiVersion": "v1", "kind": "Config", **kubeconfig}),
        "containerd.toml": CONTAINERD,
        "cni/pods.conflist": json.dumps(
            {"cniVersion": "0.4.0", "name": "pods", "plugins": [BRIDGE]}
        ),
        "kubelet.json": json.dumps(KUBELET),
    }.items():
        Path(name).write_text(text)
    Path("kubeconfig").chmod(0o600)


def daemon(line: str) -> None:
    words = line.split()
    with open(f"/var/log/{words[0]}.log", "w") as log:
        subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def start_kubernetes() -> None:
    daemon("containerd --config containerd.toml")
    daemon("etcd --data-dir=/var/lib/etcd --unsafe-no-fsync --logger=zap --log-level=warn")
    daemon(
        f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --secure-port=443
        --bind-address={API_ADDRESS} --advertise-address={API_ADDRESS}
        --service-cluster-ip-range=10.96.0.0/24 --tls-cert-file=api.crt
        --tls-private-key-file=api.key --token-auth-file=tokens --authorization-mode=RBAC
        --service-account-key-file=api.key --service-account-signing-key-file=api.key
        --service-account-issuer=https://{API_ADDRESS} --allow-privileged
        --kubelet-preferred-address-types=InternalIP"""
    )
    wait("the API server starts", lambda: succeeds(lambda: api.request("GET", "/readyz")))
    client = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
    daemon(f"kube-scheduler {client}")
    daemon(
        f"""kube-controller-manager {client} --service-account-private-key-file=api.key
        --root-ca-file=api.crt --flex-volume-plugin-dir=/var/lib/volume-plugins"""
    )
    daemon(f"kubelet --config=kubelet.json --kubeconfig=kubeconfig --node-ip={NODE_ADDRESS}")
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
