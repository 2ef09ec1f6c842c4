"""Workloads of `deployed` in which new mounts read existing files."""

import os
import shutil
import subprocess
import sys
import sysconfig
import tarfile

from . import suite
from .mounts import TwoMounts, count_files, expect
from .suite import MIB, drop_caches, in_processes, random_bytes, read_file, write_file

# Imports from the directory in argv[1], and prints the files of the modules that it found there.
IMPORTS = """
import sys
earlier = set(sys.modules)
sys.path.insert(0, sys.argv[1])
import argparse, asyncio, csv, dataclasses, decimal, email.mime.text, http.server, json
import logging.handlers, sqlite3, tarfile, unittest, urllib.request, xml.dom.minidom, zipfile
for name, module in list(sys.modules.items()):
    spec = getattr(module, "__spec__", None)
    if name not in earlier and spec and spec.cached and spec.origin.startswith(sys.argv[1]):
        print(spec.origin, spec.cached, sep="\\t")
"""


def import_from(directory: str) -> list[list[str]]:
    """Start Python. Return the source file and the bytecode file of each imported module."""
    command = [sys.executable, "-I", "-S", "-B", "-c", IMPORTS, directory]
    return [line.split("\t") for line in subprocess.check_output(command, text=True).splitlines()]


def python_imports(b: TwoMounts) -> None:
    """Import Python modules from a new mount (imports_cold), then again (imports_warm)."""
    library, tar = sysconfig.get_path("stdlib"), os.path.join(b.local, "python.tar")
    if not os.path.exists(tar):
        with tarfile.open(tar, "w", dereference=True) as archive:
            for files in import_from(library):
                for path in filter(os.path.exists, files):
                    archive.add(path, os.path.relpath(path, library))
    b.unpack(tar, "python")
    b.publish("python")
    with b.new_mounts(1) as (root,):
        drop_caches()
        modules = len(import_from(library))  # Also reads the interpreter back into the page cache.
        for figure in ("imports_cold", "imports_warm"):
            with b.meter(figure) as meter, meter.timed():
                meter.done = len(import_from(f"{root}/python"))
                expect(meter.done, modules, "number of modules")


def copy_tree_cold(b: TwoMounts) -> None:
    """Copy the source tree from a new mount to the local disk with `cp -r`."""
    count, copy = b.unpack_tree("source"), os.path.join(b.local, "copy")
    b.publish("source")
    with b.new_mounts(1) as (root,):
        drop_caches()
        suite.preload("cp")
        os.mkdir(copy)
        try:
            with b.meter("copy_tree_cold") as meter:
                with meter.timed():
                    subprocess.run(["cp", "-r", f"{root}/source", copy], check=True)
                meter.done = count_files(copy)
                expect(meter.done, count, "number of files")
        finally:
            shutil.rmtree(copy)


def eight_readers(b: TwoMounts) -> None:
    """Read the same four files from eight new mounts at once, then again."""
    names, data = [f"model/{n}" for n in range(4)], random_bytes(32 * MIB)
    os.mkdir(b.path("model"))
    size = sum(write_file(b.path(name), data, b.size // 32, b.limit) for name in names)
    b.publish("model")

    def read(index: int) -> None:
        expect(sum(read_file(f"{roots[index]}/{name}") for name in names), size, "size")

    with b.new_mounts(8) as roots:
        drop_caches()
        for figure in ("eight_readers", "eight_readers_again"):
            with b.meter(figure, "MB/s") as meter, meter.timed():
                in_processes(len(roots), read)
                meter.done = len(roots) * size
