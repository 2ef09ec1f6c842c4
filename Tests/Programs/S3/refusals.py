"""Invalid names, documents and headers, the limits, and a cell that cannot take a write."""

import json
import os
import random
import resource
import socket
from contextlib import ExitStack, suppress
from urllib.parse import quote

from digests import checksum
from lib.s3_client import Client, Signer
from stage import (
    MIB,
    OWNER,
    UPLOADS,
    block_access,
    equal,
    eventually,
    martlet,
    noise,
    peak_memory,
    quick,
    refused,
)
from support import stopped

ATTRIBUTE = "user.martlet.s3"


def client_error(response):
    assert 400 <= response.status < 500 and response.code, response


def post_delete(client, bucket, document):
    headers = {"content-md5": checksum("md5", document)}
    return client("POST", bucket.path, document, {"delete": ""}, headers)


def delete_document(*keys):
    objects = "".join(f"<Object><Key>{key}</Key></Object>" for key in keys)
    return f"<Delete>{objects}</Delete>".encode()


@quick
def names(stage):
    bucket, neighbour, s3 = stage.bucket(), stage.bucket(), stage.s3
    for path in bucket / "file", bucket / "folder/file", neighbour / "secret":
        s3("PUT", path, b"content").ok()
    outside = f"../{neighbour.name}/secret"
    with bucket.unchanged(), neighbour.unchanged():
        for key in [
            outside, "folder/../../x", "..", ".", "./a", "a/./b", "a//b", "/a", "a/..", "nul\0",
            "n" * 256, "new/" + "n" * 256, "file/below", "file/new/below", "folder", "marker/",
            f"{UPLOADS}/x",
        ]:  # fmt: skip
            client_error(s3("PUT", bucket / key, b"x"))
            client_error(
                s3("PUT", bucket / key, headers={"x-amz-copy-source": bucket / "file"})
            )
        refused(
            s3("PUT", bucket / "/".join(["k" * 204] * 5 + ["k"])),
            400,
            "KeyTooLongError",
        )
        for encoded in (
            outside,
            quote(outside, safe=""),
            outside.replace(".", "%2E"),
            "%FF",
            "%zz",
        ):
            for method in "GET", "PUT":
                request = s3.unsigned(method, bucket.path)
                request.path += "/" + encoded
                client_error(s3.send(request.sign(Signer(s3.key))))
            client_error(
                s3("PUT", bucket / "a", headers={"x-amz-copy-source": bucket / encoded})
            )
        s3("DELETE", bucket / outside)
        post_delete(s3, bucket, delete_document(outside))
        client_error(s3("POST", bucket / outside, query={"uploads": ""}))
        client_error(
            s3("PUT", bucket / "a", b"x", {"uploadId": outside, "partNumber": "1"})
        )
        client_error(s3("DELETE", bucket / "a", query={"uploadId": "../folder"}))
        for prefix in "../", "folder/../", "/", "folder//":
            equal(s3.keys(bucket.path, {"prefix": prefix}), [], prefix)
        for name in "..", ".", "UPPER", "a", "b" * 64, "under_score":
            refused(s3("PUT", f"/{name}"), 400)
        client_error(s3("GET", "/..", query={"list-type": "2"}))
        refused(s3("DELETE", bucket.path), 409, "BucketNotEmpty")
        refused(s3("PUT", "/no-such-bucket/a", b"x"), 404, "NoSuchBucket")
    s3("PUT", bucket / "/".join(["k" * 204] * 5), b"1,024 bytes").ok()


@quick
def links_and_special_files(stage):
    bucket, neighbour, s3 = stage.bucket(), stage.bucket(), stage.s3
    s3("PUT", neighbour / "secret", b"secret").ok()
    (bucket.folder / "link").symlink_to(f"../{neighbour.name}/secret")
    (bucket.folder / "door").symlink_to(f"../{neighbour.name}")
    (stage.files / "linked-bucket").symlink_to(neighbour.name)
    os.mkfifo(bucket.folder / "pipe")
    (bucket.folder / os.fsdecode(b"latin-\xe9")).write_text("not UTF-8")
    with bucket.unchanged(), neighbour.unchanged():
        for query in {}, {"delimiter": "/"}, {"prefix": "door/"}:
            (page,) = s3.pages(bucket.path, query)
            equal(page.texts("Contents/Key") + page.texts("CommonPrefixes/Prefix"), [])
        for path in bucket / "link", bucket / "door/secret", bucket / "pipe":
            refused(s3("GET", path), 404, "NoSuchKey")
            refused(
                s3("PUT", bucket / "copy", headers={"x-amz-copy-source": path}), 404
            )
            s3("DELETE", path)
        client_error(s3("PUT", bucket / "door/new", b"x"))
        assert "linked-bucket" not in s3("GET", "/").texts("Buckets/Bucket/Name")
        refused(s3("GET", "/linked-bucket/secret"), 404, "NoSuchBucket")
    with neighbour.unchanged():
        s3("PUT", bucket / "link", b"x")
        (bucket.folder / UPLOADS).symlink_to(f"../{neighbour.name}")
        s3("POST", bucket / "upload", query={"uploads": ""})


@quick
def documents(stage):
    bucket, s3 = stage.bucket(), stage.s3
    s3("PUT", bucket / "a", b"kept").ok()
    upload, good = s3.create_upload(bucket / "a"), delete_document("a")
    entities = "".join(f'<!ENTITY e{n + 1} "{f"&e{n};" * 10}">' for n in range(9))
    with bucket.unchanged():
        for document in [
            b"", b"text", good[:-1], good + b"<Delete/>", good.replace(b">a<", b">\xff<"),
            b"<Other/>", b"<Delete>" + b"<a>" * 100_000, b"<!DOCTYPE Delete>" + good,
            f'<!DOCTYPE Delete [<!ENTITY e0 "a">{entities}]>'.encode() + delete_document("&e9;"),
        ]:  # fmt: skip
            refused(post_delete(s3, bucket, document), 400)
            headers = {"content-md5": checksum("md5", document)}
            refused(s3("POST", bucket / "a", document, {"uploadId": upload}), 400)
            refused(s3("PUT", bucket / "a", document, {"tagging": ""}, headers), 400)
            refused(s3("PUT", bucket.path, document, {"cors": ""}, headers), 400)
        refused(
            post_delete(s3, bucket, delete_document(*["a"] * 1001)), 400, "MalformedXML"
        )
        refused(post_delete(s3, bucket, good + b" " * 4 * MIB), 400)
        wrong = {"content-md5": checksum("md5", b"other")}
        refused(s3("POST", bucket.path, good, {"delete": ""}, wrong), 400, "BadDigest")
    deleted = post_delete(s3, bucket, delete_document("a", *map(str, range(999)))).ok()
    equal((len(deleted.texts("Deleted/Key")), bucket.files()), (1000, {}))


@quick
def limits(stage):
    bucket, s3 = stage.bucket(), stage.s3
    path, upload = bucket / "a", s3.create_upload(bucket / "a")
    with bucket.unchanged():
        # The gateway finds the fault in its first read, while the rest is still arriving.
        for size in 17_000, 200_000, 4 * MIB:
            refused(s3("PUT", path, b"x", headers={"x-filler": "f" * size}), 400)
        s3(
            "HEAD", bucket.path, headers={f"x-{number}": "1" for number in range(500)}
        ).ok()
        latin = (
            s3.signed("PUT", path).head()[:-2] + b"content-disposition: \xe9\r\n\r\n"
        )
        coded = s3.signed("PUT", path, headers={"transfer-encoding": "gzip, chunked"})
        del coded.headers["content-length"]
        for head, status in (latin, 400), (coded.head(), 501):
            with s3.connect() as connection:
                connection.send(head)
                refused(connection.receive(), status)
        refused(
            s3("PUT", path, headers={"x-amz-meta-a": "m" * 2048}),
            400,
            "MetadataTooLarge",
        )
        refused(s3.send(s3.signed("PUT", path, (5 << 30) + 1)), 400, "EntityTooLarge")
        request = s3.signed("PUT", path)
        del request.headers["content-length"]
        refused(s3.send(request), 411, "MissingContentLength")
        for number in "0", "10001", "-1", "x", "9" * 30:
            query = {"uploadId": upload, "partNumber": number}
            refused(s3("PUT", path, b"x", query), 400, "InvalidArgument")
        for query in {"max-keys": "-1"}, {"max-keys": "x"}, {"encoding-type": "rot13"}:
            refused(s3("GET", bucket.path, query={"list-type": "2", **query}), 400)
        tags = {
            number: s3.upload_part(path, upload, number, b"small")
            for number in (1, 10_000)
        }
        refused(s3.complete(path, upload, tags), 400, "EntityTooSmall")
        refused(
            s3.complete(path, upload, dict(reversed(tags.items()))),
            400,
            "InvalidPartOrder",
        )
        refused(s3.complete(path, upload, {2: tags[1]}), 400, "InvalidPart")
        refused(s3.complete(path, upload, {1: "0" * 32}), 400, "InvalidPart")
        refused(s3.complete(bucket / "b", upload, {1: tags[1]}), 404, "NoSuchUpload")
        smuggling = (
            b"PUT /a/b HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nxx"
        )
        for garbage in b"\0\1\2\r\n\r\n", b"\x16\x03\x01" + noise(300), smuggling:
            with s3.connect() as connection, suppress(ConnectionResetError):
                connection.send(garbage)
                connection.socket.shutdown(socket.SHUT_WR)
                assert not connection.reader.read().startswith(b"HTTP/1.1 2")
    s3.complete(path, upload, {10_000: tags[10_000]}).ok()
    s3("PUT", path, headers={"x-amz-meta-a": "m" * 2047}).ok()


@quick
def promises(stage):
    """What the gateway cannot keep, it refuses."""
    bucket, s3 = stage.bucket(), stage.s3
    s3("PUT", bucket / "a", b"kept").ok()
    with bucket.unchanged():
        for name, value in {
            "server-side-encryption": "AES256",
            "server-side-encryption-customer-algorithm": "AES256",
            "server-side-encryption-aws-kms-key-id": "key",
            "object-lock-mode": "COMPLIANCE",
            "object-lock-retain-until-date": "2099-01-01T00:00:00Z",
            "object-lock-legal-hold": "ON",
            "acl": "public-read",
            "grant-read": "id=someone",
            "write-offset-bytes": "4",
        }.items():
            headers = {f"x-amz-{name}": value}
            copy = {"x-amz-copy-source": bucket / "a", **headers}
            refused(
                s3("PUT", bucket / "a", b"x", headers=headers), 501, "NotImplemented"
            )
            refused(s3("PUT", bucket / "b", headers=copy), 501, "NotImplemented")
            refused(
                s3("POST", bucket / "b", query={"uploads": ""}, headers=headers), 501
            )
        for feature in "versioning", "logging", "encryption", "object-lock", "website":
            refused(
                s3("PUT", bucket.path, b"<a/>", {feature: ""}), 501, "NotImplemented"
            )
        for feature in "retention", "legal-hold", "renameObject":
            refused(
                s3("PUT", bucket / "a", b"<a/>", {feature: ""}), 501, "NotImplemented"
            )
        assert s3("DELETE", bucket / "a", query={"versionId": "3"}).status >= 400
        locked = {"x-amz-bucket-object-lock-enabled": "true"}
        refused(s3("PUT", "/locked", headers=locked), 501, "NotImplemented")
        assert not (stage.files / "locked").exists()


@quick
def already_in_effect(stage):
    bucket, s3 = stage.bucket(), stage.s3
    for setting in "policy", "lifecycle", "encryption", "website", "publicAccessBlock":
        s3("DELETE", bucket.path, query={setting: ""}).ok()
        refused(s3("GET", bucket.path, query={setting: ""}), 404)
    refused(s3("GET", bucket.path, query={"object-lock": ""}), 404)
    versions = (
        b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    )
    refused(s3("PUT", bucket.path, versions, {"versioning": ""}), 501)
    s3(
        "PUT", bucket.path, headers={"x-amz-object-ownership": "BucketOwnerEnforced"}
    ).ok()
    s3("PUT", bucket / "d/x", headers={"x-amz-expected-bucket-owner": str(OWNER)}).ok()
    refused(
        s3("DELETE", bucket / "d/x", headers={"x-amz-expected-bucket-owner": "7"}), 403
    )
    s3("PUT", bucket / "d/", headers={"if-none-match": "*"}).ok()
    refused(s3("PUT", bucket / "d/", headers={"if-none-match": "*"}), 412)
    tag = s3("HEAD", bucket / "d/").headers["etag"]
    refused(s3("DELETE", bucket / "d/", headers={"if-match": "W/" + tag}), 412)
    s3("DELETE", bucket / "d/", headers={"if-match": tag}).ok()
    equal(s3("HEAD", bucket / "d//x").status, 404)
    s3("DELETE", bucket / "d//x").ok()
    equal(s3.keys(bucket.path), ["d/x"])
    far = stage.bucket(create=False)
    region = b"<CreateBucketConfiguration><LocationConstraint>eu</LocationConstraint>"
    s3("PUT", far.path, region := region + b"</CreateBucketConfiguration>").ok()
    refused(s3("PUT", far.path, region), 409, "BucketAlreadyOwnedByYou")
    regions = [
        s3("HEAD", each.path).headers["x-amz-bucket-region"] for each in (bucket, far)
    ]
    equal(regions, ["us-east-1", "eu"])


@quick
def lenient(stage):
    bucket = stage.bucket()
    headers = {
        "x-amz-acl": "public-read",
        "x-amz-storage-class": "REDUCED_REDUNDANCY",
        "x-amz-website-redirect-location": "/b",
    }
    assert b"--lenient" in stage.s3("PUT", bucket / "a", headers=headers).body
    public = {"x-amz-acl": "public-read"}
    assert b"bucket policy" in stage.s3("PUT", bucket / "a", headers=public).body
    with stage.gateway("--lenient") as gateway:
        s3 = Client(gateway.port, stage.key)
        s3("PUT", bucket / "/a", b"content", headers=headers).ok()
        block_access(s3, bucket, "BlockPublicAcls").ok()
        refused(s3("PUT", bucket / "b", headers=public), 403, "AccessDenied")
        block_access(s3, bucket).ok()
        equal(
            (s3.keys(bucket.path, {"prefix": "/"}), bucket.files()),
            (["a"], {"a": b"content"}),
        )
        refused(s3.send(s3.unsigned("GET", bucket / "a")), 403)
        post_delete(s3, bucket, delete_document("/a")).ok()
    equal(bucket.files(), {})


@quick
def parser_states(stage):
    """The HTTP parser keeps what follows an upgrade, and the blanks within a header."""
    bucket = stage.bucket()
    stage.s3("PUT", bucket / "large", noise(8 * MIB)).ok()
    with stage.gateway() as gateway:
        s3 = Client(gateway.port, stage.key)
        upgrade = s3.signed("GET", bucket / "large")
        upgrade.headers |= {"connection": "Upgrade", "upgrade": "h2c"}
        equal(s3.send(upgrade).ok().headers["connection"], "close")
        before = peak_memory(gateway)
        for head in (
            upgrade.head(),
            b"CONNECT a:1 HTTP/1.1\r\n\r\n",
            b"GET / HTTP/1.1\r\na:",
        ):
            with s3.connect() as connection, suppress(ConnectionError, TimeoutError):
                # The gateway may also stop reading.
                connection.socket.settimeout(1)
                connection.send(head, *[b" " * MIB] * 64)
        assert peak_memory(gateway) < before + 32 * MIB


@quick
def hostile_attributes(stage):
    """A mount user can write anything into the attribute that holds an object's metadata."""
    bucket, s3, chance = stage.bucket(), stage.s3, random.Random(1)
    placeholder, injected = "p" * 15, b"a\r\nx-planted: 1"
    headers = {
        "x-amz-meta-a": placeholder,
        "content-type": placeholder,
        "x-amz-tagging": "a=b",
    }
    s3("PUT", bucket / "a", b"content", headers=headers).ok()
    file = bucket.folder / "a"
    good = os.getxattr(file, ATTRIBUTE)
    assert placeholder.encode() in good
    values = [
        b"",
        b"\xff" * 4000,
        good.replace(placeholder.encode(), injected),
        good * 2,
    ]
    values += [good[:length] for length in range(1, len(good), 11)]
    for position in chance.sample(range(len(good)), 30):
        values.append(
            good[:position]
            + bytes([chance.choice(b"\0\n<\xff")])
            + good[position + 1 :]
        )
    for value in values:
        os.setxattr(file, ATTRIBUTE, value)
        response = s3(
            "GET", bucket / "a", headers={"x-amz-checksum-mode": "ENABLED"}
        ).ok()
        equal(
            (response.body, "x-planted" in response.headers), (b"content", False), value
        )
        assert not set("\0\r\n") & set("".join(response.headers.values())), response
        equal(s3.keys(bucket.path), ["a"])
        s3("GET", bucket / "a", query={"tagging": ""}).ok().texts("TagSet")
    for name in "content-type", "content-disposition":
        response = s3(
            "GET", bucket / "a", query={f"response-{name}": injected.decode()}
        )
        assert "x-planted" not in response.headers, response


@quick
def quota(stage):
    bucket, s3 = (
        stage.bucket(volume=["--size", "2MiB", "--keep-deleted", "0"]),
        stage.s3,
    )
    equal(bucket.folder.stat().st_uid, OWNER)
    s3("PUT", bucket / "old", noise(MIB + 1000)).ok()
    with bucket.unchanged():
        for key in "old", "new/key":
            refused(s3("PUT", bucket / key, noise(8 * MIB)), 403, "QuotaExceeded")
        copy = {"x-amz-copy-source": bucket / "old"}
        refused(s3("PUT", bucket / "copy", headers=copy), 403, "QuotaExceeded")
    # The refused uploads give their share of the quota back.
    eventually(
        "there is room",
        lambda: s3("PUT", bucket / "fits", noise(MIB // 2)).status == 200,
    )


@quick
def owner_quota_and_history(stage):
    bucket, (name, key) = stage.bucket(volume=[]), stage.new_key()
    s3, path = Client(stage.s3.port, key), f"{stage.root}/{bucket.name}"
    martlet("quota", "set", path, "--user", OWNER, "--size", "2MiB")
    eventually(
        "the key is known", lambda: s3("PUT", bucket / "fits", noise(MIB)).status == 200
    )
    with bucket.unchanged():
        refused(s3("PUT", bucket / "large", noise(8 * MIB)), 403, "QuotaExceeded")
    changes = json.loads(martlet("changes", f"{path}/fits", "--json"))["changes"]
    equal({(change["key"], change["user"]) for change in changes}, {(name, OWNER)})
    # The gap before the slot of this part would exceed the quota.
    martlet("quota", "set", path, "--user", OWNER, "--size", "20MiB")
    s3.upload_part(
        bucket / "parts", s3.create_upload(bucket / "parts"), 9, noise(5 * MIB)
    )


@quick
def missing_leader(stage):
    bucket = stage.bucket()
    with stage.gateway("--deadline", 2) as gateway:
        s3 = Client(gateway.port, stage.key)
        eventually(
            "a first write", lambda: s3("PUT", bucket / "old", b"old").status == 200
        )
        with stopped("master"):
            refused(s3("PUT", bucket / "new", b"new"), 503)
        eventually(
            "the gateway serves again", lambda: s3("GET", bucket / "old").body == b"old"
        )
    martlet("ls", "/")
    equal(bucket.files(), {"old": b"old"})


def stalled_clients(stage, count=200):
    """Stalled heads, uploads and downloads block nobody, and the gateway ends them.

    A reader may pause for much longer than a sender.
    """
    bucket, s3, piece = stage.bucket(), stage.s3, noise(MIB - 1)
    s3("PUT", bucket / "large", noise(64 * MIB)).ok()
    descriptors = f"/proc/{stage.gateways[0].process.pid}/fd"
    with bucket.unchanged(), ExitStack() as stack:
        before, connections = len(os.listdir(descriptors)), []
        for number in range(count):
            connections.append(connection := stack.enter_context(s3.connect()))
            upload = s3.signed("PUT", bucket / f"stalled/{number}", 1 << 30).head()
            download = s3.signed("GET", bucket / "large").head()
            connection.send(
                [upload + piece, upload + piece, upload[:50], download][number % 4]
            )
        equal(s3.keys(bucket.path), ["large"])
        equal(len(s3("GET", bucket / "large").ok().body), 64 * MIB)
        refused(connections[0].receive(), 400, "RequestTimeout")

        def remaining():
            return len(os.listdir(descriptors)) - before

        eventually("only the readers remain", lambda: remaining() <= count // 4 + 10)
        equal(len(connections[3].receive().body), 64 * MIB)
        eventually("all are closed", lambda: remaining() <= 10, limit=400)
    assert peak_memory(stage.gateways[0]) < 512 * MIB


def many_connections(stage):
    """Beyond 1,024 requests, a client is turned away at once."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (8192, 8192))
    bucket, s3 = stage.bucket(), stage.s3
    with ExitStack() as stack:
        connections = [stack.enter_context(s3.connect()) for _ in range(1100)]
        head = s3.signed(
            "PUT", bucket.path, 1, {"tagging": ""}, {"expect": "100-continue"}
        ).head()
        for connection in connections:
            connection.send(head)
        equal(
            sorted(each.receive().status for each in connections),
            [100] * 1024 + [503] * 76,
        )
    eventually(
        "the gateway serves again", lambda: s3("HEAD", bucket.path).status == 200
    )
