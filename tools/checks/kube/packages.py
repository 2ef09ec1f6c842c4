"""Unpack the programs of the cluster into a folder, and build the image of the test pods."""

import re
import shutil
import sys
import tempfile
from pathlib import Path

from building.oci import write_image

from .base import TEST_IMAGE, Failure, run

CONDA = [
    "kubernetes-server=1.34",
    "kubernetes-node=1.34",
    "kubernetes-client=1.34",
    "kubernetes-helm",
    "etcd",
]
# An installation would start containerd as a service.
DEBIAN = ["containerd", "runc", "containernetworking-plugins", "busybox-static"]


def download(folder: Path) -> None:
    stamp, wanted = folder / "complete", " ".join(CONDA + DEBIAN)
    if stamp.exists() and stamp.read_text() == wanted:
        return
    if not shutil.which("micromamba"):
        raise Failure("micromamba is missing; it installs Kubernetes and Helm from conda-forge")
    print(f"martlet: unpacking Kubernetes and containerd in {folder}", file=sys.stderr)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    with tempfile.TemporaryDirectory(dir=folder) as cache:
        places = ["--root-prefix", cache, "--prefix", str(folder / "conda")]
        run("micromamba", "create", "-qy", *places, "-c", "conda-forge", *CONDA, limit=1800)
        run("env", "--chdir", cache, "apt-get", "download", *DEBIAN, limit=1800)
        for package in Path(cache).glob("*.deb"):
            run("dpkg-deb", "--extract", package, folder / "debian")
    stamp.write_text(wanted)


def write_test_image(packages: Path, archive: Path) -> None:
    """By default it idles and ignores its arguments, so it can also stand in for a sidecar."""
    with tempfile.TemporaryDirectory() as scratch:
        programs = Path(scratch, "bin")
        programs.mkdir()
        busybox = shutil.copy(next(packages.glob("debian/**/bin/busybox")), programs)
        for applet in set(run(busybox, "--list").split()) - {"busybox"}:
            (programs / applet).symlink_to("busybox")
        # Debian's BusyBox has no flock.
        for file in ["/usr/bin/flock", *re.findall(r"(/\S+) \(0x", run("ldd", "/usr/bin/flock"))]:
            Path(scratch + file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, scratch + file)
        shutil.copy(Path(__file__).with_name("writer.sh"), programs)
        idle = ["sh", "-c", "trap exit TERM; while :; do sleep 3600 & wait; done", "idle"]
        write_image(
            archive,
            TEST_IMAGE,
            [Path(scratch)],
            {"Entrypoint": idle, "Env": ["PATH=/bin:/usr/bin"]},
        )
