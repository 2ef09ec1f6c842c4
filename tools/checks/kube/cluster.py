"""Start, enter and remove the cluster, from the host."""

import hashlib
import os
import shutil
import signal
import subprocess
from pathlib import Path

from . import packages
from .base import ENVIRONMENT, STATE, Failure, run, succeeds, wait

TOOLS = Path(__file__).resolve().parents[2]
NAMESPACES = ["--mount", "--net", "--pid", "--uts", "--ipc", "--cgroup"]


def own_cgroup() -> Path:
    """The folder of this process in the cgroup2 hierarchy."""
    mounts = [line.split() for line in Path("/proc/self/mounts").read_text().splitlines()]
    top = next((fields[1] for fields in mounts if fields[2] == "cgroup2"), None)
    if top is None:
        raise Failure("the cluster needs a mounted cgroup2 file system")
    return Path(top + Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip())


class Cluster:
    def __init__(self, folder: Path) -> None:
        self.packages, self.state = folder / "packages", folder / "cluster"
        self.logs = folder / "logs"
        self.keeper: subprocess.Popen[bytes] | None = None

    @property
    def cgroup(self) -> Path:
        return Path((self.state / "cgroup").read_text())

    @property
    def pid(self) -> int | None:
        """The first process of the running cluster. Its cgroup tells it from a reused pid."""
        try:
            pid = (self.state / "pid").read_text().strip()
            members = (self.cgroup / "node/cgroup.procs").read_text().split()
        except FileNotFoundError:
            return None
        return int(pid) if pid in members else None

    def start(self, outlives_caller: bool, is_ipv6: bool) -> None:
        self.remove()
        packages.download(self.packages)
        self.state.mkdir(mode=0o700)
        packages.write_test_image(self.packages, self.state / "test.oci.tar")
        # The new group has no controllers, and so changes no limit of the host.
        name = "martlet-kubernetes-" + hashlib.sha256(bytes(self.state)).hexdigest()[:8]
        (self.state / "cgroup").write_text(str(own_cgroup() / name))
        self.cgroup.mkdir(exist_ok=True)
        if outlives_caller:
            (self.state / "kept").touch()
        if is_ipv6:
            (self.state / "ipv6").touch()
        command = ["unshare", *NAMESPACES, "--fork", "--propagation=private", "bash"]
        isolate = str(TOOLS / "checks/kube/isolate.sh")
        folders = [str(folder) for folder in (TOOLS, self.packages, self.state)]
        with (self.state / "node.log").open("w") as log:
            # A cluster that is not kept ends when its standard input closes.
            keeper = self.keeper = subprocess.Popen(
                self.joining(self.cgroup, [*command, isolate, *folders]),
                env=ENVIRONMENT,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        ready = self.state / "ready"
        wait("the cluster starts", lambda: ready.exists() or keeper.poll() is not None, limit=1200)
        if not ready.exists():
            raise Failure("the cluster did not start:\n" + (self.state / "node.log").read_text())

    @staticmethod
    def joining(cgroup: Path, command: list[str]) -> list[str]:
        return ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(cgroup), *command]

    def command(self, *words: str) -> list[str]:
        """The command line that runs `words` on the node."""
        if self.pid is None:
            raise Failure("no cluster is running; start one with --keep")
        variables = {**ENVIRONMENT, "TERM": os.environ.get("TERM", "dumb")}
        enter = ["nsenter", f"--target={self.pid}", *NAMESPACES, f"--wdns={STATE}", "env", "-i"]
        enter += [f"{name}={value}" for name, value in variables.items()]
        return self.joining(self.cgroup / "node", [*enter, *words])

    def load_images(self) -> None:
        """Build Martlet's image, and import it together with that of the tests."""
        built = subprocess.run([TOOLS / "image", self.state], stdout=subprocess.PIPE, text=True)
        if built.returncode:
            raise Failure("tools/image has failed")
        for archive in ("test.oci.tar", Path(built.stdout.strip()).name):
            run(*self.command("ctr", "--namespace=k8s.io", "images", "import", archive))

    def remove(self) -> None:
        """End all processes, and delete everything but the logs."""
        if pid := self.pid:
            os.kill(pid, signal.SIGTERM)
        if (self.state / "cgroup").exists() and self.cgroup.exists():
            events, kill = self.cgroup / "cgroup.events", self.cgroup / "cgroup.kill"

            def await_end() -> None:
                wait("the cluster's processes end", lambda: "populated 0" in events.read_text(), 60)

            if not (pid and succeeds(await_end)):
                kill.write_text("1")
                await_end()
            for folder, _, _ in os.walk(self.cgroup, topdown=False):
                os.rmdir(folder)
        if self.keeper:
            self.keeper.wait()
        if (self.state / "var/log").exists():
            shutil.rmtree(self.logs, ignore_errors=True)
            (self.state / "node.log").rename(self.state / "var/log/node.log")
            (self.state / "var/log").rename(self.logs)
        if self.state.exists():
            run("rm", "-rf", "--one-file-system", self.state)
