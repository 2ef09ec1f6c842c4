"""What access keys, modes and ACLs allow."""

import json
import os

from s3_client import Client
from stage import CELL, OWNER, equal, eventually, martlet, quick, refused, run

DENIED = (403, "AccessDenied")
UNKNOWN = "InvalidAccessKeyId"
STRANGER = "2000:2000"


def client(stage, *options, **more):
    name, key = stage.new_key(*options, **more)
    return name, Client(stage.s3.port, key)


def check_no_writes(s3, bucket, key, source):
    """Each kind of change is denied."""
    tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
    with bucket.unchanged():
        for path in bucket / key, bucket / "new", bucket / "new/key":
            refused(s3("PUT", path, b"x"), *DENIED)
            refused(s3("PUT", path, headers={"x-amz-copy-source": source}), *DENIED)
            refused(s3("POST", path, query={"uploads": ""}), *DENIED)
        refused(s3("DELETE", bucket / key), *DENIED)
        refused(s3("PUT", bucket / key, tags, {"tagging": ""}), *DENIED)


@quick
def read_only(stage):
    bucket, empty, (_, reader) = stage.bucket(), stage.bucket(), client(stage, "--read-only")
    for key in "a", "source":
        stage.s3("PUT", bucket / key, b"content").ok()
    equal(reader("GET", bucket / "a").ok().body, b"content")
    equal(reader.keys(bucket.path), ["a", "source"])
    check_no_writes(reader, bucket, "a", bucket / "source")
    refused(reader("PUT", "/new-bucket"), *DENIED)
    refused(reader("DELETE", empty.path), *DENIED)


@quick
def one_bucket(stage):
    own, foreign = stage.bucket(), stage.bucket()
    stage.s3("PUT", foreign / "secret", b"secret").ok()
    _, tenant = client(stage, path=stage.root + own.path)
    tenant("PUT", own / "a", b"own").ok()
    equal(own.files(), {"a": b"own"})
    equal(tenant("GET", "/").ok().texts("Buckets/Bucket/Name"), [own.name])
    refused(tenant("GET", foreign / "secret"), *DENIED)
    refused(tenant("GET", foreign.path), *DENIED)
    refused(tenant("PUT", own / "b", headers={"x-amz-copy-source": foreign / "secret"}), *DENIED)
    refused(tenant("PUT", "/new-bucket"), *DENIED)
    check_no_writes(tenant, foreign, "secret", own / "a")
    # A key for any other directory reaches nothing.
    stage.s3("PUT", own / "inner/a", b"inner").ok()
    _, inner = client(stage, path=f"{stage.root}{own.path}/inner")
    for path in own / "a", own / "inner/a", "/inner/a":
        refused(inner("GET", path), 403)


@quick
def revocation_and_expiry(stage):
    bucket = stage.bucket()
    (revoked, first), (expired, second) = client(stage), client(stage)
    for s3 in first, second:
        s3("PUT", bucket / "a", b"content").ok()
    martlet("key", "revoke", revoked)
    martlet("key", "renew", expired, "--for", "1s", "-o", stage.folder / expired)
    for s3 in first, second:
        eventually("the key is refused", lambda s3=s3: s3("GET", bucket / "a").status == 403)
        with bucket.unchanged():
            refused(s3("PUT", bucket / "a", b"x"), 403)
            refused(Client(stage.other.port, s3.key)("GET", bucket / "a"), 403, UNKNOWN)
        eventually("the cause is named", lambda s3=s3: s3("GET", bucket / "a").code == UNKNOWN)
    martlet("key", "renew", expired, "--for", "1h", "-o", stage.folder / expired)
    eventually("the renewed key works", lambda: second("GET", bucket / "a").status == 200)


@quick
def modes_and_lists(stage):
    bucket, (_, stranger) = stage.bucket(), client(stage, owner=STRANGER)
    for key in "public", "private", "closed/a", "shared/a":
        stage.s3("PUT", bucket / key, b"content").ok()
    for name, mode in ("public", 0o100644), ("closed", 0o40755):
        found = (bucket.folder / name).stat()
        equal((found.st_mode, found.st_uid, found.st_gid), (mode, OWNER, OWNER))
    (bucket.folder / "private").chmod(0o600)
    (bucket.folder / "closed").chmod(0o700)
    stranger("GET", bucket / "public").ok()
    for key in "private", "closed/a", "closed/missing":
        refused(stranger("GET", bucket / key), *DENIED)
    assert b"closed/a" not in stranger("GET", bucket.path).body
    check_no_writes(stranger, bucket, "public", bucket / "closed/a")

    run("setfacl", "-m", "u:2000:r", bucket.folder / "private")
    run("setfacl", "-m", "u:2000:rwx,d:u:2000:rwx,d:u:1000:rwx,d:o::-", bucket.folder / "shared")
    stranger("GET", bucket / "private").ok()
    stranger("PUT", bucket / "shared/deep/b", b"inherited").ok()
    found = (bucket.folder / "shared/deep/b").stat()
    equal((found.st_uid, found.st_mode & 7), (2000, 0))
    equal(stage.s3("GET", bucket / "shared/deep/b").ok().body, b"inherited")
    closed = {"x-amz-copy-source": bucket / "closed/a"}
    refused(stranger("PUT", bucket / "shared/copy", headers=closed), *DENIED)
    os.chmod(bucket.folder / "shared", 0o1775)
    refused(stranger("DELETE", bucket / "shared/a"), *DENIED)
    refused(stranger("PUT", bucket / "shared/a", b"x"), *DENIED)


@quick
def restricted_directory_stays(stage):
    bucket, (_, stranger) = stage.bucket(), client(stage, owner=STRANGER)
    stage.s3("PUT", bucket / "secret/a", b"content").ok()
    (bucket.folder / "secret").chmod(0o700)
    stage.s3("DELETE", bucket / "secret/a").ok()
    stage.s3("PUT", bucket / "secret/b", b"content").ok()
    refused(stranger("GET", bucket / "secret/b"), *DENIED)


@quick
def upload_to_own_directory(stage):
    """An upload in parts needs no more rights than a PUT."""
    bucket, (_, member) = stage.bucket(), client(stage, owner=STRANGER)
    martlet("mkdir", "--owner", STRANGER, f"{stage.root}{bucket.path}/team")
    path = bucket / "team/a"
    upload = member.create_upload(path)
    member.complete(path, upload, {1: member.upload_part(path, upload, 1, b"content")}).ok()
    equal(bucket.files(), {"team": None, "team/a": b"content"})


@quick
def gateway_with_client_key(stage):
    bucket, (name, key) = stage.bucket(), stage.new_key()
    file = stage.folder / name
    printed = json.loads(martlet("s3", "credentials", name, "--json", "--key", file))
    equal((printed["access_key"], printed["secret_key"]), key)
    with stage.gateway("--key", file, root="/") as gateway:
        Client(gateway.port, key)("PUT", bucket / "a", b"content").ok()
        refused(Client(gateway.port, stage.key)("GET", bucket / "a"), 403, "InvalidAccessKeyId")
    equal(bucket.files(), {"a": b"content"})
    # The S3 secret is not the secret of the key file.
    assert key.secret_key not in file.read_text() + (CELL / "cell.key").read_text()
