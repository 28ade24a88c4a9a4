"""Runs `fencewatch` with the arguments after the first, and kills it before the n-th time that it syncs a file."""

import itertools
import os
import signal
import sys
from typing import Any

from fencewatch.workitems.management.command_line import main

if __name__ == "__main__":
    last, calls, fsync = int(sys.argv.pop(1)), itertools.count(1), os.fsync

    def sync_or_die(file: Any) -> None:
        if next(calls) == last:
            os.kill(os.getpid(), signal.SIGKILL)
        fsync(file)

    os.fsync = sync_or_die
    main()
