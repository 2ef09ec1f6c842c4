"""Calls of the Container Storage Interface, through curl.

A message is a dictionary by field number. The numbers are those of the CSI specification.
"""

import re
import subprocess
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from .base import PATIENCE, Failure

Message = dict[int, Any]

CODES = """OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS
    PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED
    INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED""".split()
ACCESS_MODES = {"ReadWriteOnce": 7, "ReadOnlyMany": 3, "ReadWriteMany": 5, "ReadWriteOncePod": 6}


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def encode(message: Message) -> bytes:
    """Values are integers, strings, messages, or lists of these."""
    parts = []
    for field, values in message.items():
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                parts += [varint(field << 3), varint(value)]
            else:
                content = value.encode() if isinstance(value, str) else encode(value)
                parts += [varint(field << 3 | 2), varint(len(content)), content]
    return b"".join(parts)


def decode(content: bytes) -> Message:
    """Nested messages and strings stay bytes. Of a repeated field, the first value counts."""
    rest = iter(content)

    def number(byte: int) -> int:
        return byte if byte < 128 else byte & 127 | number(next(rest)) << 7

    message: Message = {}
    for byte in rest:
        key, value = number(byte), number(next(rest))
        message.setdefault(key >> 3, bytes(next(rest) for _ in range(value)) if key & 7 else value)
    return message


def call(socket: Path, method: str, request: Message) -> Message:
    """A failure has the name of its status code in the second line."""
    service = "Node" if method.startswith("Node") else "Controller"
    body = encode(request)
    command = ["curl", "-sS", "--http2-prior-knowledge", "--max-time", str(PATIENCE)]
    command += ["-H", "content-type: application/grpc", "-H", "te: trailers"]
    command += ["--unix-socket", socket.name, "--data-binary", "@-", "--dump-header", "/dev/fd/2"]
    # The whole path can be too long for a socket address.
    result = subprocess.run(
        [*command, f"http://localhost/csi.v1.{service}/{method}"],
        cwd=socket.parent,
        input=b"\0" + len(body).to_bytes(4) + body,
        capture_output=True,
    )
    text = result.stderr.decode()
    headers = dict(re.findall(r"^(grpc-\w+): (.*?)\r?$", text, re.MULTILINE))
    if (code := CODES[int(headers.get("grpc-status", CODES.index("UNAVAILABLE")))]) != "OK":
        raise Failure(f"{method}\n{code}: {unquote(headers.get('grpc-message', text))}")
    return decode(result.stdout[5:])


def capability(mode: str = "ReadWriteMany", is_block: bool = False) -> Message:
    return {1 if is_block else 2: {}, 3: {1: ACCESS_MODES[mode]}}


def pairs(entries: dict[str, str]) -> list[Message]:
    return [{1: key, 2: value} for key, value in entries.items()]
