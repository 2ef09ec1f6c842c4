"""Write container images as OCI archives. Equal files give an archive with equal bytes."""

import gzip
import hashlib
import io
import json
import os
import platform
import tarfile
from pathlib import Path
from typing import Any

MEDIA = "application/vnd.oci.image"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def pack(folder: Path) -> bytes:
    """Return a tree as a tar stream, without its owners and times."""

    def normalize(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = entry.mtime = 0
        entry.uname = entry.gname = ""
        if not entry.mode & 0o1000:
            entry.mode = 0o755 if entry.mode & 0o100 else 0o644
        return entry

    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w") as archive:
        for child in sorted(folder.iterdir()):
            archive.add(child, child.name, filter=normalize)
    return stream.getvalue()


def digest(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


def write_image(path: Path, name: str, layers: list[Path], settings: dict[str, Any]) -> None:
    """Write the image `name` (REPOSITORY:TAG). Each layer is a folder."""
    files: dict[str, bytes] = {}

    def blob(kind: str, content: bytes) -> dict[str, Any]:
        files[location(digest(content))] = content
        return {"mediaType": f"{MEDIA}.{kind}", "digest": digest(content), "size": len(content)}

    def location(checksum: str) -> str:
        return "blobs/" + checksum.replace(":", "/")

    def encode(value: object) -> bytes:
        return json.dumps(value, sort_keys=True).encode()

    streams = [pack(layer) for layer in layers]
    machine = platform.machine()
    system = {"os": "linux", "architecture": ARCHITECTURES.get(machine, machine)}
    tree = {"type": "layers", "diff_ids": [digest(stream) for stream in streams]}
    config = blob("config.v1+json", encode({**system, "config": settings, "rootfs": tree}))
    packed = [blob("layer.v1.tar+gzip", gzip.compress(tar, 5, mtime=0)) for tar in streams]
    head = {"schemaVersion": 2, "mediaType": f"{MEDIA}.manifest.v1+json"}
    manifest = blob("manifest.v1+json", encode({**head, "config": config, "layers": packed}))
    manifest["platform"] = system
    manifest["annotations"] = {
        "io.containerd.image.name": name,
        "org.opencontainers.image.ref.name": name.rpartition(":")[2],
    }
    files["oci-layout"] = encode({"imageLayoutVersion": "1.0.0"})
    files["index.json"] = encode({"schemaVersion": 2, "manifests": [manifest]})
    # Docker releases before 25 read only this file.
    legacy = {
        "Config": location(config["digest"]),
        "RepoTags": [name],
        "Layers": [location(layer["digest"]) for layer in packed],
    }
    files["manifest.json"] = encode([legacy])

    partial = path.with_name(path.name + ".partial")
    try:
        with tarfile.open(partial, "w") as archive:
            for file, content in sorted(files.items()):
                entry = tarfile.TarInfo(file)
                entry.size = len(content)
                archive.addfile(entry, io.BytesIO(content))
        os.replace(partial, path)
    finally:
        partial.unlink(missing_ok=True)
