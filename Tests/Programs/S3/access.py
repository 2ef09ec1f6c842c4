"""What access keys, modes and ACLs allow."""

import json
import os
import re
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from lib.s3_client import Client
from stage import CELL, MIB, OWNER, equal, eventually, martlet, noise, quick, refused, run

DENIED = (403, "AccessDenied")
UNKNOWN = "InvalidAccessKeyId"
STRANGER = "2000:2000"
PRIVATE = {"x-amz-acl": "private"}


def client(stage, *options, **more):
    name, key = stage.new_key(*options, **more)
    return name, Client(stage.s3.port, key)


def shared_bucket(stage):
    """A bucket, and a client of its owner, with which others can read."""
    bucket, (_, s3) = stage.bucket(create=False), client(stage, "--umask", "022")
    s3("PUT", bucket.path).ok()
    return bucket, s3


def modes(bucket, *names):
    return [(bucket.folder / name).stat().st_mode & 0o777 for name in names]


def upload_parts(s3, path, *parts, headers=()):
    """A part is its content, or the path of its source. Gaps in the numbers force a copy."""
    upload = s3("POST", path, query={"uploads": ""}, headers=headers).ok().texts("UploadId")[0]
    tags = {}
    for number, part in enumerate(parts, 1):
        if isinstance(part, bytes):
            tags[number] = s3.upload_part(path, upload, number, part)
        elif part:
            query = {"uploadId": upload, "partNumber": str(number)}
            copied = s3("PUT", path, query=query, headers={"x-amz-copy-source": part}).ok()
            tags[number] = copied.texts("ETag")[0]
    s3.complete(path, upload, tags).ok()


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
    run("chmod", "-R", "o+rX", bucket.folder)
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
def private_by_default(stage):
    bucket, s3, (_, stranger) = stage.bucket(), stage.s3, client(stage, owner=STRANGER)
    s3("PUT", bucket / "d/a", b"content").ok()
    s3("PUT", bucket / "copy", headers={"x-amz-copy-source": bucket / "d/a"}).ok()
    upload_parts(s3, bucket / "parts", b"content")
    equal(modes(bucket, "", "d", "d/a", "copy", "parts"), [0o700] * 2 + [0o600] * 3)
    for path, query in (bucket / "copy", {}), (bucket.path, {}), (bucket.path, {"acl": ""}):
        refused(stranger("GET", path, query=query), *DENIED)
    assert bucket.name not in stranger("GET", "/").ok().texts("Buckets/Bucket/Name")

    # A default ACL shares what is put or copied into its directory, except private objects.
    team = stage.bucket()
    run("setfacl", "-m", "u:2000:rwx,d:u:2000:rwx", team.folder)
    s3("PUT", team / "d/put", b"content").ok()
    s3("PUT", team / "copy", headers={"x-amz-copy-source": bucket / "d/a"}).ok()
    s3("PUT", team / "closed", b"content", headers=PRIVATE).ok()
    s3("PUT", team / "closed", b"again").ok()
    s3("PUT", team / "its-copy", headers={"x-amz-copy-source": team / "closed"}).ok()
    keys = "d/put", "copy", "closed", "its-copy"
    equal([stranger("GET", team / key).status for key in keys], [200, 200, 403, 403])
    run("setfacl", "-m", "u:2000:-,u:2001:r", team.folder / "copy")
    s3("PUT", team / "copy", b"again").ok()
    refused(stranger("GET", team / "copy"), *DENIED)

    # The owner of a bucket reads the upload of another user only if that user asks for it.
    bucket.folder.chmod(0o777)
    granted = {"x-amz-acl": "bucket-owner-full-control"}
    stranger("PUT", bucket / "own", b"content").ok()
    stranger("PUT", bucket / "in/put", b"content", headers=granted).ok()
    upload_parts(stranger, bucket / "up/parts", None, b"content", headers=granted)
    keys = "own", "in/put", "up/parts"
    equal([s3("GET", bucket / key).status for key in keys], [403, 200, 200])
    equal(modes(bucket, *keys), [0o600, 0o640, 0o640])
    stranger("PUT", bucket / "own", query={"acl": ""}, headers=granted).ok()
    s3("GET", bucket / "own").ok()


@quick
def private_stays_closed(stage):
    """The ACL `private` overrides a key's umask, and outlasts copies and new uploads (G20)."""
    (bucket, s3), closed = shared_bucket(stage), stage.bucket(create=False)
    s3("PUT", closed.path, headers=PRIVATE).ok()
    for key in "open", "later", "itself":
        s3("PUT", bucket / key, b"content").ok()
    s3("PUT", bucket / "later", query={"acl": ""}, headers=PRIVATE).ok()
    s3("PUT", bucket / "later", b"again").ok()
    s3("PUT", bucket / "put", b"content", headers=PRIVATE).ok()
    upload_parts(s3, bucket / "put", b"again")
    upload_parts(s3, bucket / "parts", b"content", headers=PRIVATE)
    upload_parts(s3, bucket / "gaps", None, b"content", headers=PRIVATE)
    upload_parts(s3, bucket / "part-copy", bucket / "put")
    for key, source, more in [
        ("copy", "put", {}),
        ("closed-copy", "open", PRIVATE),
        ("open-copy", "open", {}),
        ("itself", "itself", PRIVATE | {"x-amz-metadata-directive": "REPLACE"}),
    ]:
        s3("PUT", bucket / key, headers={"x-amz-copy-source": bucket / source, **more}).ok()
    found = {name: modes(bucket, name)[0] for name in bucket.files()}
    equal(found, dict.fromkeys(found, 0o600) | {"open": 0o644, "open-copy": 0o644})

    assert b"AuthenticatedUsers" in s3("GET", bucket.path, query={"acl": ""}).ok().body
    with stage.gateway("--lenient") as gateway:
        Client(gateway.port, s3.key)("PUT", bucket.path, query={"acl": ""}, headers=PRIVATE).ok()
    equal(modes(bucket, "") + modes(closed, ""), [0o700, 0o700])
    assert b"AuthenticatedUsers" not in s3("GET", bucket.path, query={"acl": ""}).ok().body


@quick
def closed_snapshots(stage):
    """An object that is closed now is closed in its snapshots (V38)."""
    (bucket, s3), (_, stranger) = shared_bucket(stage), client(stage, owner=STRANGER)
    martlet("volume", "create", stage.root + bucket.path)
    keys = "closed", "d/a", "open", "replaced"
    for key in keys:
        s3("PUT", bucket / key, b"content").ok()
    martlet("snapshot", "create", stage.root + bucket.path, "old")
    s3("PUT", bucket / "closed", query={"acl": ""}, headers=PRIVATE).ok()
    s3("PUT", bucket / "replaced", b"new", headers=PRIVATE).ok()
    (bucket.folder / "d").chmod(0o700)
    for reader, statuses in (stranger, [403, 403, 200, 403]), (s3, [200] * 4):
        equal([reader("GET", bucket / f".snapshots/old/{key}").status for key in keys], statuses)
    listed = stranger("GET", bucket.path, query={"prefix": ".snapshots/old/"}).ok()
    equal([tag.endswith('-1"') for tag in listed.texts("Contents/ETag")], [True, False, True])


@quick
def umask_and_grants(stage):
    (bucket, s3), (_, stranger) = shared_bucket(stage), client(stage, owner=STRANGER)
    _, discreet = client(stage, "--umask", "027")
    discreet("PUT", bucket / "d/a", b"content").ok()
    upload_parts(discreet, bucket / "parts", b"x")
    s3("PUT", bucket / "open", b"content").ok()

    def readers(key):
        grants = s3("GET", bucket / key, query={"acl": ""}).ok()
        s3("PUT", bucket / key, grants.body, {"acl": ""}).ok()
        grantee = "AccessControlList/Grant/Grantee/"
        return grants.texts(grantee + "ID") + [uri[39:] for uri in grants.texts(grantee + "URI")]

    equal(modes(bucket, "d", "d/a", "parts", "open"), [0o750, 0o640, 0o640, 0o644])
    equal(
        (readers("open"), readers("d/a")), (["1000", "AuthenticatedUsers"], ["1000", "group:1000"])
    )
    listed = stranger("GET", bucket.path, query={"delimiter": "/"}).ok()
    equal((listed.texts("Contents/Key"), listed.texts("CommonPrefixes")), (["open", "parts"], []))
    s3("PUT", bucket / "open", query={"acl": ""}, headers=PRIVATE).ok()
    equal((modes(bucket, "open"), readers("open")), ([0o600], ["1000"]))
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
    (bucket, s3), (_, stranger) = shared_bucket(stage), client(stage, owner=STRANGER)
    for key in "public", "private", "closed/a", "shared/a":
        s3("PUT", bucket / key, b"content").ok()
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
    (bucket, s3), (_, stranger) = shared_bucket(stage), client(stage, owner=STRANGER)
    s3("PUT", bucket / "secret/a", b"content").ok()
    (bucket.folder / "secret").chmod(0o700)
    s3("DELETE", bucket / "secret/a").ok()
    s3("PUT", bucket / "secret/b", b"content").ok()
    refused(stranger("GET", bucket / "secret/b"), *DENIED)


@quick
def upload_to_own_directory(stage):
    """An upload in parts needs no more rights than a PUT."""
    bucket, (_, member) = stage.bucket(), client(stage, owner=STRANGER)
    bucket.folder.chmod(0o755)
    martlet("mkdir", "--owner", STRANGER, f"{stage.root}{bucket.path}/team")
    upload_parts(member, bucket / "team/a", b"content")
    equal(bucket.files(), {"team": None, "team/a": b"content"})


@quick
def gateway_with_gateway_key(stage):
    bucket, file = stage.bucket(volume=[]), stage.folder / "gateway.key"
    martlet("key", "new", stage.folder.name, "--gateway", "--path", stage.root, "-o", file)
    trust = ssl.create_default_context(cadata=martlet("key", "authority", "--name", "127.0.0.1"))
    trust.verify_flags |= ssl.VERIFY_X509_STRICT
    with stage.gateway("--key", file) as gateway:
        owner = Client(gateway.port, stage.key, trust)
        for key in "a/own", "foreign":
            owner("PUT", bucket / key, b"content").ok()
        owner("PUT", "/ruled", headers={"x-amz-object-ownership": "BucketOwnerEnforced"}).ok()
        martlet("snapshot", "create", stage.root + bucket.path, "old")
        equal(owner("GET", bucket / ".snapshots/old/foreign").ok().body, b"content")
        # A key works at once, although the gateway has never heard of it.
        name, key = stage.new_key(path=f"{stage.root}{bucket.path}/a")
        tenant = Client(gateway.port, key)
        equal(tenant.keys(bucket.path), ["a/own"])
        refused(tenant("GET", bucket / "foreign"), *DENIED)
        forged = Client(gateway.port, key._replace(secret_key="0" * 40))
        refused(forged("GET", bucket / "a/own"), 403, "SignatureDoesNotMatch")
        martlet("key", "revoke", name)
        refused(tenant("GET", bucket / "a/own"), 403, UNKNOWN)
        wider = Client(gateway.port, stage.new_key(path="/")[1])
        refused(wider("GET", bucket / "foreign"), 403, UNKNOWN)


@quick
def gateway_with_client_key(stage):
    bucket, (name, key) = stage.bucket(), stage.new_key()
    file = stage.folder / name
    printed = json.loads(martlet("s3", "credentials", name, "--json", "--key", file))
    equal((printed["access_key"], printed["secret_key"]), key)
    # The secret is no part of the key file, so it cannot mount.
    assert key.secret_key[:16] not in file.read_text()
    with stage.gateway("--key", file, root="/") as gateway:
        Client(gateway.port, key)("PUT", bucket / "a", b"content").ok()
        refused(Client(gateway.port, stage.key)("GET", bucket / "a"), 403, "InvalidAccessKeyId")
        # This gateway cannot store the setting, and so creates no bucket (G16).
        owned = {"x-amz-object-ownership": "BucketOwnerEnforced"}
        refused(Client(gateway.port, key)("PUT", "/owned", headers=owned), *DENIED)
        assert not (stage.files / "owned").exists()
    equal(bucket.files(), {"a": b"content"})
    # The S3 secret is not the secret of the key file.
    assert key.secret_key not in file.read_text() + (CELL / "cell.key").read_text()
