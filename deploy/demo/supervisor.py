"""A supervisor that runs each of the demo's programs in its own process group, and restarts those that exit."""

import contextlib
import ctypes
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from fencewatch.demo import servers
from fencewatch.demo.descendants import all_processes, descendants

PR_SET_CHILD_SUBREAPER = 36
END_SECONDS = 6.0


@dataclass(frozen=True, kw_only=True)
class Program:
    """A Python program, given by the interpreter's `arguments`. If it exits, it is restarted after `restart_seconds`."""

    name: str
    arguments: tuple[str, ...]
    environment: Mapping[str, str]
    restart_seconds: float = 2.0
    ending: signal.Signals = signal.SIGTERM


class Supervisor:
    """Starts, restarts and stops the demo's programs. It lists their pids in `pids.json`, for fault injection."""

    def __init__(self, *, folder: Path) -> None:
        self._folder = folder
        self._programs: dict[str, Program] = {}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._due: dict[str, float] = {}
        become_subreaper()

    def start(self, program: Program) -> None:
        """Start a program. Its output is appended to log/<name>.log."""
        self._programs[program.name] = program
        self._processes[program.name] = servers.spawn(
            [sys.executable, *program.arguments],
            log=self.log_of(program.name),
            environment=program.environment,
            folder=self._folder,
            ending=program.ending,
        )
        self._write_pids()

    def log_of(self, name: str) -> Path:
        return self._folder / "log" / f"{name.replace(' ', '-')}.log"

    def process(self, name: str) -> subprocess.Popen[bytes]:
        return self._processes[name]

    def restart_ended(self) -> list[str]:
        """Restart the programs whose delay has passed. Return the names of those that exited since the last call."""
        now = time.monotonic()
        ended = []
        for name, process in self._processes.items():
            if process.poll() is None:
                continue
            if name not in self._due:
                ended.append(name)
                self._due[name] = now + self._programs[name].restart_seconds
        for name in [name for name, due in self._due.items() if now >= due]:
            del self._due[name]
            self.start(self._programs[name])
        reap_orphans(known={process.pid for process in self._processes.values()})
        return ended

    def stop(self) -> None:
        """Stop every program. Signal all of them first, so that they shut down concurrently."""
        for process in self._processes.values():
            if process.poll() is None:
                signal_group(process.pid, signal.SIGCONT)
                with contextlib.suppress(ProcessLookupError):
                    process.terminate()
        until = time.monotonic() + END_SECONDS
        for process in self._processes.values():
            servers.end(process, seconds=max(0.1, until - time.monotonic()))

    def _write_pids(self) -> None:
        pids = {name: process.pid for name, process in self._processes.items()}
        new = self._folder / "pids.json.new"
        new.write_text(json.dumps(pids))
        new.replace(self._folder / "pids.json")


def become_subreaper() -> None:
    """Make this process the parent of its orphaned descendants, so that it can end them too (Linux only)."""
    if sys.platform.startswith("linux"):
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def reap_orphans(*, known: set[int]) -> None:
    """Reap orphans that have exited. Leave the `known` pids to the Popen objects that started them."""
    for process in all_processes().values():
        if process.parent == os.getpid() and process.is_zombie and process.pid not in known:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(process.pid, os.WNOHANG)


def kill_descendants(*, spare: set[int]) -> None:
    """Kill all descendants of this process apart from `spare`."""
    until = time.monotonic() + 3
    while left := [pid for pid in descendants(os.getpid()) if pid not in spare]:
        for pid in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        reap_orphans(known=spare)
        if time.monotonic() > until:
            return
        time.sleep(0.05)


def signal_group(pid: int, how: signal.Signals) -> None:
    """Send a signal to a program's process group."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, how)
