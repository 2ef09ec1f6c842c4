"""Two cells in one tree, as CELLS.md describes."""

import os
import subprocess

from support import FIRST, FOLDER, SECOND, error_of, get, martlet, put, stopped


def two_cells():
    other, inner = FOLDER / "other", f"{FIRST}/scratch"
    martlet("up", other, "--segment-size", "8MiB")
    os.mkdir(inner)
    subprocess.run(["chattr", "+i", inner], check=True)
    martlet("mount", other, inner)

    put(f"{FIRST}/moved", b"content")
    assert error_of(os.rename, f"{FIRST}/moved", f"{inner}/moved") == "EXDEV"
    subprocess.run(["mv", f"{FIRST}/moved", inner], check=True)
    assert martlet("cat", "--cell", other, "/moved") == "content"

    # A host without the inner mount can neither write below the mount point, nor detach it.
    assert error_of(put, f"{SECOND}/scratch/stray") == "EPERM"
    assert error_of(os.rmdir, f"{SECOND}/scratch") == "EPERM"
    assert error_of(os.rename, f"{SECOND}/scratch", f"{SECOND}/renamed") == "EPERM"
    put(f"{SECOND}/sibling")
    martlet("mount", "--restart", FIRST)
    assert sorted(os.listdir(FIRST)) == ["scratch", "sibling"]
    assert get(f"{inner}/moved") == b"content"

    assert "scratch first" in martlet("umount", FIRST, status=1)

    os.chdir(inner)
    with stopped("master"):
        put("during", b"outage", os.O_CREAT | os.O_SYNC)
    assert get(f"{inner}/during") == b"outage"
