"""Workloads of `programs` that build, install and version software."""

import os
import sys
import time
import zipfile

from .mounts import expect
from .suite import GIT, GIT_ENVIRONMENT
from .trials import Trial, expect_tree, run, sized, write_tree

MAKEFILE = b"""objects := $(patsubst %.c,%.o,$(wildcard src/*.c))
sum: main.o $(objects); $(CC) -o $@ $^
CFLAGS = -MMD -Ilocal -Ivendor -Iinclude
-include $(objects:.o=.d)
"""


@sized
def make(t: Trial) -> None:
    """Build a C program with `make -j4`; then change a header and rebuild on the other mount."""
    units = range(t.files // 8)
    sources = {"Makefile": MAKEFILE, "local/README": b"", "vendor/README": b""}
    for n in units:
        includes = "".join(f'#include "h{(n + step) % len(units)}.h"\n' for step in range(4))
        sources[f"include/h{n}.h"] = f"#define VALUE{n} 1\n".encode()
        sources[f"src/{n}.c"] = f"{includes}int f{n}(void) {{ return VALUE{n}; }}\n".encode()
    calls = "".join(f"int f{n}(void); sum += f{n}();\n" for n in units)
    main = f'#include <stdio.h>\nint main(void) {{ int sum = 0;\n{calls}printf("%d", sum); }}\n'
    write_tree(t.here, sources | {"main.c": main.encode()})
    with t.timed("make_all", len(units), sync=t.here):
        run("make", "-j4", cwd=t.here)
    expect(run(t.here / "sum"), str(len(units)), "sum")
    time.sleep(1)  # MooseFS keeps times in whole seconds.
    with t.timed("make_again_other", len(units), sync=t.there):
        (t.there / "include/h0.h").write_text("#define VALUE0 1001\n")
        run("make", "-j4", cwd=t.there)
    expect(run(t.there / "sum"), str(len(units) + 1000), "sum after the change")


@sized
def pip(t: Trial) -> None:
    """Install a wheel with pip, and import its modules on the other mount."""
    modules = [f"sample.group{n // 10}.module{n}" for n in range(t.files // 2)]
    members = {name.replace(".", "/") + ".py": "VALUE = 1\n" * 200 for name in modules}
    members |= {os.path.dirname(name) + "/__init__.py": "" for name in [*members, "sample/"]}
    about, wheel = "sample-1.dist-info", t.local / "sample-1-py3-none-any.whl"
    members[f"{about}/METADATA"] = "Metadata-Version: 2.1\nName: sample\nVersion: 1\n"
    members[f"{about}/WHEEL"] = "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
    members[f"{about}/RECORD"] = "".join(f"{name},,\n" for name in members)
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, text in members.items():
            archive.writestr(name, text)
    with t.timed("pip_install", len(modules), sync=t.here):
        options = ("--no-index", "--disable-pip-version-check", "--prefix", t.here)
        run(sys.executable, "-m", "pip", "--isolated", "install", *options, wheel)
    site = t.there / next(t.here.rglob(about)).parent.relative_to(t.here)
    script = f"import importlib as i; print(sum(i.import_module(m).VALUE for m in {modules}))"
    with t.timed("import_other", len(modules)):
        total = run(sys.executable, "-S", "-c", script, cwd=site)
    expect(int(total), len(modules), "number of modules")


@sized
def dpkg(t: Trial) -> None:
    """Install a Debian package into a directory, and upgrade it on the other mount."""
    tree = t.tree(t.files // 2)
    write_tree(t.here / "var/lib/dpkg", {"status": b""})
    for directory in "info", "updates":
        (t.here / "var/lib/dpkg" / directory).mkdir()
    for version, (figure, root) in enumerate(
        {"dpkg_install": t.here, "dpkg_upgrade_other": t.there}.items()
    ):
        tree |= t.edits(tree)
        control = f"Package: sample\nVersion: {version}\nArchitecture: all\n"
        control += "Maintainer: nobody\nDescription: sample\n"
        write_tree(t.local / "package/DEBIAN", {"control": control.encode()})
        write_tree(t.local / "package/opt", tree)
        run("dpkg-deb", "-Znone", "--build", "package", "sample.deb", cwd=t.local)
        # Container images turn dpkg's syncs off.
        options = (f"--root={root}", f"--log={t.local}/log", "--refuse-unsafe-io")
        with t.timed(figure, len(tree), sync=root):
            run("dpkg", *options, "--install", t.local / "sample.deb")
    expect_tree(t.there / "opt", tree)


@sized
def git(t: Trial) -> None:
    """Commit a tree with git; then, on the other mount, run status, switch and gc."""
    tree = t.tree(t.files // 2)
    edits = t.edits(tree)

    def call(mount: int, *words: str) -> str:
        return run(*GIT, *words, cwd=(t.here, t.there)[mount] / "work", env=GIT_ENVIRONMENT)

    write_tree(t.here / "work", tree)
    call(0, "init", "--initial-branch=first")
    with t.timed("git_commit", len(tree), sync=t.here):
        call(0, "add", ".")
        call(0, "commit", "--message=first")
    call(0, "switch", "--create", "second")
    write_tree(t.here / "work", edits)
    call(0, "commit", "--all", "--message=second")
    with t.timed("git_status_other", len(tree)):
        expect(call(1, "status", "--porcelain"), "", "status")
    with t.timed("git_switch_other", len(edits), sync=t.there):
        call(1, "switch", "first")
    with t.timed("git_gc_other", len(tree), sync=t.there):
        call(1, "gc")
    call(0, "fsck")
    expect(all((t.here / "work" / name).read_bytes() == tree[name] for name in edits), True, "tree")
