"""Tests of the chart's S3 gateways. The node has no kube-proxy, so they choose the endpoints."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

from . import api
from .api import name_of
from .base import STATE, bracketed, expect, expect_failure, run, wait
from .site import (
    NAMESPACE,
    await_release,
    new_revision,
    operator,
    pod,
    pods_of,
    shell,
    static_claim,
    test,
    unsettled,
    upgrade,
)

HOST = f"martlet-s3.{NAMESPACE}.svc.cluster.local"
AUTHORITY = STATE / "martlet-ca.pem"


def endpoints() -> list[str]:
    """The addresses to which the Service sends new connections."""
    parts = api.items("endpointslices", NAMESPACE, "kubernetes.io/service-name=martlet-s3")
    found = [endpoint for part in parts for endpoint in part["endpoints"] or []]
    return sorted(each["addresses"][0] for each in found if each["conditions"]["ready"])


def request(login: str, address: str, path: str, body: str | None = None) -> str:
    """A GET, or with a body a PUT. The certificate must be valid for the Service's name."""
    command = ["curl", "--silent", "--show-error", "--fail-with-body", "--user", login]
    command += ["--cacert", str(AUTHORITY), "--resolve", f"{HOST}:9000:{bracketed(address)}"]
    # Debian 12's curl does not add the header with the body's hash.
    command += [
        "--aws-sigv4",
        "aws:amz:us-east-1:s3",
        "-H",
        "x-amz-content-sha256: UNSIGNED-PAYLOAD",
    ]
    if body is not None:
        command += ["--request", "PUT", "--data-binary", body]
    return run(*command, f"https://{HOST}:9000{path}")


@contextmanager
def bucket(name: str, root: str) -> Iterator[str]:
    """Follows the manual, and creates a bucket. Yields the credentials of its key."""
    upgrade("s3.enabled=true", f"s3.root={root}")
    await_release()
    operator(f"martlet key new {name} --path {root} --s3 7420:7420 -o /tmp/{name}.key")
    AUTHORITY.write_text(operator(f"martlet key authority --name {HOST}") + "\n")
    key = json.loads(operator(f"martlet s3 credentials {name} --json"))
    login = f"{key['access_key']}:{key['secret_key']}"
    wait("the Service has both gateways", lambda: len(endpoints()) == 2)
    request(login, endpoints()[0], f"/{name}", "")
    for gateway in pods_of("s3"):
        secrets = [each["secret"] for each in gateway["spec"]["volumes"] if "secret" in each]
        expect([each["secretName"].startswith("martlet-s3-") for each in secrets], [True])
    yield login
    upgrade("s3.enabled=false")
    wait("the gateways end", lambda: not pods_of("s3"))


@test
def s3_beside_pods() -> None:
    """Both gateways and a pod share the objects of a bucket. A wrong secret is refused."""
    # The nodes' key reaches only this directory.
    with bucket("shared", "/kubernetes/volumes/buckets") as login:
        first, second = endpoints()
        request(login, first, "/shared/object", "from S3")
        expect(request(login, second, "/shared/object"), "from S3")
        static_claim("bucket", "/buckets/shared")
        pod("user", "bucket")
        expect(shell("user", "cat /data/object; printf 'from a pod' >/data/file"), "from S3")
        expect(request(login, second, "/shared/file"), "from a pod")
        expect_failure("SignatureDoesNotMatch", lambda: request(f"{login}x", first, "/shared/file"))


@test
def s3_upgrade() -> None:
    """No request fails and no object is lost while all gateways are replaced."""
    with bucket("rolling", "/s3") as login:
        before, count = set(map(name_of, pods_of("s3"))), 0

        def has_rolled() -> bool:
            nonlocal count
            ready = endpoints()
            expect(bool(ready), True)
            for address in ready:
                request(login, address, f"/rolling/{count}", str(count))
                count += 1
            return not unsettled(NAMESPACE)

        upgrade(new_revision("s3"))
        wait("all gateways are replaced", has_rolled)
        expect(before & set(map(name_of, pods_of("s3"))), set())
        for number in range(count):
            expect(request(login, endpoints()[0], f"/rolling/{number}"), str(number))
        print(f"   {count} verified objects")
