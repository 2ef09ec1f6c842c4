"""A small client of the Kubernetes API. Objects are dictionaries."""

import functools
import http.client
import json
import ssl
from typing import Any
from urllib.parse import quote

from .base import API_ADDRESS, STATE, Failure

Object = dict[str, Any]

SNAPSHOTS = "snapshot.storage.k8s.io"
# The API group of each resource outside the core group, and the resources without a namespace.
GROUPS = {
    "customresourcedefinitions": "apiextensions.k8s.io",
    "daemonsets": "apps",
    "deployments": "apps",
    "endpointslices": "discovery.k8s.io",
    "jobs": "batch",
    "statefulsets": "apps",
    "storageclasses": "storage.k8s.io",
    "volumesnapshotclasses": SNAPSHOTS,
    "volumesnapshots": SNAPSHOTS,
}
GLOBAL = {
    "customresourcedefinitions",
    "namespaces",
    "nodes",
    "persistentvolumes",
    "storageclasses",
    "volumesnapshotclasses",
}


class Refusal(Failure):
    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


@functools.cache
def credentials() -> tuple[ssl.SSLContext, str]:
    token = (STATE / "tokens").read_text().partition(",")[0]
    return ssl.create_default_context(cafile=STATE / "api.crt"), f"Bearer {token}"


def request(method: str, path: str, body: Object | None = None) -> str:
    context, token = credentials()
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    connection = http.client.HTTPSConnection(API_ADDRESS, 443, context=context, timeout=90)
    try:
        headers = {"Authorization": token, "Content-Type": kind}
        connection.request(method, path, json.dumps(body) if body else None, headers)
        reply = connection.getresponse()
        text = reply.read().decode()
    finally:
        connection.close()
    if reply.status >= 300:
        raise Refusal(reply.status, f"{method} {path}\n{text}")
    return text


def location(resource: str, namespace: str) -> str:
    group = f"/apis/{GROUPS[resource]}/v1" if resource in GROUPS else "/api/v1"
    scope = f"/namespaces/{namespace}" if namespace and resource not in GLOBAL else ""
    return f"{group}{scope}/{resource}"


def items(resource: str, namespace: str = "", labels: str = "") -> list[Object]:
    path = f"{location(resource, namespace)}?labelSelector={quote(labels)}"
    return list(json.loads(request("GET", path))["items"])


def get(resource: str, name: str, namespace: str = "default") -> Object:
    return dict(json.loads(request("GET", f"{location(resource, namespace)}/{name}")))


def find(resource: str, name: str, namespace: str = "default") -> Object | None:
    try:
        return get(resource, name, namespace)
    except Refusal as refusal:
        if refusal.status != 404:
            raise
        return None


def create(resource: str, name: str, /, namespace: str = "default", **fields: Any) -> None:
    fields["metadata"] = {"name": name, **fields.get("metadata", {})}
    request("POST", location(resource, namespace), fields)


def patch(resource: str, name: str, /, namespace: str = "default", **fields: Any) -> None:
    """A status is changed through its subresource."""
    end = "/status" if "status" in fields else ""
    request("PATCH", f"{location(resource, namespace)}/{name}{end}", fields)


def delete(resource: str, name: str, namespace: str = "default", at_once: bool = False) -> None:
    try:
        options = {"gracePeriodSeconds": 0} if at_once else None
        request("DELETE", f"{location(resource, namespace)}/{name}", options)
    except Refusal as refusal:
        if refusal.status != 404:
            raise


def name_of(item: Object) -> str:
    return str(item["metadata"]["name"])


def is_deleted(item: Object) -> bool:
    return "deletionTimestamp" in item["metadata"]


def is_ready(item: Object, condition: str = "Ready") -> bool:
    conditions = item.get("status", {}).get("conditions") or []
    return any(each["type"] == condition and each["status"] == "True" for each in conditions)
