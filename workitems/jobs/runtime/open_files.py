"""Closing of the sockets and files that the ended threads of jobs have left in reference cycles.

An httpx client in a `threading.local` is such a cycle. Python's collector counts objects and not files, so a worker
could run out of file descriptors before it runs.
"""

import gc
import os
from contextlib import suppress
from itertools import count

EVERY = 20  # threads
MAX_GROWTH = 100  # open files

_ended = count()
_fewest = float("inf")  # since the last collection


def after_thread() -> None:
    """Note that a job's thread has ended, and collect garbage if many more files are open than before."""
    global _fewest
    if next(_ended) % EVERY:
        return
    with suppress(OSError):
        opened = len(os.listdir("/dev/fd"))
        _fewest = min(_fewest, opened)
        if opened > _fewest + MAX_GROWTH:
            _fewest = opened  # so that other threads do not collect too
            gc.collect()
            _fewest = len(os.listdir("/dev/fd"))
