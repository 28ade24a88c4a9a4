"""Process tree lookups, which ensure that the demo signals only processes that it started."""

import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, kw_only=True, slots=True)
class ProcessInfo:
    """A process, its parent, and whether it is a zombie."""

    pid: int
    parent: int
    is_zombie: bool


def all_processes() -> dict[int, ProcessInfo]:
    """Return all visible processes, by pid."""
    found = _from_proc() if sys.platform.startswith("linux") else _from_ps()
    return {process.pid: process for process in found}


def descendants(pid: int) -> list[int]:
    """Return the pids of a process's descendants, parents before their children."""
    processes = all_processes()
    found = [pid]
    for parent in found:  # the list grows during the loop
        found += [process.pid for process in processes.values() if process.parent == parent]
    return found[1:]


def descends(pid: int, *, from_pid: int) -> bool:
    """Return whether the process `pid` is a descendant of `from_pid`."""
    processes = all_processes()
    while (process := processes.get(pid)) is not None and process.parent > 1:
        pid = process.parent
        if pid == from_pid:
            return True
    return False


def _from_proc() -> list[ProcessInfo]:
    found = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            # The program's name is in parentheses and may itself contain spaces and parentheses.
            state, parent = path.read_text().rpartition(")")[2].split()[:2]
        except OSError, ValueError:
            continue  # the process has ended meanwhile
        found.append(ProcessInfo(pid=int(path.parent.name), parent=int(parent), is_zombie=state == "Z"))
    return found


def _from_ps() -> list[ProcessInfo]:
    listing = subprocess.run(["ps", "-axo", "pid=,ppid=,stat="], capture_output=True, text=True, check=True)
    rows = [line.split() for line in listing.stdout.splitlines()]
    return [
        ProcessInfo(pid=int(pid), parent=int(parent), is_zombie=state.startswith("Z")) for pid, parent, state in rows
    ]
