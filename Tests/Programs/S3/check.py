"""Tests of the S3 gateway on a running cell that is mounted on CELL/../mnt. They need root.

usage: MARTLET=PROGRAM MARTLET_CELL=DIR check.py NAME...

A NAME is a module, which runs its quick cases, or MODULE.CASE[:ARGUMENT...]. Run this script with
the Python of .build/s3-clients, which tools/test installs.
"""

import importlib
import signal
import sys
import time
import traceback
from contextlib import ExitStack
from pathlib import Path


def select(name):
    """Yields each case of a name, with its arguments."""
    name, *arguments = name.split(":")
    module, _, case = name.partition(".")
    module = importlib.import_module(module)
    if case:
        yield getattr(module, case), [int(word) if word.isdigit() else word for word in arguments]
    else:
        yield from ((each, []) for each in vars(module).values() if hasattr(each, "is_quick"))


def main(names):
    root = Path(__file__).resolve().parents[3]
    sys.path += [f"{root}/Tests/Programs/Scripts", f"{root}/tools/bench"]
    from stage import Stage

    cases = [case for name in names for case in select(name)]
    if not cases:
        sys.exit(__doc__)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failed = 0
    with ExitStack() as cleanup:
        stage = Stage(cleanup)
        for case, arguments in cases:
            name, start = f"{case.__module__}.{case.__name__}", time.monotonic()
            try:
                case(stage, *arguments)
                stage.check_gateways()
                print(f"{name}: ok, {time.monotonic() - start:.1f} s", flush=True)
            except Exception:
                failed += 1
                print(f"{name}: FAILED\n{traceback.format_exc()}{stage.log_tails()}", flush=True)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
