"""Notifiers against a mock of sendmail and a local web server."""

import email
import email.policy
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import threading
import time
from contextlib import ExitStack
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from support import CELL, FOLDER, PROGRAM, eventually, is_dead, martlet, outlast, pid

SECRET = "s3cr3t-T0KEN"
MAIL = FOLDER / "mail"
SENDMAIL = f"""#!/bin/sh
[ "$*" = "-i -- admin@example.org" ] || exit 64
cat >{MAIL}/.$$ && mv {MAIL}/.$$ {MAIL}/$(date +%s%N)
"""


def install_sendmail():
    MAIL.mkdir()
    (FOLDER / "bin").mkdir()
    (FOLDER / "bin/sendmail").write_text(SENDMAIL)
    (FOLDER / "bin/sendmail").chmod(0o755)
    os.environ.update(PATH=f"{FOLDER}/bin:{os.environ['PATH']}", no_proxy="*")


@cache
def parse(name):
    mail = email.message_from_bytes((MAIL / name).read_bytes(), policy=email.policy.strict)
    return str(mail["Subject"]), mail


def mails(words=""):
    names = sorted(name for name in os.listdir(MAIL) if name.isdigit())
    return [mail for subject, mail in map(parse, names) if words in subject]


class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status = self.server.status if self.path == f"/{SECRET}" else 404
        if status == 200:
            self.server.posts.append(body)
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_):
        pass


def web_server(certificate=None):
    server = ThreadingHTTPServer(("127.0.0.1", 0), Hook)
    server.status, server.posts = 200, []
    server.url = f"http{'s' if certificate else ''}://127.0.0.1:{server.server_port}/{SECRET}"
    if certificate:
        path = FOLDER / certificate
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj"
        names = [f"/CN={certificate}", "-addext", "subjectAltName=IP:127.0.0.1"]
        files = ["-keyout", f"{path}.key", "-out", path]
        subprocess.run([*request.split(), *names, *files], check=True, capture_output=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(path, f"{path}.key")
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


def to_do():
    return json.loads(martlet("status", "--json"))["to_do"]


def commands():
    install_sendmail()
    trusted, forged = web_server("trusted"), web_server("forged")
    os.environ["CURL_CA_BUNDLE"] = f"{FOLDER}/trusted"
    assert to_do() == ["snapshots", "notify", "key-copy"]
    assert SECRET not in martlet("notify", "add", f"http://example.org/{SECRET}", status=2)
    shown = martlet("notify", "add", "mailto:admin@example.org")
    shown += martlet("notify", "add", "-", input=trusted.url + "\n")
    shown += martlet("notify", "add", forged.url)
    os.kill(notifier := pid("notifier"), signal.SIGKILL)
    eventually("the notifier has ended", lambda: is_dead(notifier))
    martlet("up", CELL)

    shown += martlet("notify", "test", status=1)
    assert "cannot verify the server's TLS certificate" in shown and not forged.posts
    assert [mail["To"] for mail in mails("test message")] == ["admin@example.org"]
    assert ["test message" in post["text"] for post in trusted.posts] == [True]
    shown += martlet("health", status=1)
    assert "NOTIFY_FAILED: a message to receiver 3" in shown
    martlet("notify", "remove", 3)
    martlet("health")

    martlet("key", "new", "watch", "--monitor", "-o", monitor := FOLDER / "watch.key")
    martlet("notify", "add", "mailto:b", "--key", monitor, status=7)
    shown += martlet("notify", "list", "--json", "--key", monitor) + martlet("events")
    assert SECRET not in shown + "".join(log.read_text() for log in CELL.glob("*/log"))
    assert (CELL / "notifier/state").stat().st_mode & 0o077 == 0

    martlet("key", "check", CELL / "cell.key")
    martlet("decline", "snapshots")
    assert to_do() == []
    martlet("decline", "snapshots", "--undo")
    martlet("volume", "create", "/data")
    assert to_do() == ["snapshots"]
    martlet("snapshot", "schedule", "/data", "--daily", 1)
    assert to_do() == []


def free_ports(count):
    """The first of some consecutive ports below the ephemeral ones."""
    for first in range(20_000 + os.getpid() % 5_000, 30_000, count):
        with ExitStack() as stack:
            try:
                for port in range(first, first + count):
                    stack.enter_context(socket.socket()).bind(("127.0.0.1", port))
            except OSError:
                continue
            return first
    raise AssertionError("no free ports")


class Hosts:
    """Four hosts, laid out as the package does. The last one has no master."""

    def __init__(self):
        first = free_ports(20)
        self.ports = {number: first + 4 * number for number in (1, 2, 3, 4)}
        masters = [f"127.0.0.1:{self.ports[number]}" for number in (1, 2, 3)]
        self.peers = ",".join(f"{index}={name}" for index, name in enumerate(masters, 1))
        self.running = {}
        martlet("init", "--masters", ",".join(masters), "--key", FOLDER / "key")
        os.environ.update(MARTLET_CELL=",".join(masters), MARTLET_KEY=f"{FOLDER}/key")

    def start(self, number, *roles):
        home, port = FOLDER / f"host{number}", self.ports[number]
        server = "serve --segment-size 8MiB --listen 127.0.0.1"
        disks = " ".join(f"--disk {home}/disk{index}" for index in (1, 2, 3))
        lines = {
            "master": f"master {server}:{port} --id {number} --peers {self.peers}",
            "chunkserver": f"chunkserver {server}:{port + 1} --masters {self.peers} {disks} "
            f"--name host{number} --host host{number}",
            "notifier": f"notify serve --server {home}/chunkserver --server {home}/master",
        }
        home.mkdir(exist_ok=True)
        for role in roles or list(lines)[number == 4 :]:
            files = ["--dir", home / role, "--log", home / f"{role}.log"]
            self.running[number, role] = subprocess.Popen([PROGRAM, *lines[role].split(), *files])

    def kill(self, number, *roles):
        for host, role in list(self.running):
            if host == number and (not roles or role in roles):
                process = self.running.pop((host, role))
                process.kill()
                process.wait()

    def close(self):
        for number in self.ports:
            self.kill(number)


def health():
    return subprocess.run([PROGRAM, "health"], capture_output=True, text=True).stdout


def told(what, subject, count=1, limit=60):
    """Waits for a mail, and prints the time since the call."""
    start = time.monotonic()
    eventually(f"{what} is told", lambda: len(mails(subject)) >= count, limit)
    print(f"{what}: {time.monotonic() - start:.1f} s", flush=True)
    return mails(subject)[count - 1].get_content()


def faults():
    install_sendmail()
    hosts, hook = Hosts(), web_server()
    try:
        # The first notifier to reach the leader becomes the sender.
        for number in hosts.ports:
            hosts.start(number, *["master", "chunkserver"][number == 4 :])
        eventually("the cell is healthy", lambda: "MARTLET OK" in health())
        martlet("put", PROGRAM, "/file")
        martlet("notify", "add", "mailto:admin@example.org")
        martlet("notify", "add", hook.url)
        eventually("the lack of a notifier is shown", lambda: "no notifier runs" in health())
        assert "no notifier runs" in martlet("notify", "test", status=1) + martlet("status")
        hosts.start(1, "notifier")
        eventually("it has checked in", lambda: "no notifier runs" not in health())
        martlet("notify", "test")
        for number in (2, 3, 4):
            hosts.start(number, "notifier")
        for step in (maintenance, failed_disks, dead_leader, no_quorum):
            step(hosts, hook)
    finally:
        hosts.close()
        print(*(mail["Subject"] for mail in mails()), sep="\n")


def maintenance(hosts, _):
    martlet("maintenance", "start", "host4")
    hosts.kill(4, "chunkserver")
    outlast("the wait of a warning", 45)
    hosts.start(4, "chunkserver")
    eventually("the server is back", lambda: "down" not in martlet("chunkserver", "list"))
    martlet("maintenance", "end", "host4")
    assert len(mails()) == 1


def failed_disks(hosts, _):
    shutil.move(FOLDER / "host4/disk1", FOLDER / "pulled1")
    text = told("a failed disk", "WARNING DISK_FAILED", limit=90)
    assert f"host4/1: host host4, directory {FOLDER}/host4/disk1" in text, text
    shutil.move(FOLDER / "host4/disk2", FOLDER / "pulled2")
    assert "(now also host4/2)" in told("a second one", "WARNING DISK_FAILED", 2, limit=90)


def dead_leader(hosts, _):
    """The sender dies too, so the message takes the longest way."""
    # This returns once the masters have stored the last message, which would otherwise be repeated.
    martlet("notify", "test")
    known = len(mails())
    leader = json.loads(martlet("status", "--json"))["leader"]
    hosts.kill(leader, "master")
    hosts.kill(1, "notifier")
    for number in (1, 2, 3):
        hosts.kill(number, "chunkserver")
    text = told("a critical fault, with the death of the leader and the sender", "CRITICAL")
    assert "MASTER_DOWN" in text and "SERVER_DOWN" in text, text
    assert not any("DISK_FAILED" in mail.get_content() for mail in mails()[known:])
    hosts.start(leader, "master")
    hosts.start(1, "notifier")
    for number in (1, 2, 3):
        hosts.start(number, "chunkserver")

    # The server cannot use these paths, as it cannot use a bare mount point.
    hosts.kill(4, "chunkserver")
    for name in ("disk1", "disk2"):
        (FOLDER / "host4" / name).touch()
    hosts.start(4, "chunkserver")
    eventually("the disks are still named", lambda: "disk: host4/2: host host4" in health())
    assert f"{FOLDER}/host4/disk2" in martlet("explain", "host4/2")
    assert martlet("events").count("has failed or is missing: host host4") == 2


def no_quorum(hosts, hook):
    for number in (1, 2):
        hosts.kill(number, "master")
    assert "next: start" in told("the loss of the quorum", "CRITICAL NO_QUORUM")
    outlast("the turn of any other host", 30)
    assert len(mails("NO_QUORUM")) == 1
    for number in (1, 2):
        hosts.start(number, "master")
    told("its end", "ENDED NO_QUORUM", limit=120)

    hook.status, hook.posts = 500, []
    hosts.close()
    hosts.start(4, "notifier")
    told("the loss, by a lone host after its reboot", "CRITICAL NO_QUORUM", 2, limit=90)
    log = FOLDER / "host4/notifier.log"
    eventually("the webhook has failed", lambda: "HTTP status 500" in log.read_text())
    hook.status = 200
    eventually("it is repeated", lambda: any("NO_QUORUM" in post["title"] for post in hook.posts))
