"""The S3 objects in the cell of release 717aa68. ReleasedCellTests compares this description."""

import hashlib
import json
import re
import subprocess
from urllib.parse import quote

from support import FOLDER, PROGRAM, eventually, martlet

KEYS = ["a/é +.txt", "copy", "folder/", "parts", "sum"]
STORED_HEADERS = re.compile(r"etag|content-type|last-modified|x-amz-(meta|checksum|tagging)", re.I)


def describe_objects():
    key, log = json.loads(martlet("s3", "credentials", "app", "--json")), FOLDER / "gateway.log"
    print(key["access_key"], hashlib.sha256(key["secret_key"].encode()).hexdigest())
    with log.open("wb") as file:
        command = [PROGRAM, "s3", "serve", "--root", "/s3", "--listen", "127.0.0.1:0"]
        gateway = subprocess.Popen(command, stdout=file, stderr=file)
    try:
        pattern = r"serving /s3 on \S*?(127.0.0.1:\d+)"
        address = eventually("the gateway listens", lambda: re.search(pattern, log.read_text()))[1]
        curl = ["curl", "-fsSi", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]
        curl += ["--user", f"{key['access_key']}:{key['secret_key']}"]
        curl += [
            "-H",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
            "-H",
            "x-amz-checksum-mode: ENABLED",
        ]
        documents = ["?tagging=", "?cors=", f"/{quote(KEYS[0])}?tagging="]
        for path in [f"/{quote(name)}" for name in KEYS] + documents:
            reply = subprocess.check_output([*curl, f"http://{address}/bucket{path}"])
            head, _, body = reply.partition(b"\r\n\r\n")
            if path in documents:
                print(path, re.findall(r">([^<\s]+)</", body.decode()))
            else:
                headers = sorted(filter(STORED_HEADERS.match, head.decode().split("\r\n")))
                print(path, hashlib.sha256(body).hexdigest(), headers)
    finally:
        gateway.terminate()
        gateway.wait()
