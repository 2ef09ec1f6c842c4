"""What access keys, modes and ACLs allow."""

import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from s3_client import Client
from stage import CELL, MIB, OWNER, equal, eventually, martlet, noise, quick, refused, run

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
    martlet("mkdir", outside := f"{stage.root}-outside")
    refused(client(stage, path=outside)[1]("GET", own / "a"), *DENIED)


@quick
def one_prefix(stage):
    bucket, s3 = stage.bucket(volume=[]), stage.s3
    for key in "a/b/own", "a/b2/foreign", "a/foreign":
        s3("PUT", bucket / key, b"content").ok()
    martlet("snapshot", "create", stage.root + bucket.path, "old")
    foreign = s3.create_upload(bucket / "a/foreign")
    name, tenant = client(stage, path=f"{stage.root}{bucket.path}/a/b")
    upload = tenant.create_upload(path := bucket / "a/b/new/parts")
    equal(tenant("GET", bucket.path, query={"uploads": ""}).texts("Upload/UploadId"), [upload])
    tenant.complete(path, upload, {1: tenant.upload_part(path, upload, 1, b"parts")}).ok()
    for prefix in "", "a/", "a/b", "a/b/":
        equal(tenant.keys(bucket.path, {"prefix": prefix}), ["a/b/new/parts", "a/b/own"])
    equal(
        tenant("GET", bucket.path, query={"delimiter": "/"}).texts("CommonPrefixes/Prefix"), ["a/"]
    )
    for method in "HEAD", "PUT":
        tenant(method, bucket.path).ok()
    for key in "a/foreign", "a/b2/foreign", "missing", "a/b/.snapshots/old/own":
        refused(tenant("GET", bucket / key), *DENIED)
        refused(tenant("PUT", path, headers={"x-amz-copy-source": bucket / key}), *DENIED)
    for query in {"prefix": "a/b2"}, {"prefix": "b"}, {"policy": ""}:
        refused(tenant("GET", bucket.path, query=query), *DENIED)
    refused(tenant("DELETE", bucket / "a/foreign", query={"uploadId": foreign}), *DENIED)
    refused(tenant("DELETE", bucket.path, query={"lifecycle": ""}), *DENIED)
    refused(tenant("DELETE", bucket.path), *DENIED)
    check_no_writes(tenant, bucket, "a/foreign", path)

    # No deletion removes the directory of a key (G9).
    for key in "a/b/own", "a/b/new/parts", "a/b/":
        s3("DELETE", bucket / key).ok()
    s3("PUT", bucket / "a/b/").ok()
    s3("DELETE", bucket / "a/b/").ok()
    equal(tenant.keys(bucket.path), [])
    tenant("PUT", bucket / "a/b/again", b"content").ok()

    with tenant.connect() as connection:
        head = tenant.signed("PUT", path, 2, headers={"expect": "100-continue"}).head()
        connection.send(head)
        equal(connection.receive().status, 100)
        martlet("key", "revoke", name)
        connection.send(b"xx")
        refused(connection.receive(), 403, UNKNOWN)
    equal(s3.keys(bucket.path, {"prefix": "a/b/"}), ["a/b/again"])


@quick
def removed_bucket(stage):
    bucket = stage.bucket()
    name, tenant = client(stage, path=stage.root + bucket.path)
    tenant("HEAD", bucket.path).ok()
    for method in "DELETE", "PUT":
        stage.s3(method, bucket.path).ok()
    for port in stage.s3.port, stage.other.port:
        response = Client(port, tenant.key)("PUT", bucket / "a")
        refused(response, *DENIED)
        assert b"has been removed" in response.body, response
    assert re.search(rf"{name} .*\(removed\)", martlet("key", "list"))


def many_keys(stage, count=40):
    """Most of these keys share the gateway's session, with the same rights and limits (G18)."""
    bucket, foreign, data = stage.bucket(volume=[]), stage.bucket(), noise(2 * MIB)
    stage.s3("PUT", bucket / "a", data).ok()
    martlet("snapshot", "create", stage.root + bucket.path, "old")
    keys = [stage.new_key(path=stage.root + bucket.path, owner=STRANGER) for _ in range(count)]
    with stage.gateway() as gateway:
        users = [Client(gateway.port, key) for _, key in keys]
        with ExitStack() as stack, ThreadPoolExecutor(32) as pool:
            connections = [stack.enter_context(user.connect()) for user in users]
            for user, connection in zip(users, connections, strict=True):
                connection.send(user.signed("GET", bucket / "a").head())
            equal({each.receive_head().status for each in connections}, {200})
            assert all(pool.map(lambda each: each.reader.read(len(data)) == data, connections))
        for user in users[:: count // 40]:
            refused(user("GET", foreign.path), *DENIED)
            refused(user("DELETE", bucket / "a"), *DENIED)
        for (name, _), user in list(zip(keys, users, strict=True))[-5:]:
            martlet("key", "revoke", name)
            refused(user("GET", bucket / "a"), 403)
        for user in users[-15:-5]:
            user("HEAD", bucket / ".snapshots/old/a").ok()


@quick
def umask_and_grants(stage):
    bucket, s3, (_, stranger) = stage.bucket(), stage.s3, client(stage, owner=STRANGER)
    _, discreet = client(stage, "--umask", "027")
    discreet("PUT", bucket / "d/a", b"content").ok()
    upload = discreet.create_upload(path := bucket / "parts")
    discreet.complete(path, upload, {1: discreet.upload_part(path, upload, 1, b"x")}).ok()
    s3("PUT", bucket / "open", b"content").ok()

    def modes(*names):
        return [(bucket.folder / name).stat().st_mode & 0o777 for name in names]

    def readers(key):
        grants = s3("GET", bucket / key, query={"acl": ""}).ok()
        s3("PUT", bucket / key, grants.body, {"acl": ""}).ok()
        grantee = "AccessControlList/Grant/Grantee/"
        return grants.texts(grantee + "ID") + [uri[39:] for uri in grants.texts(grantee + "URI")]

    equal(modes("d", "d/a", "parts", "open"), [0o750, 0o640, 0o640, 0o644])
    equal(
        (readers("open"), readers("d/a")), (["1000", "AuthenticatedUsers"], ["1000", "group:1000"])
    )
    listed = stranger("GET", bucket.path, query={"delimiter": "/"}).ok()
    equal((listed.texts("Contents/Key"), listed.texts("CommonPrefixes")), (["open", "parts"], []))
    s3("PUT", bucket / "open", query={"acl": ""}, headers={"x-amz-acl": "private"}).ok()
    equal((modes("open"), readers("open")), ([0o600], ["1000"]))
    digest = s3("HEAD", bucket / "open").headers["etag"]
    assert digest not in stranger("GET", bucket.path).texts("Contents/ETag")
    run("setfacl", "-m", "u:2000:r", bucket.folder / "open")
    assert digest in stranger("GET", bucket.path).texts("Contents/ETag")

    # A copy to itself changes only the metadata.
    os.chown(bucket.folder / "open", 3000, 3001)
    run("setfacl", "-m", "u:1000:r", bucket.folder / "open")
    before = run("getfacl", bucket.folder / "open")
    copy = {"x-amz-copy-source": bucket / "open", "x-amz-metadata-directive": "REPLACE"}
    s3("PUT", bucket / "open", headers=copy).ok()
    equal(
        (run("getfacl", bucket.folder / "open"), readers("open")),
        (before, ["3000", "1000", "2000"]),
    )
    discreet("DELETE", bucket / "d/a").ok()
    assert not (bucket.folder / "d").exists()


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
