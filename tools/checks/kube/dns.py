"""The cluster's name server. It knows only the pods of headless Services."""

import socket
import struct
import sys
import time

from . import api
from .base import IS_IPV6, NETWORK, Failure

FAMILY, RECORD_TYPE = (socket.AF_INET6, 28) if IS_IPV6 else (socket.AF_INET, 1)
NO_SUCH_NAME = 3


def pod_addresses() -> dict[str, str]:
    found = {}
    for part in api.items("endpointslices"):
        service = part["metadata"]["labels"]["kubernetes.io/service-name"]
        domain = f"{service}.{part['metadata']['namespace']}.svc.cluster.local"
        for endpoint in part["endpoints"] or []:
            if "hostname" in endpoint and endpoint["conditions"]["ready"]:
                found[f"{endpoint['hostname']}.{domain}"] = endpoint["addresses"][0]
    return found


def answer(query: bytes, addresses: dict[str, str]) -> bytes:
    labels, end = [], 12
    while length := query[end]:
        labels.append(query[end + 1 : end + 1 + length].decode().lower())
        end += 1 + length
    address, record = addresses.get(".".join(labels)), b""
    if address and int.from_bytes(query[end + 1 : end + 3]) == RECORD_TYPE:
        packed = socket.inet_pton(FAMILY, address)
        # A pointer to the question's name, the type, the class, the lifetime and the length.
        record = struct.pack("!HHHIH", 0xC00C, RECORD_TYPE, 1, 1, len(packed)) + packed
    flags = 0x8580 | (0 if address else NO_SUCH_NAME)
    counts = struct.pack("!HHHHH", flags, 1, bool(record), 0, 0)
    return query[:2] + counts + query[12 : end + 5] + record


def serve() -> None:
    listener = socket.socket(FAMILY, socket.SOCK_DGRAM)
    listener.bind((NETWORK.node(1), 53))
    addresses: dict[str, str] = {}
    expiry = 0.0
    while True:
        query, sender = listener.recvfrom(512)
        try:
            if time.monotonic() > expiry:
                addresses, expiry = pod_addresses(), time.monotonic() + 1
            listener.sendto(answer(query, addresses), sender)
        except (Failure, OSError) as error:
            print(f"dns: {error}", file=sys.stderr)
