#!/usr/bin/env python
"""Fencewatch's command line in a checkout. An installed Fencewatch has the command `fencewatch`."""

import os
import sys
from importlib.util import find_spec
from pathlib import Path

if __name__ == "__main__":
    if find_spec("fencewatch") is None:  # an environment with only the requirements
        sys.path.append(str(Path(__file__).resolve().parent / "deploy/package"))
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), sys.path[-1]]))
    from fencewatch.workitems.management.command_line import main

    main()
