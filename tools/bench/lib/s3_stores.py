"""Martlet and SeaweedFS as S3 stores with three replicas, on the loopback interface over TCP."""

import json
import os
import re
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from . import daemons
from .local_cell import run
from .s3_client import Client, Key, UnexpectedResponse
from .s3_loads import SmallObjects

HOST = "127.0.0.1"


def wait(what: str, probe: Callable[[], object], seconds: float = 120) -> None:
    """Repeat the probe until it returns a true value without an error."""
    deadline, failure = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            if probe():
                return
        except (OSError, subprocess.CalledProcessError, UnexpectedResponse) as error:
            failure = error
        time.sleep(0.1)
    raise TimeoutError(f"waited {seconds:.0f} s for {what}: {failure}")


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    with suppress(subprocess.TimeoutExpired):
        process.wait(3)
    process.kill()
    process.wait()


class Store:
    """The processes of one store. `cleanup` stops them."""

    client: Client

    def __init__(self, program: str, folder: Path, cleanup: ExitStack) -> None:
        self.program, self.folder, self.cleanup = program, folder, cleanup
        self.pids = folder / "pids"
        self.pids.mkdir(parents=True)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def spawn(self, name: str, *words: str | Path) -> None:
        with (self.folder / f"{name}.log").open("ab") as log:
            self.processes[name] = process = subprocess.Popen(
                [self.program, *words], cwd=self.folder, stdout=log, stderr=log
            )
        self.cleanup.callback(stop, process)
        daemons.record(self.pids / name, process.pid)

    def await_bucket(self) -> None:
        client, bucket = self.client, "/bench"
        wait(bucket, lambda: client("HEAD", bucket).status == 200 or client("PUT", bucket).ok())
        # A store that has just started may fail its first concurrent writes.
        wait(f"the first objects in {bucket}", lambda: SmallObjects(client, f"{bucket}/probe", 200))

    def settle(self) -> None:
        daemons.settle([self.pids], limit=20, window=0.3)

    def syncs(self, action: Callable[[], object]) -> Counter[str]:
        """Count the calls that make data durable during an action, for each kind of process."""
        calls = "fsync,fdatasync,syncfs,msync,write,pwrite64,pwritev,pwritev2"
        with ExitStack() as stack:
            for name, process in self.processes.items():
                words = ["-f", "-s0", f"-etrace={calls}", f"-o{self.folder}/{name}.trace"]
                tracer = stack.enter_context(
                    subprocess.Popen(["strace", *words, f"-p{process.pid}"], stderr=subprocess.PIPE)
                )
                stack.callback(tracer.send_signal, signal.SIGINT)
                if not tracer.stderr or b"attached" not in (line := tracer.stderr.readline()):
                    raise OSError(f"strace cannot attach to {name}: {line!r}")
            action()
        counts: Counter[str] = Counter()
        for name, process in self.processes.items():
            trace = (self.folder / f"{name}.trace").read_text()
            synchronous = synchronous_descriptors(process.pid)
            counts[name.rstrip("0123456789")] += sum(
                "sync" in call or first in synchronous
                for call, first in re.findall(r"^\d+ +(\w+)\((\w+)", trace, re.MULTILINE)
            )
        return counts


def synchronous_descriptors(pid: int) -> set[str]:
    found = set()
    for file in Path(f"/proc/{pid}/fdinfo").iterdir():
        with suppress(FileNotFoundError):
            if int(re.findall(r"flags:\s+(\d+)", file.read_text())[0], 8) & os.O_DSYNC:
                found.add(file.name)
    return found


class Martlet(Store):
    """Three masters, three chunk servers, a gateway and a mount."""

    PORT = 9000

    def __init__(self, program: str, folder: Path, cleanup: ExitStack, host: str = HOST) -> None:
        """The cell listens on `host`, and uses TLS unless that is a loopback address."""
        super().__init__(program, folder, cleanup)
        masters = [f"{host}:741{number}" for number in "123"]
        peers = ",".join(f"{number}={address}" for number, address in enumerate(masters, 1))
        os.environ.update(MARTLET_CELL=",".join(masters), MARTLET_KEY=str(folder / "cell.key"))
        self("init", "--masters", ",".join(masters), "--key", folder / "cell.key")
        for n in "123":
            self.spawn(
                f"master{n}", "master", "serve", f"--dir=master{n}", f"--id={n}",
                f"--listen={host}:741{n}", f"--peers={peers}",
            )  # fmt: skip
            self.spawn(
                f"chunkserver{n}", "chunkserver", "serve", f"--dir=chunks{n}",
                f"--listen={host}:742{n}", f"--masters={peers}",
            )  # fmt: skip
        wait("three chunk servers", lambda: self("chunkserver", "list").count(b":742") >= 3)
        self("mkdir", "/s3")
        options = ["--path=/s3", "--s3=0:0", "--no-root-squash", "-o", str(folder / "bench.key")]
        self("key", "new", "bench", *options)
        printed = json.loads(self("s3", "credentials", "bench", "--json"))
        self.client = Client(self.PORT, Key(printed["access_key"], printed["secret_key"]))
        self.restart_gateway()
        self.await_bucket()
        self.mount = folder / "mnt"
        self.mount.mkdir()
        self.spawn("mount", "mount", "--foreground", ",".join(masters), self.mount)
        wait("the mount", self.mount.is_mount)

    def __call__(self, *words: str | Path) -> bytes:
        return run(self.program, *words)

    def restart_gateway(self) -> None:
        if "gateway" in self.processes:
            stop(self.processes["gateway"])
        self.spawn("gateway", "s3", "serve", "--root=/s3", f"--listen={HOST}:{self.PORT}")
        wait("the gateway", lambda: self.client("GET", "/").ok())

    def written(self) -> int:
        """The bytes that the chunk servers have sent to their disks, once they are idle."""
        self.settle()
        files = (Path(f"/proc/{pid}/io") for pid in daemons.chunk_servers(self.pids))
        return sum(int(re.findall(r"\nwrite_bytes: (\d+)", file.read_text())[0]) for file in files)


class SeaweedFS(Store):
    """One master, three volume servers, and a filer with its S3 gateway."""

    PORT = 8333

    def __init__(self, program: str, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(program, folder, cleanup)
        self.client = Client(self.PORT, Key("bench", "bench-secret"))
        credentials = {"accessKey": "bench", "secretKey": self.client.key.secret_key}
        identity = {"name": "bench", "credentials": [credentials], "actions": ["Admin"]}
        (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
        for name in ("master", "volume1", "volume2", "volume3", "filer"):
            (folder / name).mkdir()
        address, master = [f"-ip={HOST}", f"-ip.bind={HOST}"], f"-master={HOST}:9333"
        self.spawn(
            "master", "master", *address, "-mdir=master", "-peers=none", "-telemetry=false",
            "-defaultReplication=002",
        )  # fmt: skip
        for n in "123":
            options = [f"-dir=volume{n}", f"-port=808{n}", "-max=100", "-preStopSeconds=0"]
            self.spawn(f"volume{n}", "volume", *address, master, *options)
        self.spawn(
            "filer", "filer", *address, master, "-defaultStoreDir=filer", "-localSocket=filer.sock",
            "-s3", f"-s3.port={self.PORT}", "-s3.config=s3.json", "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock",
        )  # fmt: skip
        self.await_bucket()
        copies = [len(list(folder.glob(f"volume{n}/bench_*.dat"))) for n in "123"]
        if len(set(copies)) != 1 or not copies[0]:
            raise OSError(f"SeaweedFS does not keep three replicas; its servers have {copies}")
