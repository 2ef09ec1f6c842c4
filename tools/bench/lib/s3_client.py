"""A small S3 client on raw sockets, for benchmarks and for tests that send invalid requests.

It signs with Signature Version 4, and never repeats or corrects a request.
"""

import hashlib
import hmac
import socket
import ssl
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import quote
from xml.etree import ElementTree

UNSIGNED = "UNSIGNED-PAYLOAD"
ALGORITHM = "AWS4-HMAC-SHA256"
Fields = Mapping[str, str]
NONE: Fields = {}


class Key(NamedTuple):
    access_key: str
    secret_key: str


class UnexpectedResponse(Exception):
    pass


@dataclass
class Response:
    status: int
    headers: dict[str, str]
    body: bytes = b""

    def texts(self, path: str) -> list[str]:
        """The text of each element at a path such as `Contents/Key`, in any namespace."""
        steps = "/".join("{*}" + step for step in path.split("/"))
        return [each.text or "" for each in ElementTree.fromstring(self.body).iterfind(steps)]

    @property
    def code(self) -> str | None:
        """The S3 error code. A long operation reports its error with status 200."""
        is_xml = "xml" in self.headers.get("content-type", "")
        return self.texts("Code")[0] if is_xml and b"<Error" in self.body else None

    def ok(self) -> "Response":
        if self.status >= 300 or self.code:
            raise UnexpectedResponse(f"status {self.status}: {self.body[:500]!r}")
        return self


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def encode_query(query: Fields) -> str:
    pairs = sorted((quote(name, safe=""), quote(value, safe="")) for name, value in query.items())
    return "&".join(f"{name}={value}" for name, value in pairs)


class Signer:
    """Signs with one key at one time."""

    def __init__(self, key: Key, when: float | None = None, region: str = "us-east-1") -> None:
        self.time = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(when))
        self.scope = f"{self.time[:8]}/{region}/s3/aws4_request"
        self.credential = f"{key.access_key}/{self.scope}"
        self.secret = b"AWS4" + key.secret_key.encode()
        for part in self.scope.split("/"):
            self.secret = hmac.digest(self.secret, part.encode(), "sha256")

    def sign(self, kind: str, *lines: str) -> str:
        text = "\n".join([kind, self.time, self.scope, *lines])
        return hmac.digest(self.secret, text.encode(), "sha256").hex()

    def sign_request(self, method: str, path: str, query: Fields, headers: Fields) -> str:
        names = sorted(headers)
        lines = [f"{name}:{' '.join(headers[name].split())}" for name in names]
        payload = headers.get("x-amz-content-sha256", UNSIGNED)
        parts = [method, path, encode_query(query), *lines, "", ";".join(names), payload]
        return self.sign(ALGORITHM, sha256("\n".join(parts).encode()))


@dataclass
class Request:
    """`path` is percent-encoded, and the names of `headers` are in lower case."""

    method: str
    path: str
    query: dict[str, str]
    headers: dict[str, str]
    signature: str = ""

    @property
    def target(self) -> str:
        return self.path + ("?" + encode_query(self.query) if self.query else "")

    def sign(self, signer: Signer) -> "Request":
        self.headers = {"x-amz-date": signer.time, "x-amz-content-sha256": UNSIGNED} | self.headers
        signed = {name: text for name, text in self.headers.items() if name != "content-length"}
        self.signature = signer.sign_request(self.method, self.path, self.query, signed)
        self.headers["authorization"] = (
            f"{ALGORITHM} Credential={signer.credential}, "
            f"SignedHeaders={';'.join(sorted(signed))}, Signature={self.signature}"
        )
        return self

    def presign(self, signer: Signer, seconds: int = 3600) -> "Request":
        signed = {"host": self.headers["host"]}
        self.query |= {
            "X-Amz-Algorithm": ALGORITHM,
            "X-Amz-Credential": signer.credential,
            "X-Amz-Date": signer.time,
            "X-Amz-Expires": str(seconds),
            "X-Amz-SignedHeaders": "host",
        }
        self.signature = signer.sign_request(self.method, self.path, self.query, signed)
        self.query["X-Amz-Signature"] = self.signature
        return self

    def head(self) -> bytes:
        lines = [f"{name}: {value}" for name, value in self.headers.items()]
        return "\r\n".join([f"{self.method} {self.target} HTTP/1.1", *lines, "", ""]).encode()


class Connection:
    """An HTTP/1.1 connection to a loopback port."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None, timeout: float = 300) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.reader = self.socket.makefile("rb")

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, *_: object) -> None:
        self.reader.close()
        self.socket.close()

    def send(self, *pieces: bytes | memoryview) -> None:
        for piece in pieces:
            self.socket.sendall(piece)

    def _line(self) -> str:
        line = self.reader.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionResetError("the server has closed the connection")
        return line[:-2].decode("latin-1")

    def _exactly(self, count: int) -> bytes:
        data = self.reader.read(count)
        if len(data) < count:
            raise ConnectionResetError(f"the body ends after {len(data)} of {count} bytes")
        return data

    def receive_head(self) -> Response:
        status = int(self._line().split()[1])
        fields = (line.partition(":") for line in iter(self._line, ""))
        return Response(status, {name.lower(): value.strip() for name, _, value in fields})

    def receive(self, method: str = "GET") -> Response:
        response = self.receive_head()
        if method == "HEAD" or response.status in (100, 204, 304):
            return response
        if "content-length" in response.headers:
            response.body = self._exactly(int(response.headers["content-length"]))
        elif response.headers.get("transfer-encoding") == "chunked":
            while size := int(self._line(), 16):
                response.body += self._exactly(size + 2)[:-2]
            self._line()
        else:
            response.body = self.reader.read()
        return response

    def exchange(self, request: Request, body: bytes | memoryview = b"") -> Response:
        try:
            self.send(request.head(), body)
        except (BrokenPipeError, ConnectionResetError):
            pass  # A server may refuse a request before it has read the body.
        return self.receive(request.method)


@dataclass
class Client:
    """Sends each request on a new connection. Paths are `/BUCKET/KEY`, not yet encoded."""

    port: int
    key: Key
    tls: ssl.SSLContext | None = None

    def connect(self) -> Connection:
        return Connection(self.port, self.tls)

    def unsigned(
        self, method: str, path: str, length: int = 0, query: Fields = NONE, headers: Fields = NONE
    ) -> Request:
        usual = {"host": f"127.0.0.1:{self.port}"}
        if length or method in ("PUT", "POST"):
            usual["content-length"] = str(length)
        return Request(method, quote(path), dict(query), usual | dict(headers))

    def signed(
        self, method: str, path: str, length: int = 0, query: Fields = NONE, headers: Fields = NONE
    ) -> Request:
        return self.unsigned(method, path, length, query, headers).sign(Signer(self.key))

    def send(self, request: Request, body: bytes | memoryview = b"") -> Response:
        with self.connect() as connection:
            return connection.exchange(request, body)

    def __call__(
        self,
        method: str,
        path: str,
        body: bytes | memoryview = b"",
        query: Fields = NONE,
        headers: Fields = NONE,
    ) -> Response:
        return self.send(self.signed(method, path, len(body), query, headers), body)

    def pages(self, bucket: str, query: Fields = NONE) -> Iterator[Response]:
        query = {"list-type": "2", **query}
        while True:
            page = self("GET", bucket, query=query).ok()
            yield page
            if page.texts("IsTruncated") != ["true"]:
                return
            query = {**query, "continuation-token": page.texts("NextContinuationToken")[0]}

    def keys(self, bucket: str, query: Fields = NONE) -> list[str]:
        return [key for page in self.pages(bucket, query) for key in page.texts("Contents/Key")]

    def create_upload(self, path: str, headers: Fields = NONE) -> str:
        return self("POST", path, query={"uploads": ""}, headers=headers).ok().texts("UploadId")[0]

    def upload_part(self, path: str, upload: str, number: int, body: bytes | memoryview) -> str:
        query = {"uploadId": upload, "partNumber": str(number)}
        return self("PUT", path, body, query).ok().headers["etag"]

    def complete(
        self, path: str, upload: str, tags: Mapping[int, str], headers: Fields = NONE
    ) -> Response:
        parts = "".join(
            f"<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>"
            for number, tag in tags.items()
        )
        body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        return self("POST", path, body, {"uploadId": upload}, headers)
