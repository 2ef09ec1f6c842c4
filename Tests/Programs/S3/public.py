"""Requests without a key: what a policy opens, health checks, and floods."""

import os
import resource
from contextlib import ExitStack, suppress

from lib.s3_client import Client
from stage import (
    MIB,
    OWNER,
    UPLOADS,
    anonymous,
    equal,
    eventually,
    martlet,
    noise,
    open_bucket,
    quick,
    refused,
    run,
)
from support import stopped

DENIED = (403, "AccessDenied")


@quick
def prefix(stage):
    bucket, s3, other = stage.bucket(), stage.s3, stage.other
    for key in "site/a", "private":
        s3("PUT", bucket / key, b"content").ok()
    closed = anonymous(other, "GET", bucket / "site/a")
    refused(closed, *DENIED)
    equal(anonymous(other, "GET", "/missing/a").texts("Message"), closed.texts("Message"))
    open_bucket(s3, bucket, "site/").ok()
    equal(anonymous(other, "GET", bucket / "site/a", headers={"range": "bytes=3-"}).body, b"tent")
    anonymous(other, "HEAD", bucket / "site/a").ok()
    listed = anonymous(other, "GET", bucket.path, {"prefix": "site/"}).ok()
    equal((listed.texts("Contents/Key"), listed.texts("Contents/Owner")), (["site/a"], []))
    refused(anonymous(other, "GET", bucket / "site/missing"), 404, "NoSuchKey")
    refused(anonymous(other, "GET", bucket / "site/../private"), 404, "NoSuchKey")
    with bucket.unchanged():
        for path in bucket / "private", bucket / "missing", bucket.path, "/":
            refused(anonymous(other, "GET", path), *DENIED)
        for method in "PUT", "DELETE", "POST":
            refused(anonymous(other, method, bucket / "site/a"), *DENIED)
    page = {"response-content-type": "text/html"}
    refused(anonymous(other, "GET", bucket / "site/a", page), 400, "InvalidRequest")
    assert b"AllUsers" in s3("GET", bucket / "site/a", query={"acl": ""}).body
    # The policy holds for other keys too, and for what they upload.
    stranger = Client(s3.port, stage.new_key(owner="2000:2000")[1])
    equal([stranger("GET", bucket / key).status for key in ("site/a", "private")], [200, 403])
    (bucket.folder / "site").chmod(0o777)
    bucket.folder.chmod(0o711)
    stranger("PUT", bucket / "site/d/b", headers={"x-amz-copy-source": bucket / "site/a"}).ok()
    equal(anonymous(other, "GET", bucket / "site/d/b").ok().body, b"content")
    # A policy from a Windows editor is stored without its byte order mark.
    stored = s3("GET", bucket.path, query={"policy": ""}).ok().body
    s3("PUT", bucket.path, "\ufeff".encode() + stored, {"policy": ""}).ok()
    equal(s3("GET", bucket.path, query={"policy": ""}).ok().body, stored)
    for _ in range(2):
        s3("DELETE", bucket.path, query={"policy": ""}).ok()
    refused(anonymous(other, "GET", bucket / "site/a"), *DENIED)


@quick
def closed_files(stage):
    bucket, s3 = stage.bucket(volume=[]), stage.s3
    for key in "open", "foreign", "removed":
        s3("PUT", bucket / key, b"content").ok()
    os.chown(bucket.folder / "foreign", 2000, 2000)
    # The bucket's owner could read these, but has made them in a mount.
    (bucket.folder / "folder").mkdir()
    for name in "mode", "list", "folder/a":
        (bucket.folder / name).write_text("content")
    for name in "mode", "list", "folder":
        os.chown(bucket.folder / name, OWNER, OWNER)
    martlet("snapshot", "create", stage.root + bucket.path, "old")
    s3("DELETE", bucket / "removed").ok()
    upload = s3.create_upload(bucket / "unfinished")
    s3.upload_part(bucket / "unfinished", upload, 1, b"content")
    (bucket.folder / "mode").chmod(0o640)
    (bucket.folder / "folder").chmod(0o750)
    (bucket.folder / "link").symlink_to("mode")
    run("setfacl", "-m", "u:65534:r,o::-", bucket.folder / "list")
    open_bucket(s3, bucket).ok()
    # A change of their metadata does not open them.
    s3("DELETE", bucket / "mode", query={"tagging": ""}).ok()
    itself = {"x-amz-copy-source": bucket / "mode", "x-amz-metadata-directive": "REPLACE"}
    refused(s3("PUT", bucket / "mode", headers=itself), *DENIED)
    refused(s3("PUT", bucket / "folder/", b""), *DENIED)
    for query in {}, {"delimiter": "/"}:
        listed = anonymous(s3, "GET", bucket.path, query).ok()
        equal(listed.texts("Contents/Key") + listed.texts("CommonPrefixes/Prefix"), ["open"])
    for key in "mode", "list", "folder/a", "foreign", ".snapshots/old/removed":
        refused(anonymous(s3, "GET", bucket / key), *DENIED)
    for key in "link", "unfinished", f"{UPLOADS}/{upload}/data.tmp":
        refused(anonymous(s3, "GET", bucket / key), 404)
    for hidden in ".snapshots/", ".snapshots/old/", ".snap", "folder/", UPLOADS + "/":
        assert b"<Key>" not in anonymous(s3, "GET", bucket.path, {"prefix": hidden}).body, hidden
    # A renamed bucket is closed, because its policy names another.
    bucket.folder.rename(stage.files / "renamed")
    refused(anonymous(s3, "GET", "/renamed/open"), *DENIED)


@quick
def restored(stage):
    """A restore brings back the objects and the mode, but not a policy that was deleted."""
    bucket, s3 = stage.bucket(volume=[]), stage.s3
    s3("PUT", bucket / "a", b"content").ok()
    open_bucket(s3, bucket).ok()
    mode = bucket.folder.stat().st_mode
    martlet("snapshot", "create", stage.root + bucket.path, "open")
    s3("DELETE", bucket.path, query={"policy": ""}).ok()
    s3("DELETE", bucket / "a").ok()
    bucket.folder.chmod(0o750)
    martlet("snapshot", "restore", stage.root + bucket.path, "open")
    equal(s3("GET", bucket / "a").body, b"content")
    refused(anonymous(s3, "GET", bucket / "a"), *DENIED)
    equal(bucket.folder.stat().st_mode, mode)


@quick
def only_the_owner(stage):
    """Whoever may write to a bucket still cannot open it (G16)."""
    bucket, (_, key) = stage.bucket(), stage.new_key(owner="2000:2000")
    bucket.folder.chmod(0o777)
    refused(open_bucket(Client(stage.s3.port, key), bucket), *DENIED)
    open_bucket(stage.s3, bucket).ok()
    (name,) = os.listxattr(bucket.folder)
    # The user has no right to the folders above the mount.
    command = "python3", "-c", f"import os; os.removexattr('.', '{name}')"
    system = {"PATH": "/usr/bin"}
    assert "not permitted" in run(*command, status=1, user=2000, cwd=bucket.folder, env=system)


@quick
def content_types(stage):
    bucket, s3 = stage.bucket(), stage.s3
    open_bucket(s3, bucket).ok()
    s3("PUT", bucket / "put.html").ok()
    for name in "i.html", "I.PNG", "unknown.xyz":
        (bucket.folder / name).write_text("content")
    s3("PUT", bucket / "copy", headers={"x-amz-copy-source": bucket / "i.html"}).ok()
    names = "i.html", "I.PNG", "copy", "unknown.xyz", "put.html"
    types = [anonymous(s3, "GET", bucket / name).ok().headers["content-type"] for name in names]
    equal(types, ["text/html", "image/png", "text/html"] + ["application/octet-stream"] * 2)


@quick
def health(stage):
    with stage.gateway("--deadline", 1) as gateway:
        s3 = Client(gateway.port, stage.key)
        for path in "/.martlet/ready", "/minio/health/cluster":
            eventually("it is ready", lambda path=path: anonymous(s3, "GET", path).status == 200)
        with stopped("master"):
            eventually("it is not", lambda: anonymous(s3, "HEAD", "/.martlet/ready").status == 503)
            anonymous(s3, "GET", "/minio/health/live").ok()
    martlet("ls", "/")


def flood(stage):
    """Stalled anonymous downloads and silent connections leave room for a key (G19)."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (8192, 8192))
    bucket, s3 = stage.bucket(), stage.s3
    s3("PUT", bucket / "large", noise(32 * MIB)).ok()
    open_bucket(s3, bucket).ok()
    with ExitStack() as stack:
        statuses = []
        for _ in range(1100):
            connection = stack.enter_context(s3.connect())
            connection.send(s3.unsigned("GET", bucket / "large").head())
            statuses.append(connection.receive_head().status)
        equal(statuses, [200] * 1024 + [503] * 76)
        for _ in range(3500):
            with suppress(ConnectionError):
                stack.enter_context(s3.connect()).send(b"GET /")
        s3("PUT", bucket / "signed", b"content").ok()
        equal(len(s3("GET", bucket / "large").ok().body), 32 * MIB)
    eventually("it serves again", lambda: anonymous(s3, "GET", bucket / "signed").status == 200)
