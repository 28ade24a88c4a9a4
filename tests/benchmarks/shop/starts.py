"""The record of when jobs start: the file `starts` gets a time of the monotonic clock for each, as a double.

A thread writes them in batches, because a system call in each job would slow down the quickest ones.
"""

import time
from array import array
from collections import deque
from pathlib import Path
from threading import Thread

FILE = "starts"
WRITE_SECONDS = 0.02

_unwritten: deque[float] = deque()


def record() -> None:
    """Record that a job starts now."""
    _unwritten.append(time.monotonic())


def keep_writing() -> None:
    """Start the thread that writes the file, in the current directory."""
    Thread(target=_write, daemon=True).start()


def count(folder: Path) -> int:
    """Return how many jobs have started."""
    return (folder / FILE).stat().st_size // array("d").itemsize


def first(folder: Path) -> float:
    """Return when the first job started."""
    with (folder / FILE).open("rb") as file:
        return array("d", file.read(array("d").itemsize))[0]


def _write() -> None:
    with Path(FILE).open("ab", buffering=0) as file:
        while True:
            time.sleep(WRITE_SECONDS)
            if _unwritten:
                file.write(array("d", [_unwritten.popleft() for _ in range(len(_unwritten))]))
