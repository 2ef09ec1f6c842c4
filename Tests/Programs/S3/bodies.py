"""Signatures, checksums and the framing of request bodies. A refusal must change no file."""

import socket
import time

from digests import ALGORITHMS, checksum, etag
from lib.s3_client import ALGORITHM, Client, Key, Signer, sha256
from stage import MIB, equal, noise, quick, refused

SIGNED = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
SIGNED_TRAILER = SIGNED + "-TRAILER"
UNSIGNED_TRAILER = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
FORMS = (SIGNED, SIGNED_TRAILER, UNSIGNED_TRAILER)
WRONG_SIGNATURE = (403, "SignatureDoesNotMatch")


def chunked(client, path, data, form, *, algorithm="crc32", summed=None, declared=None):
    """Returns a PUT with an aws-chunked body. The trailer has the checksum of `summed`."""
    signer, name = Signer(client.key), f"x-amz-checksum-{algorithm}"
    headers = {
        "x-amz-content-sha256": form,
        "content-encoding": "aws-chunked",
        "x-amz-decoded-content-length": str(len(data) if declared is None else declared),
    }
    if form != SIGNED:
        headers["x-amz-trailer"] = name
    request = client.unsigned("PUT", path, headers=headers).sign(signer)
    body, signature = b"", request.signature
    for piece in [*(data[start : start + 65536] for start in range(0, len(data), 65536)), b""]:
        signature = signer.sign(f"{ALGORITHM}-PAYLOAD", signature, sha256(b""), sha256(piece))
        extension = "" if form == UNSIGNED_TRAILER else f";chunk-signature={signature}"
        body += f"{len(piece):x}{extension}\r\n".encode() + (piece and piece + b"\r\n")
    if form != SIGNED:
        trailer = f"{name}:{checksum(algorithm, data if summed is None else summed)}"
        body += f"{trailer}\r\n".encode()
    if form == SIGNED_TRAILER:
        signature = signer.sign(f"{ALGORITHM}-TRAILER", signature, sha256(f"{trailer}\n".encode()))
        body += f"x-amz-trailer-signature:{signature}\r\n".encode()
    request.headers["content-length"] = str(len(body) + 2)
    return request, body + b"\r\n"


def flip(data, position):
    """Changes one byte. A hexadecimal digit stays one."""
    return data[:position] + (b"0" if data[position] != 48 else b"1") + data[position + 1 :]


def with_old_object(stage):
    bucket = stage.bucket()
    stage.s3("PUT", bucket / "old", b"old content").ok()
    return bucket, [bucket / "old", bucket / "new/deep/key"]


@quick
def chunked_forms(stage):
    bucket = stage.bucket()
    for form in FORMS:
        for client, size in (stage.s3, 0), (stage.s3, 1), (stage.secure, MIB + 65537):
            data = noise(size, form)
            stored = client.send(*chunked(client, bucket / "key", data, form)).ok()
            equal(stored.headers["etag"], etag(data))
            read = stage.other("GET", bucket / "key").ok()
            equal((read.body, read.headers.get("content-encoding")), (data, None), form)
        # SDKs also wrap this framing in HTTP's own.
        request, body = chunked(stage.s3, bucket / "wrapped", data, form)
        del request.headers["content-length"]
        request.headers["transfer-encoding"] = "chunked"
        pieces = [body[:7], body[7:-3], body[-3:], b""]
        stage.s3.send(request, b"".join(b"%x\r\n%b\r\n" % (len(p), p) for p in pieces)).ok()
        equal((bucket.folder / "wrapped").read_bytes(), data)


@quick
def damaged_chunks(stage):
    (bucket, paths), s3, data = with_old_object(stage), stage.s3, noise(70_000)
    with bucket.unchanged():
        for path in paths:
            for form in FORMS:
                request, body = chunked(s3, path, data, form)
                damaged = s3.send(request, flip(body, 69_000))
                refused(damaged, *((400, "BadDigest") if "UNSIGNED" in form else WRONG_SIGNATURE))
                if form != UNSIGNED_TRAILER:
                    for end in body.index(b"\r\n"), len(body) - 4:
                        refused(s3.send(request, flip(body, end - 1)), *WRONG_SIGNATURE)
                if form != SIGNED:
                    wrong = chunked(s3, path, data, form, summed=b"other")
                    refused(s3.send(*wrong), 400, "BadDigest")
                for declared in len(data) - 1, len(data) + 1:
                    refused(s3.send(*chunked(s3, path, data, form, declared=declared)), 400)
                last = body.rindex(b"\r\n0") + 2
                for broken in b"zz" + body, b"f" * 17 + body, body[:last], body[:40_000]:
                    request.headers["content-length"] = str(len(broken))
                    refused(s3.send(request, broken), 400)
                # The request's own signature is checked in every form.
                stranger = Client(s3.port, Key(s3.key.access_key, "wrong"))
                refused(s3.send(*chunked(stranger, path, data, form)), *WRONG_SIGNATURE)
            request, body = chunked(s3, path, data, UNSIGNED_TRAILER)
            without_trailer = body[: body.rindex(b"x-amz-checksum")] + b"\r\n"
            request.headers["content-length"] = str(len(without_trailer))
            refused(s3.send(request, without_trailer), 400)


@quick
def checksums(stage):
    (bucket, paths), s3, data = with_old_object(stage), stage.s3, noise(3000)
    with bucket.unchanged():
        for path in paths:
            for headers, code in [
                ({"content-md5": checksum("md5", b"other")}, "BadDigest"),
                ({"content-md5": "short"}, "InvalidDigest"),
                ({"x-amz-content-sha256": sha256(b"other")}, "XAmzContentSHA256Mismatch"),
                ({"x-amz-checksum-crc32": "?"}, "BadDigest"),
                *(({f"x-amz-checksum-{a}": checksum(a, b"x")}, "BadDigest") for a in ALGORITHMS),
            ]:
                refused(s3("PUT", path, data, headers=headers), 400, code)
    enabled = {"x-amz-checksum-mode": "ENABLED"}
    for algorithm in ALGORITHMS:
        name, value = f"x-amz-checksum-{algorithm}", checksum(algorithm, data)
        headers = {name: value, "x-amz-content-sha256": sha256(data)}
        s3("PUT", bucket / "header", data, headers=headers).ok()
        s3.send(*chunked(s3, bucket / "trailer", data, UNSIGNED_TRAILER, algorithm=algorithm)).ok()
        for key in "header", "trailer":
            equal(stage.other("HEAD", bucket / key, headers=enabled).headers.get(name), value, name)


@quick
def truncated_bodies(stage):
    (bucket, paths), s3, data = with_old_object(stage), stage.s3, noise(2 * MIB + 5)
    with bucket.unchanged():
        for path in paths:
            whole = [(s3.signed("PUT", path, len(data)), data)]
            for request, body in whole + [chunked(s3, path, data, form) for form in FORMS]:
                for length in 0, 1000, len(body) - 1:
                    with s3.connect() as connection:
                        connection.send(request.head(), body[:length])
                        connection.socket.shutdown(socket.SHUT_WR)
                        try:
                            equal(connection.receive().status, 400)
                        except ConnectionResetError:
                            pass  # A server need not answer a client that has closed its side.


@quick
def signatures(stage):
    (bucket, (path, _)), s3 = with_old_object(stage), stage.s3

    def signed(key=s3.key, **options):
        return s3.unsigned("PUT", path, 1).sign(Signer(key, **options))

    with bucket.unchanged():
        refused(s3.send(s3.unsigned("PUT", path, 1), b"x"), 403, "AccessDenied")
        refused(s3.send(s3.unsigned("GET", path)), 403, "AccessDenied")
        refused(s3.send(signed(Key(s3.key.access_key, "wrong")), b"x"), *WRONG_SIGNATURE)
        refused(s3.send(signed(Key("nobody", "x")), b"x"), 403, "InvalidAccessKeyId")
        neighbour = flip(s3.key.access_key.encode(), 15).decode()
        refused(s3.send(signed(Key(neighbour, s3.key.secret_key)), b"x"), 403)
        for skew in -1500, 1500:
            refused(s3.send(signed(when=time.time() + skew), b"x"), 403, "RequestTimeTooSkewed")
        for field, value in ("path", bucket / "other"), ("method", "DELETE"), ("query", {"a": ""}):
            request = signed()
            setattr(request, field, value)
            refused(s3.send(request, b"x"), *WRONG_SIGNATURE)
        request = signed()
        request.headers["x-amz-meta-added"] = "later"
        refused(s3.send(request, b"x"), 403, "AccessDenied")
        for text in ALGORITHM, f"{ALGORITHM} Credential=/", "Bearer token":
            request = signed()
            request.headers["authorization"] = text
            response = s3.send(request, b"x")
            assert response.status in (400, 403) and response.code, response
    s3.send(signed(region="any-region-9", when=time.time() - 300), b"x").ok()


@quick
def presigned_urls(stage):
    (bucket, (old, new)), s3 = with_old_object(stage), stage.s3

    def url(method, path, seconds=3600, age=0):
        return s3.unsigned(method, path).presign(Signer(s3.key, time.time() - age), seconds)

    with bucket.unchanged():
        equal(s3.send(url("GET", old, 604_800, age=500_000)).ok().body, b"old content")
        refused(s3.send(url("PUT", new, 60, age=120)), 403, "AccessDenied")
        assert s3.send(url("PUT", new, 604_801)).status in (400, 403)
        longer = url("PUT", new)
        longer.query["X-Amz-Expires"] = "7200"
        refused(s3.send(longer), *WRONG_SIGNATURE)
        for name, value in ("x-amz-copy-source", old), ("x-amz-meta-a", "b"):
            request = url("PUT", new)
            request.headers[name] = value
            refused(s3.send(request), 403, "AccessDenied")
    s3.send(url("PUT", new)).ok()


@quick
def continuation(stage):
    """`100 Continue` follows the authorization, and a connection serves pipelined requests."""
    bucket, s3, expect = stage.bucket(), stage.s3, {"expect": "100-continue"}
    with s3.connect() as connection:
        stranger = Client(s3.port, Key(s3.key.access_key, "wrong"))
        connection.send(stranger.signed("PUT", bucket / "a", 3, headers=expect).head())
        refused(connection.receive(), *WRONG_SIGNATURE)
    with s3.connect() as connection:
        # Without this 100, botocore misreads the next response on the connection.
        connection.send(s3.signed("PUT", bucket / "empty", headers=expect).head())
        equal(connection.receive().status, 100)
        connection.receive().ok()
        connection.send(s3.signed("PUT", bucket / "a", 3, headers=expect).head())
        equal(connection.receive().status, 100)
        requests = [s3.signed(method, bucket / "a") for method in ("HEAD", "GET", "DELETE", "GET")]
        connection.send(b"abc" + b"".join(request.head() for request in requests))
        connection.receive().ok()
        responses = [connection.receive(request.method) for request in requests]
        equal([each.status for each in responses], [200, 200, 204, 404])
        equal(responses[1].body, b"abc")
