"""smbtorture on the generated share.

torture.txt has the tests of Samba 4.17's suites for files that pass within 3 s with the same share
on ext4, for an ordinary user. It lacks two that set times after 2262, the limit of a timestamp.
"""

import subprocess
from contextlib import closing, contextmanager
from pathlib import Path

import lab
from lib.samba import Samba
from support import FOLDER

PROJECTS = lab.GATEWAY / "projects"


@contextmanager
def setting():
    with lab.cell():
        # The tests of the module fruit insist that the server announces these two extensions.
        text = lab.share("smb", PROJECTS) + "[global]\nfruit:nfs_aces = yes\nfruit:copyfile = yes\n"
        with closing(Samba(FOLDER / "samba", text, lab.USERS)) as samba:
            yield samba


def suites(samba):
    command = ["smbtorture", *samba.arguments("ann", "projects")]
    command.append(f"--option=torture:localdir={PROJECTS}")
    options = {"capture_output": True, "text": True, "errors": "replace", "cwd": FOLDER}
    failures = []
    for name in Path(__file__).with_suffix(".txt").read_text().splitlines():
        result = subprocess.run([*command, name], timeout=120, **options)
        if result.returncode or "success:" not in result.stdout:
            print(result.stdout[-1000:], result.stderr[-1000:])
            failures.append(name)
        # After the client has ended, smbd still removes the files that it deletes on close.
        lab.run("find", PROJECTS, "-ignore_readdir_race", "-mindepth", 1, "-delete")
    assert not failures, failures


CASES = (suites,)
