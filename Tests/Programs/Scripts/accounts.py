"""Quotas of owners, totals of directories and the history of changes, as users meet them."""

import json
import os
import signal
import subprocess
from pathlib import Path

from support import CELL, FIRST, FOLDER, PROGRAM, SECOND, eventually, martlet, pid, put

ANN, BOB, TEAM = 61001, 61002, 61050
MIB = 1 << 20
# Other users may be unable to reach the program's directory.
EXECUTABLE = os.open(PROGRAM, os.O_RDONLY)


def report(*words):
    return json.loads(
        subprocess.check_output([PROGRAM, *map(str, words), "--json"], timeout=300)
    )


def shell(user, script, status=0, cwd=FIRST):
    """Runs a script without a key, in which `m` is the program. Returns all its output."""
    result = subprocess.run(
        ["bash", "-ec", f'm() {{ /proc/self/fd/{EXECUTABLE} "$@"; }}; {script}'],
        user=user,
        group=user,
        extra_groups=[TEAM],
        cwd=cwd,
        env={"PATH": os.environ["PATH"]},
        pass_fds=[EXECUTABLE],
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert result.returncode == status, (script, result)
    return result.stdout + result.stderr


def volume(name, *options):
    martlet("volume", "create", f"/{name}", *options)
    os.chmod(f"{FIRST}/{name}", 0o777)
    return Path(FIRST, name)


def refused(text, status, *words):
    output = martlet(*words, status=status)
    assert text in output, (words, output)


def usage(path, kind="user"):
    owners = report("usage", path, "--by", kind)["owners"]
    return {owner["number"]: (owner["bytes"], owner["files"]) for owner in owners}


def quotas():
    home, other = volume("home"), Path(SECOND, "home")
    martlet("quota", "set", "/home", "--each-user", "--size", "2M")
    martlet("quota", "set", "/home", "--user", ANN, "--files", 4)
    shell(ANN, "head -c 1M /dev/zero > a; chgrp $(id -G | cut -d' ' -f2) a", cwd=home)
    assert usage("/home") == {0: (0, 1), ANN: (MIB, 1)}
    assert usage("/home", "group")[TEAM] == (MIB, 1)
    for script in "truncate -s 3M a", "head -c 2M /dev/zero >> a", "touch 1 2 3 4":
        assert "quota exceeded" in shell(ANN, script, 1, other), script
    size = (other / "a").stat().st_size
    assert size <= 2 * MIB and usage("/home")[ANN] == (size, 4)
    shell(ANN, "truncate -s 2M a", cwd=home)
    shell(BOB, "head -c 1M /dev/zero > b", cwd=home)
    assert "quota exceeded" in shell(0, f"chown {ANN} b", 1, other)
    own = json.loads(shell(ANN, "m quota --json", cwd=home))["volumes"][0]
    limits = own["owners"][0]
    assert (own["id"], limits["quota_bytes"], limits["quota_files"]) == (
        str(home),
        2 * MIB,
        4,
    ), own
    assert "martlet quota" in shell(ANN, "m usage .", 7, home)

    health = report("health")
    notices = [each for each in health["findings"] if each["severity"] == "NOTICE"]
    assert [each["subjects"] for each in notices] == [[f"user {ANN} in /home"]], health

    local = FOLDER / "upload"
    put(local, bytes(2 * MIB))
    os.chown(local, BOB, BOB)
    refused("martlet quota list", 1, "put", local, "/home/upload")
    martlet("quota", "set", "/home", "--user", BOB, "--size", "none")
    martlet("put", local, "/home/upload")
    refused("already above", 0, "quota", "remove", "/home", "--user", BOB)
    listed = {
        each["id"]: each["quota_bytes"]
        for each in report("quota", "list", "/home")["owners"]
    }
    assert listed == {f"user:{name}": 2 * MIB for name in ("each", ANN, BOB)}, listed


def quotas_of_tools():
    """A refused clone, restore or undelete changes nothing."""
    top = volume("tools")
    shell(ANN, "mkdir t; truncate -s 1M t/1 t/2; sync .", cwd=top)
    martlet("snapshot", "create", "/tools", "full")
    shell(ANN, "rm t/1 t/2", cwd=top)
    eventually("the removed files are released", lambda: usage("/tools")[ANN] == (0, 1))
    martlet("quota", "set", "/tools", "--user", ANN, "--size", "1M")
    before = report("changes", "/tools"), report("snapshot", "list", "/tools")
    for words in (
        ["clone", "/tools/.snapshots/full/t", "/tools/copy"],
        ["snapshot", "restore", "/tools", "full"],
        ["deleted", "restore", "/tools/t"],
    ):
        refused(f"user {ANN} in /tools", 1, *words)
    assert "nothing was restored" in shell(ANN, "m deleted restore t", 1, top)
    assert (report("changes", "/tools"), report("snapshot", "list", "/tools")) == before
    martlet("quota", "set", "/tools", "--user", ANN, "--size", "2M")
    martlet("snapshot", "restore", "/tools", "full")
    assert usage("/tools")[ANN] == (2 * MIB, 3)

    martlet("volume", "set", "/tools", "--changes", "3d,2M")
    martlet("snapshot", "schedule", "/tools", "--nested")
    martlet("volume", "create", "/mirror")
    martlet("volume", "replicate", "/tools", "--to", f"{CELL}:/mirror")
    martlet("volume", "promote", "/mirror")
    assert report("volume", "list", "/mirror")["volumes"][0]["nested_schedule"]
    assert report("quota", "list", "/mirror")["owners"][0]["quota_bytes"] == 2 * MIB
    assert (
        report("volume", "list", "/mirror")["volumes"][0]["changes_limit_bytes"]
        == 2 * MIB
    )


def walk(top):
    """The bytes, the files and the directories of a tree."""
    sizes, directories = {}, 0
    for path, inner, names in os.walk(top):
        directories += 1
        for name in names + [name for name in inner if Path(path, name).is_symlink()]:
            status = os.lstat(Path(path, name))
            sizes[status.st_ino] = status.st_size
    return sum(sizes.values()), len(sizes), directories


def totals_equal_walk(path="/", depth=2):
    rows = report("du", path, "--depth", depth)["paths"]
    for row in rows:
        assert (row["bytes"], row["files"], row["directories"]) == walk(
            FIRST + row["id"]
        ), row
    return [row["id"] for row in rows]


def totals():
    top = volume("tree")
    script = """
        mkdir -p a/x b/y/z closed/in; chmod 700 closed; ln -s a link
        truncate -s 100 a/x/f; truncate -s 20 b/g; truncate -s 3 closed/in/h
        ln a/x/f b/y/z/1; ln a/x/f b/y/2; ln b/g a/3; ln b/g b/y/4
    """
    shell(ANN, script, cwd=Path(SECOND, "tree"))
    assert len(totals_equal_walk("/tree", 9)) == 8
    martlet("snapshot", "create", "/tree", "s")
    assert len(totals_equal_walk("/tree/.snapshots/s", 1)) == 4
    assert martlet("du", "/tree/b/g", "/tree/b/y") == "20\t/tree/b/g\n120\t/tree/b/y\n"
    assert (
        shell(ANN, "m du --depth 1 --sort files b", cwd=top)
        == "120\t2\tb\n120\t2\tb/y\n"
    )
    output = shell(BOB, "m du --depth 2 --sort size", 7, top)
    assert output.startswith("124\t.\n120\t./a\n100\t./a/x\n120\t./b\n"), output
    assert "cannot read directory ./closed" in output and "closed/in" not in output, (
        output
    )
    assert "Permission denied" in shell(BOB, "m du closed", 7, top)
    names = "rbytes", "rfiles", "rsubdirs"
    assert [os.getxattr(top, f"martlet.dir.{name}") for name in names] == [
        b"124",
        b"4",
        b"7",
    ]
    assert os.listxattr(top) == []
    assert (
        json.loads(
            subprocess.run([PROGRAM, "fsck", "--json"], capture_output=True).stdout
        )["wrong_totals"]
        == 0
    )


def history():
    top = volume("shop")
    shell(ANN, "mkdir -p atlas/maps misc own; chmod 700 own; touch own/secret", cwd=top)
    shell(ANN, "chmod 777 atlas atlas/maps misc", cwd=top)
    shell(BOB, "mv atlas/maps misc", cwd=Path(SECOND, "shop"))
    move = report("changes", "/shop/atlas/maps", "--since", "1h")["changes"][-1]
    found = [
        move[name] for name in ("change", "old_path", "path", "user", "program", "host")
    ]
    assert found == [
        "moved",
        "/shop/atlas/maps",
        "/shop/misc/maps",
        BOB,
        "mv",
        os.uname()[1],
    ], move
    seen = shell(BOB, "m changes .", cwd=top)
    assert f"{top}/atlas/maps/ -> {top}/misc/maps/" in seen and "secret" not in seen, (
        seen
    )
    assert "secret" in shell(ANN, "m changes .", cwd=top)
    authors = {
        each["id"]: each
        for each in report("changes", "/shop", "--by", "user")["authors"]
    }
    assert (authors[str(BOB)]["changes"], authors[str(ANN)]["created"]) == (1, 5), (
        authors
    )

    (top / "two\nlines").mkdir()
    seen = martlet("changes", "/shop/two\nlines")
    assert "'/shop/two'$'\\n''lines/'" in seen, seen

    cursor = FOLDER / "shop.cursor"
    martlet("changes", "/shop", "--cursor", cursor)
    text = cursor.read_text()
    cursor.write_bytes(b"\xef\xbb\xbf" + text.strip().encode() + b"\r\n")
    assert report("changes", "/shop", "--cursor", cursor)["changes"] == []
    refused("another path", 2, "changes", "/shop/misc", "--cursor", cursor)
    (top / "missed").mkdir()
    martlet("volume", "set", "/shop", "--changes", "off")
    refused("--changes 90d", 0, "changes", "/shop")
    martlet("volume", "set", "/shop", "--changes", "1d")
    refused("overtaken", 1, "changes", "/shop", "--follow", "--cursor", cursor)
    cursor.write_text(text[:-4])
    refused("damaged", 2, "changes", "/shop", "--cursor", cursor)


def follow():
    """Each change arrives in order, although the reader and the leader are killed."""
    top, output = volume("feed"), FOLDER / "feed.out"
    words = [
        PROGRAM,
        "changes",
        "/feed",
        "--follow",
        "--json",
        "--cursor",
        top / "cursor",
    ]
    made = []

    def start():
        with output.open("ab") as file:
            return subprocess.Popen(words, stdout=file)

    def make():
        for _ in range(20):
            made.append(f"/feed/{len(made)}")
            (top / str(len(made) - 1)).mkdir()

    def created():
        changes = map(json.loads, output.read_text().split("\n")[:-1])
        paths = [each["path"] for each in changes if each["change"] == "created"]
        return [path for path in dict.fromkeys(paths) if path.split("/")[-1].isdigit()]

    reader = start()
    try:
        make()
        eventually("the first changes arrive", created)
        reader.kill()
        reader.wait()
        make()
        reader = start()
        eventually("the reader has caught up", lambda: created() == made)
        os.kill(pid(f"master-{report('status')['leader']}"), signal.SIGKILL)
        make()
        eventually("the reader follows the new leader", lambda: created() == made)
        reader.terminate()
        assert reader.wait(60) == 0
        stores = [
            each for each in report("changes", "/feed")["changes"] if each["old_path"]
        ]
        assert len(stores) <= len(made) + 4, "the reader follows its own cursor"
    finally:
        reader.kill()


def bad_input():
    volume("plain").joinpath("inner").mkdir()
    quota = ["quota", "set", "/plain"]
    for text, status, *words in [
        (
            "volume create",
            8,
            "quota",
            "set",
            "/plain/inner",
            "--each-user",
            "--size",
            "1G",
        ),
        ("give one of", 2, *quota, "--user", 1, "--each-user", "--size", "1G"),
        ("give --size", 2, *quota, "--user", 1),
        ("neither a user", 2, *quota, "--user", "no such user", "--size", "1G"),
        ("--files", 2, *quota, "--group", "root", "--size", "1G", "--files", "-1"),
        ("ambiguous", 2, *quota, "--user", 1, "--size", 0),
        ("not a regular file", 2, "changes", "/plain", "--cursor", FOLDER),
        ("Did you mean 'list'", 2, "quota", "lst", "/plain"),
        ("30d,256M", 2, "volume", "set", "/plain", "--changes", "256M"),
        ("--depth", 2, "du", "--depth", "-1"),
        ("no unit", 2, "changes", "/plain", "--since", "2"),
        ("--follow", 2, "changes", "/plain", "--follow", "--by", "host"),
        ("No such file", 8, "changes", "/plain", "--cursor", FOLDER / "none/cursor"),
    ]:
        refused(text, status, *words)
    assert report("quota", "list", "/plain")["owners"] == []


def everything():
    FOLDER.chmod(0o755)
    for check in bad_input, quotas, quotas_of_tools, totals, history, follow:
        check()
