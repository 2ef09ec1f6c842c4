"""POST forms. FormTests covers the parser and the conditions."""

import base64
import hmac
import json
import time
from urllib.parse import parse_qs, urlsplit

from clients import boto_client
from digests import etag
from lib.s3_client import Signer
from stage import MIB, equal, martlet, noise, quick, refused

TYPE = {"content-type": "multipart/form-data; boundary=edge"}


def sign(key, bucket, fields, *conditions):
    """Returns the fields with a policy that allows them."""
    signer = Signer(key)
    fields = fields | {"x-amz-algorithm": "AWS4-HMAC-SHA256", "x-amz-credential": signer.credential}
    named = [["starts-with", f"${name}", text.split("$")[0]] for name, text in fields.items()]
    policy = {
        "expiration": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 600)),
        "conditions": [{"bucket": bucket.name}, *named, *conditions],
    }
    text = base64.b64encode(json.dumps(policy).encode())
    signature = hmac.digest(signer.secret, text, "sha256").hex()
    return fields | {"policy": text.decode(), "x-amz-signature": signature}


def encode(fields, content, name="a.txt"):
    start = "--edge\r\nContent-Disposition: form-data; name="
    parts = [f'{start}"{field}"\r\n\r\n{text}\r\n' for field, text in fields.items()]
    head = "".join(parts) + f'{start}"file"; filename="{name}"\r\n\r\n'
    return head.encode() + content + b"\r\n--edge--\r\n"


def post(client, bucket, body, **headers):
    return client.send(client.unsigned("POST", bucket.path, len(body), {}, TYPE | headers), body)


@quick
def uploads(stage):
    bucket, s3, data = stage.bucket(), stage.s3, noise(3 * MIB)
    for version in "s3", "s3v4":
        form = boto_client(stage, "http", signature_version=version).generate_presigned_post(
            bucket.name, version + "/${filename}", {"x-amz-meta-a": "b"}, [{"x-amz-meta-a": "b"}]
        )
        equal(post(s3, bucket, encode(form["fields"], data)).status, 204)
        read = stage.other("GET", bucket / f"{version}/a.txt").ok()
        equal(
            (read.body, read.headers["etag"], read.headers["x-amz-meta-a"]), (data, etag(data), "b")
        )
    name = "<b>&caf\u00e9 #1?.txt"
    fields = sign(s3.key, bucket, {"key": "${filename}", "success_action_status": "201"})
    created = post(stage.secure, bucket, encode(fields, b"", name))
    equal((created.status, created.texts("Key")), (201, [name]))
    assert created.texts("Location")[0].startswith(stage.endpoint("https") + bucket.path + "/%3Cb")
    fields = {"key": "${filename}", "success_action_redirect": "https://a.example/?x=1"}
    moved = post(s3, bucket, encode(sign(s3.key, bucket, fields), b"new", name))
    query = {"x": ["1"], "bucket": [bucket.name], "key": [name], "etag": [etag(b"new")]}
    equal((moved.status, parse_qs(urlsplit(moved.headers["location"]).query)), (303, query))


@quick
def refusals(stage):
    bucket, s3 = stage.bucket(volume=["--size", "8MiB"]), stage.s3
    rule = "<AllowedOrigin>https://a.example</AllowedOrigin><AllowedMethod>POST</AllowedMethod>"
    rules = f"<CORSConfiguration><CORSRule>{rule}</CORSRule></CORSConfiguration>"
    s3("PUT", bucket.path, rules.encode(), {"cors": ""}).ok()
    s3("PUT", bucket / "a", b"kept").ok()
    fields = sign(s3.key, bucket, {"key": "a"}, ["content-length-range", 2, MIB])
    (revoked, old), (_, reader) = stage.new_key(), stage.new_key("--read-only")
    martlet("key", "revoke", revoked)
    with bucket.unchanged():
        for body, status, code in [
            (encode(fields, noise(4 * MIB)), 400, "EntityTooLarge"),
            (encode(fields, b"x"), 400, "EntityTooSmall"),
            (encode(fields, b"cut off")[:-12], 400, "MalformedPOSTRequest"),
            (encode(fields | {"key": "b"}, b"other"), 403, "AccessDenied"),
            (encode(fields | {"key": "a/../b"}, b"other"), 400, "InvalidArgument"),
            (encode({"key": "a"}, b"unsigned"), 403, "AccessDenied"),
            (encode({"a": "x" * 4 * MIB}, b""), 400, "MaxPostPreDataLengthExceededError"),
            (encode(sign(old, bucket, {"key": "a"}), b"old"), 403, "InvalidAccessKeyId"),
            (encode(sign(reader, bucket, {"key": "a"}), b"new"), 403, "AccessDenied"),
            (encode(sign(s3.key, bucket, {"key": "a"}), noise(24 * MIB)), 403, "QuotaExceeded"),
        ]:
            response = post(s3, bucket, body, origin="https://a.example")
            refused(response, status, code)
            # Without this header, the page could not read the error.
            equal(response.headers["access-control-allow-origin"], "https://a.example")
