"""Runs a test program on the cell in MARTLET_CELL, with the binary in MARTLET.

usage: run.py MODULE.FUNCTION [ARGUMENT...]
"""

import importlib
import sys
from pathlib import Path

if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    sys.path.append(str(Path(__file__).resolve().parents[3] / "tools/bench"))
    module, _, function = sys.argv[1].partition(".")
    getattr(importlib.import_module(module), function)(*sys.argv[2:])
