"""S3 workloads. Requests are signed before the clock starts, and bodies are not hashed."""

import itertools
import random
import select
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack

from .s3_client import Client, Request, Signer, UnexpectedResponse

MIB = 1 << 20
SMALL = 4096
CLIENTS = 16


def noise(size: int) -> bytes:
    """Incompressible data. It repeats after more bytes than any compressor looks back."""
    block = random.Random(1).randbytes(min(size, 16 * MIB + 4099))
    return (block * -(-size // len(block)))[:size]


def download(client: Client, path: str, size: int) -> None:
    """Read an object into one reused buffer."""
    buffer = bytearray(MIB)
    with client.connect() as connection:
        connection.send(client.signed("GET", path).head())
        head = connection.receive_head().ok()
        if head.headers.get("content-length") != str(size):
            raise UnexpectedResponse(f"{path} does not have {size} bytes: {head}")
        while size:
            if not (count := connection.reader.readinto1(buffer)):
                raise UnexpectedResponse(f"{path} lacks its last {size} bytes")
            size -= count


def prepare(client: Client, method: str, paths: Sequence[str], body: bytes = b"") -> list[bytes]:
    signer = Signer(client.key)
    requests: Iterator[Request] = (client.unsigned(method, path, len(body)) for path in paths)
    return [request.sign(signer).head() + body for request in requests]


def rate(client: Client, requests: Iterator[bytes], seconds: float, body: bytes = b"") -> float:
    """Keep one request in flight on each of 16 connections, and return the responses per second.

    The load ends with the time or with the requests. Every response must have status 200 and
    exactly `body`.
    """
    with ExitStack() as stack:
        poll = stack.enter_context(select.epoll())
        connections = [stack.enter_context(client.connect()) for _ in range(CLIENTS)]
        sockets = {each.socket.fileno(): each.socket for each in connections}
        pending: dict[int, bytes] = {}
        count, start = 0, time.monotonic()
        for descriptor, request in zip(sockets, requests, strict=False):
            sockets[descriptor].settimeout(None)
            sockets[descriptor].sendall(request)
            poll.register(descriptor, select.EPOLLIN)
            pending[descriptor] = b""
        while pending:
            if not (events := poll.poll(120)):
                raise TimeoutError("no response for two minutes")
            is_over = time.monotonic() - start > seconds
            for descriptor, _ in events:
                received = sockets[descriptor].recv(65536)
                data = pending[descriptor] = pending[descriptor] + received
                head, separator, content = data.partition(b"\r\n\r\n")
                is_good = head.startswith(b"HTTP/1.1 200")
                if received and (not separator or is_good and len(content) < len(body)):
                    continue
                if not is_good or content != body:
                    raise UnexpectedResponse(repr(data[:600]))
                count += 1
                if is_over or not (request := next(requests, b"")):
                    poll.unregister(descriptor)
                    del pending[descriptor]
                else:
                    pending[descriptor] = b""
                    sockets[descriptor].sendall(request)
        return count / (time.monotonic() - start)


class SmallObjects:
    """PUTs of new 4 KiB objects, and GETs of a fixed set of them."""

    def __init__(self, client: Client, stem: str, objects: int) -> None:
        self.client, self.stem = client, stem
        self.body = noise(SMALL)
        self.batches = itertools.count()
        self.readable = self.new_paths(objects)
        rate(client, iter(prepare(client, "PUT", self.readable, self.body)), float("inf"))

    def new_paths(self, count: int) -> list[str]:
        batch = next(self.batches)
        return [f"{self.stem}-{batch}/{number:08}" for number in range(count)]

    def puts(self, seconds: float) -> Iterator[bytes]:
        paths = self.new_paths(int(seconds * 10_000) + CLIENTS)
        return iter(prepare(self.client, "PUT", paths, self.body))

    def gets(self) -> Iterator[bytes]:
        paths = random.Random(2).sample(self.readable, len(self.readable))
        return itertools.cycle(prepare(self.client, "GET", paths))
