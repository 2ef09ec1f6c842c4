"""Runs one module of this folder against real file servers. It needs root, and MARTLET=PROGRAM.

usage: check.py MODULE [CASE...]

The module gets empty network and process namespaces, and private copies of /etc and /var.
"""

import importlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
INSIDE = "--inside"


def isolate():
    with tempfile.TemporaryDirectory(prefix="shares-") as folder:
        os.chmod(folder, 0o755)
        program = os.path.realpath(os.environ["MARTLET"])
        os.environ.update(MARTLET=program, MARTLET_CELL=f"{folder}/cell")
        namespaces = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        # The first process of a namespace must reap orphans, which a shell does.
        init = ["bash", "-c", '"$@"; exit', "init"]
        inner = [sys.executable, "-B", __file__, INSIDE, *sys.argv[1:]]
        return subprocess.run(["unshare", *namespaces, *init, *inner]).returncode


def prepare(folder):
    assert os.getppid() == 1 and os.getpid() == 2, "this process has no namespaces of its own"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    layers = folder / "layers"
    layers.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "layers", layers], check=True)
    for name in "etc", "var", "usr/sbin":
        for part in "upper", "work":
            (layers / name / part).mkdir(parents=True)
        options = f"lowerdir=/{name},upperdir={layers}/{name}/upper,workdir={layers}/{name}/work"
        subprocess.run(["mount", "-t", "overlay", "-o", options, name, f"/{name}"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "run", "/run"], check=True)
    # Ordinary users may have no path to the program.
    os.environ["MARTLET"] = shutil.copy(os.environ["MARTLET"], f"{layers}/martlet")


def main(name, *chosen):
    prepare(Path(os.environ["MARTLET_CELL"]).parent)
    sys.path += [str(ROOT / "Tests/Programs/Scripts"), str(ROOT / "tools/bench")]
    module, failures = importlib.import_module(name), 0
    cases = {case.__name__: case for case in module.CASES}
    with module.setting() as subject:
        for case in chosen or cases:
            start, verdict = time.monotonic(), "passed"
            try:
                cases[case](subject)
            except Exception:
                traceback.print_exc()
                failures, verdict = failures + 1, "FAILED"
            print(f"{name}.{case} {verdict} in {time.monotonic() - start:.1f} s", flush=True)
    return min(failures, 1)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[2:]) if sys.argv[1] == INSIDE else isolate())
