"""The cell, its gateways and keys, and the assertions that the cases share."""

import json
import os
import random
import re
import signal
import ssl
import subprocess
import tempfile
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from lib.s3_client import Client, Key

PROGRAM = os.environ["MARTLET"]
CELL = Path(os.environ["MARTLET_CELL"])
MOUNT = CELL.parent / "mnt"
PATIENCE = int(os.environ.get("PATIENCE", 180))
MIB = 1 << 20
UPLOADS = ".martlet-uploads"
OWNER = 1000


def quick(case):
    """Marks a case that runs when its module is named."""
    case.is_quick = True
    return case


def noise(size, seed=0):
    return random.Random(seed).randbytes(size)


def run(*words, status=0, **options):
    """Returns standard output, or standard error if the command must fail."""
    words = list(map(str, words))
    result = subprocess.run(words, capture_output=True, text=True, timeout=600, **options)
    assert result.returncode == status, (words, result.returncode, result.stderr, result.stdout)
    return result.stderr if status else result.stdout


def martlet(*words, **options):
    return run(PROGRAM, *words, **options)


def eventually(what, holds, limit=PATIENCE):
    end = time.monotonic() + limit
    while not (result := holds()):
        assert time.monotonic() < end, f"timed out until {what}"
        time.sleep(0.02)
    return result


def equal(found, expected, *context):
    assert found == expected, f"{found!r:.600} != {expected!r:.600} {context}"


def refused(response, status, *codes):
    """Without codes, any S3 error code is accepted."""
    assert response.status == status and response.code, (status, codes, response)
    assert not codes or response.code in codes, (codes, response)


class Gateway:
    def __init__(self, log, options):
        self.log, self.options, self.port = log, options, 0
        self.start()

    def start(self):
        words = [PROGRAM, "s3", "serve", "--listen", f"127.0.0.1:{self.port}", *self.options]
        with self.log.open("ab") as log:
            offset = log.tell()
            self.process = subprocess.Popen(words, stdout=log, stderr=log)

        def announced():
            assert self.process.poll() is None, self.log.read_text()[:1500]
            return re.search(rb"serving /\S* on \S*127.0.0.1:(\d+)", self.log.read_bytes()[offset:])

        self.port = int(eventually("the gateway listens", announced)[1])

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()


class Bucket:
    """`bucket / key` is the path of a request, and `bucket.folder` its directory in the mount."""

    def __init__(self, name, folder):
        self.name, self.path, self.folder = name, f"/{name}", folder

    def __truediv__(self, key):
        return f"{self.path}/{key}"

    def files(self):
        """All names in the mount, with the content of regular files. Uploads are left out."""
        # A gateway may sweep the uploads at any time, so the walk must not enter them.
        tops = [path for path in self.folder.glob("*") if not path.name.startswith(UPLOADS)]
        below = [path for top in tops if not top.is_symlink() for path in top.rglob("*")]
        return {
            str(path.relative_to(self.folder)): (
                path.read_bytes() if path.is_file() and not path.is_symlink() else None
            )
            for path in tops + below
        }

    @contextmanager
    def unchanged(self):
        before = self.files()
        yield
        equal(self.files(), before)


class Stage:
    """A new root with two gateways. `s3` and `other` are their clients, and `secure` uses HTTPS."""

    def __init__(self, cleanup):
        self.folder = Path(tempfile.mkdtemp(prefix="s3-", dir=CELL.parent))
        self.root, self.names = f"/{self.folder.name}", 0
        self.files = MOUNT / self.folder.name
        martlet("mkdir", "--owner", f"{OWNER}:{OWNER}", self.root)
        self.key = self.new_key()[1]
        self.authority = self.folder / "ca.pem"
        self.authority.write_text(martlet("key", "authority"))
        self.gateways = [cleanup.enter_context(self.gateway()) for _ in range(2)]
        self.s3, self.other = (Client(each.port, self.key) for each in self.gateways)
        trust = ssl.create_default_context(cafile=self.authority)
        self.secure = Client(self.s3.port, self.key, trust)

    def new_name(self, stem):
        self.names += 1
        return f"{stem}-{self.names}"

    def gateway(self, *options, root=None):
        log = self.folder / f"{self.new_name('gateway')}.log"
        return Gateway(log, ["--root", root or self.root, *map(str, options)])

    def new_key(self, *options, path=None, owner=f"{OWNER}:{OWNER}"):
        """Returns the name and the credentials. The key's file is `folder / name`."""
        name = self.new_name(self.folder.name)
        options = ["--path", path or self.root, "--s3", owner, "-o", self.folder / name, *options]
        martlet("key", "new", name, *options)
        printed = json.loads(martlet("s3", "credentials", name, "--json"))
        return name, Key(printed["access_key"], printed["secret_key"])

    def bucket(self, *, volume=None, create=True):
        """`volume` has the options of `martlet volume create`."""
        name = self.new_name("bucket")
        if create:
            self.s3("PUT", f"/{name}").ok()
        if volume is not None:
            martlet("volume", "create", f"{self.root}/{name}", "--yes", *volume)
        return Bucket(name, self.files / name)

    def scratch(self):
        return Path(tempfile.mkdtemp(dir=self.folder))

    def endpoint(self, scheme="http", gateway=0):
        return f"{scheme}://127.0.0.1:{self.gateways[gateway].port}"

    def environment(self, **more):
        """The whole environment of a client program: no proxy, profile or instance metadata."""
        return {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder),
            "LANG": "C.UTF-8",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ACCESS_KEY_ID": self.key.access_key,
            "AWS_SECRET_ACCESS_KEY": self.key.secret_key,
            **more,
        }

    def check_gateways(self):
        equal([each.process.poll() for each in self.gateways], [None, None], "a gateway has ended")

    def log_tails(self):
        return "".join(each.log.read_text(errors="replace")[-600:] for each in self.gateways)


def anonymous(client, method, path, query=None, headers=None):
    return client.send(client.unsigned(method, path, 0, query or {}, headers or {}))


def open_bucket(client, bucket, prefix="", lists=True):
    """Sets the policy of `mc anonymous set download`."""
    arn, allow = f"arn:aws:s3:::{bucket.name}", {"Effect": "Allow", "Principal": {"AWS": ["*"]}}
    statements = [allow | {"Action": ["s3:GetObject"], "Resource": [f"{arn}/{prefix}*"]}]
    if lists:
        condition = {"Condition": {"StringEquals": {"s3:prefix": [prefix]}}} if prefix else {}
        statements.append(allow | {"Action": ["s3:ListBucket"], "Resource": [arn]} | condition)
    document = json.dumps({"Version": "2012-10-17", "Statement": statements}).encode()
    return client("PUT", bucket.path, document, {"policy": ""})


def block_access(client, bucket, *flags):
    """Sets a public access block in which only these flags are true."""
    body = "".join(f"<{flag}>true</{flag}>" for flag in flags)
    document = f"<PublicAccessBlockConfiguration>{body}</PublicAccessBlockConfiguration>"
    return client("PUT", bucket.path, document.encode(), {"publicAccessBlock": ""})


def peak_memory(gateway):
    status = Path(f"/proc/{gateway.process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) << 10


def server_pids(prefix):
    return [int(file.read_text()) for file in sorted((CELL / "pids").glob(prefix + "*"))]


@contextmanager
def killing(stage, seed):
    """Kills and restarts one gateway or server after the other. Yields the list of victims."""
    chance, ended, victims, failures = random.Random(seed), threading.Event(), [], []

    def kill_one():
        kind = ("gateway", "master", "gateway", "chunkserver")[len(victims) % 4]
        victims.append(kind)
        if kind == "gateway":
            gateway = chance.choice(stage.gateways)
            gateway.kill()
            gateway.start()
        else:
            with suppress(ProcessLookupError):
                os.kill(chance.choice(server_pids(kind)), signal.SIGKILL)
            ended.wait(chance.uniform(0, 2))
            martlet("up", CELL, "--deadline", PATIENCE)

    def kill_all():
        try:
            while not ended.wait(chance.uniform(0.2, 1.5)):
                kill_one()
        except Exception as error:
            failures.append(error)

    thread = threading.Thread(target=kill_all)
    thread.start()
    try:
        yield victims
    finally:
        ended.set()
        thread.join()
        if failures:
            raise failures[0]
