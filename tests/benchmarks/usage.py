"""The CPU time and memory of process trees, from /proc."""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from fencewatch.demo.descendants import descendants

TICKS = os.sysconf("SC_CLK_TCK")  # per second


def cpu_seconds(roots: Iterable[int]) -> float:
    """Return the user and system time of these processes and their descendants, including those that have ended."""
    ticks = 0
    for pid in _trees(roots):
        with suppress(OSError):  # it has just ended
            ticks += sum(map(int, _stat(pid)[11:15]))
    return ticks / TICKS


def memory_bytes(roots: Iterable[int]) -> int:
    """Return the memory of these processes and their descendants. A shared page is divided among those that share it."""
    total = 0
    for pid in _trees(roots):
        with suppress(OSError):
            lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
            total += sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("Pss:"))
    return total


def _trees(roots: Iterable[int]) -> list[int]:
    return [pid for root in roots for pid in (root, *descendants(root))]


def _stat(pid: int) -> list[str]:
    """Return the fields after the program's name, which may itself contain spaces and parentheses."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
