"""`up --s3`, `key new --s3`, `s3 credentials`, and the options of `s3 serve`."""

import json
import os
import re
import shlex
import signal
import socket
import ssl
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from clients import AWS
from lib.s3_client import Client, Connection, Key, Request
from stage import (
    CELL,
    MIB,
    OWNER,
    PATIENCE,
    PROGRAM,
    equal,
    eventually,
    martlet,
    noise,
    quick,
    refused,
    run,
)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def exported(output):
    lines = re.findall(r"^ *export (.*)", output, re.MULTILINE)
    return dict(word.split("=", 1) for line in lines for word in shlex.split(line))


def key_in(output):
    variables = exported(output)
    return Key(variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"])


def is_listening(port):
    with suppress(ConnectionError), Connection(port):
        return True
    return False


def new_folder(stage):
    """The cleanup of the Swift suite finds cells only beside its own."""
    return CELL.with_name(stage.new_name(stage.folder.name))


@contextmanager
def small_cell(cell, port, *options):
    """Yields the output of `up`."""
    small = ["--masters", 1, "--chunkservers", 1, "--segment-size", "8MiB", "--deadline", PATIENCE]
    try:
        yield martlet("up", cell, "--s3", port, *small, *options)
    finally:
        if cell.exists():
            martlet("down", cell, "--destroy")


@quick
def up(stage):
    cell, mount = new_folder(stage), new_folder(stage)
    with socket.create_server(("127.0.0.1", 0)) as busy:
        port = busy.getsockname()[1]
        assert "in use" in martlet("up", cell, "--s3", port, status=1)
    assert "1 to 65535" in martlet("up", cell, "--s3", 65536, status=2)
    assert not cell.exists()
    with small_cell(cell, port, "--mount", mount) as output:
        environment, s3 = stage.environment(**exported(output)), Client(port, key_in(output))
        equal(environment["AWS_ENDPOINT_URL"], f"http://127.0.0.1:{port}")
        run(AWS, "s3", "mb", "s3://first", env=environment)
        run(AWS, "s3", "cp", __file__, "s3://first/a", env=environment)
        equal((mount / "s3/first/a").read_text(), Path(__file__).read_text())
        (mount / "s3/first/a").write_text("changed")

        assert "another port" in martlet("up", cell, "--s3", free_port(), status=1)
        equal(key_in(martlet("up", cell, "--s3", port)), s3.key)
        os.kill(int((cell / "pids/s3").read_text()), signal.SIGKILL)
        equal(json.loads(martlet("up", cell, "--json"))["s3_port"], port)
        equal(s3("GET", "/first/a").ok().body, b"changed")

        martlet("key", "revoke", "s3", "--cell", cell)
        martlet("down", cell)
        assert not is_listening(port)
        with socket.create_server(("127.0.0.1", port)):
            assert "choose another with --s3" in martlet("up", cell, status=3)
        assert "export" not in martlet("up", cell)
        equal(s3("GET", "/first/a").status, 403)


def rotation(stage):
    """Both secrets work until the rotation of the cell key is finished."""
    cell, port = new_folder(stage), free_port()
    with small_cell(cell, port) as output:
        old = Client(port, key_in(output))
        old("PUT", "/bucket").ok()
        martlet("key", "rotate", "--cell", cell)
        new = Client(port, key_in(martlet("s3", "credentials", "s3", "--cell", cell)))
        assert new.key.access_key == old.key.access_key and new.key != old.key
        eventually("the new secret works", lambda: new("PUT", "/bucket/a", b"a").status == 200)
        old("GET", "/bucket/a").ok()
        finish = [PROGRAM, "key", "rotate", "--finish", "--cell", cell]
        eventually("it ends", lambda: subprocess.run(finish, capture_output=True).returncode == 0)
        eventually("the old secret fails", lambda: old("GET", "/bucket/a").status == 403)
        eventually("the new one writes", lambda: new("PUT", "/bucket/a", b"b").status == 200)


def full_cell(stage):
    cell, port = new_folder(stage), free_port()
    with small_cell(cell, port, "--capacity", "96MiB") as output:
        s3 = Client(port, key_in(output))
        s3("PUT", "/bucket").ok()
        s3("PUT", "/bucket/old", b"old").ok()
        refused(s3("PUT", "/bucket/old", noise(200 * MIB)), 507, "InsufficientStorage")
        equal((s3.keys("/bucket"), s3("GET", "/bucket/old").body), (["old"], b"old"))
        eventually("there is room", lambda: s3("PUT", "/bucket/new", noise(MIB)).status == 200)
        query = {"uploadId": s3.create_upload("/bucket/old"), "partNumber": "1"}
        refused(s3("PUT", "/bucket/old", noise(200 * MIB), query=query), 507, "InsufficientStorage")
        # A client reports every 5 s.
        for _ in range(7):
            time.sleep(1)
            listing = json.loads(martlet("client", "list", "--json", "--cell", cell))
            equal({client["lost_files"] for client in listing}, {0})


@quick
def keys(stage):
    name, file = stage.new_name(stage.folder.name), stage.scratch() / "key"
    new = ["key", "new", name, "-o", file, "--path", stage.root, "--s3"]
    for owner, text in [
        ("1000", "USER:GROUP"), ("1000:", "USER:GROUP"), ("1:2:3", "USER:GROUP"),
        ("4294967295:1", "neither a user"), ("1:no such", "neither a group"),
        ("0:1000", "--no-root-squash"), ("1000:root", "--no-root-squash"),
    ]:  # fmt: skip
        assert text in martlet(*new, owner, status=2), owner
    assert name in martlet("s3", "credentials", name, status=8) and not file.exists()

    key = key_in(martlet(*new, "daemon:1234"))
    equal(key_in(martlet("s3", "credentials", name)), key)
    listed = {each["name"]: each for each in json.loads(martlet("key", "list", "--json"))["keys"]}
    fields = [listed[name][f"s3_{field}"] for field in ("access_key", "user", "group")]
    equal(fields, [key.access_key, 1, 1234])
    martlet("mkdir", "-p", "--owner", "1:1234", stage.root)
    equal(stage.files.stat().st_uid, OWNER)
    assert "1:1234" in martlet("key", "list")
    Client(stage.s3.port, key)("GET", "/").ok()

    martlet("key", "new", f"{name}-plain", "--path", "/", "-o", file.with_name("plain"))
    assert "--s3" in martlet("s3", "credentials", f"{name}-plain", status=1)
    assert "client key" in martlet("s3", "credentials", f"{name}-plain", "--key", file, status=7)


@quick
def bad_options(stage):
    serve, listen = ["s3", "serve", "--root"], ["--listen", "127.0.0.1:0"]
    assert "/missing" in martlet(*serve, "/missing", *listen, status=8)
    assert "--listen" in martlet(*serve, stage.root, "--listen", "no port", status=2)
    assert "--tls-key" in martlet(*serve, stage.root, *listen, "--tls-cert", __file__, status=2)
    busy = f"127.0.0.1:{stage.s3.port}"
    assert busy in martlet(*serve, stage.root, "--listen", busy, status=1)


@quick
def certificates_and_domains(stage):
    bucket, folder = stage.bucket(), stage.scratch()

    def issue():
        words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test "
        words += "-addext subjectAltName=IP:127.0.0.1 -keyout key -out certificate"
        run("openssl", *words.split(), cwd=folder)
        return ssl.create_default_context(cafile=folder / "certificate")

    def is_served(trust):
        with suppress(ssl.SSLCertVerificationError):
            return Client(gateway.port, stage.key, trust)("HEAD", bucket.path).ok()

    first, files = issue(), ["--tls-cert", folder / "certificate", "--tls-key", folder / "key"]
    with stage.gateway(*files, "--domain", "s3.example") as gateway:
        assert is_served(first)
        second = issue()
        eventually("the new certificate is served", lambda: is_served(second))
        assert not is_served(first)
        s3, host = Client(gateway.port, stage.key), f"s3.example:{gateway.port}"
        s3("PUT", "/a/b", b"hosted", headers={"host": f"{bucket.name}.{host}"}).ok()
        equal(s3("GET", bucket / "a/b", headers={"host": host}).ok().body, b"hosted")


@quick
def monitoring_and_shutdown(stage):
    bucket, log, port = stage.bucket(), stage.scratch() / "access", free_port()

    def fetch(path):
        with Connection(port) as connection:
            return connection.exchange(Request("GET", path, {}, {"host": "127.0.0.1"}))

    with stage.gateway("--access-log", log, "--metrics", f"127.0.0.1:{port}") as gateway:
        s3, key = Client(gateway.port, stage.key), 'quote" and\nline'
        eventually("the gateway is ready", lambda: fetch("/ready").status == 200)
        s3("PUT", bucket / key, b"content").ok()
        counted = re.compile(rb'^martlet_s3_request_seconds_count{.*"PutObject"} 1$', re.MULTILINE)
        eventually("the request is counted", lambda: counted.search(fetch("/metrics").body))
        with s3.connect() as connection:
            expect = {"expect": "100-continue"}
            connection.send(s3.signed("PUT", bucket / "last", 4, headers=expect).head())
            equal(connection.receive().status, 100)
            gateway.process.terminate()
            eventually("the port is closed", lambda: not is_listening(gateway.port))
            connection.send(b"last")
            connection.receive().ok()
        equal(gateway.process.wait(PATIENCE), 0)
    equal(bucket.files(), {key: b"content", "last": b"last"})
    entries = [json.loads(line) for line in log.read_text().splitlines()]
    equal([(each["key"], each["status"]) for each in entries], [(key, 200), ("last", 200)])
    assert stage.key.secret_key not in log.read_text()
