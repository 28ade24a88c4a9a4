"""Runs several programs at the same time until this process gets a signal to stop. Crashed programs start again."""

import ctypes
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from types import FrameType

PR_SET_PDEATHSIG = 1
RESTART_SECONDS = 2.0
PAUSE_SECONDS = 5.0  # between two starts, with patience
END_SECONDS = 30.0


@dataclass(frozen=True)
class Program:
    """A program with the environment variables that it needs."""

    command: Sequence[str]
    environment: Mapping[str, str]


def run(programs: Mapping[str, Program], *, tell: Callable[[str], None], is_patient: bool = False) -> None:
    """Run the programs until SIGTERM or SIGINT. Each must run for some seconds at first.

    `is_patient`: a program that ends at once starts again after a pause, since its database may come back. At the end,
    each takes as long as it needs, and gets every further signal.
    Raises: subprocess.CalledProcessError if one of them ends before that, since it would fail again.
    """
    stopped: list[int] = []

    def stop(number: int, _: FrameType | None) -> None:
        stopped.append(number)

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, stop)
    started = {name: (time.monotonic(), _start(program)) for name, program in programs.items()}
    try:
        while not stopped:
            time.sleep(0.2)  # an Event could lock itself up, if the signal comes while it is in use
            for name, (since, process) in started.items():
                if process.poll() is None or stopped or (is_patient and time.monotonic() - since < PAUSE_SECONDS):
                    continue
                if time.monotonic() - since < RESTART_SECONDS:
                    raise subprocess.CalledProcessError(process.returncode, name)
                tell(f"{name} ended ({process.returncode}) and starts again.")
                started[name] = (time.monotonic(), _start(programs[name]))
        if is_patient:
            _pass_on(stopped, [process for _, process in started.values()])
    finally:
        _end([process for _, process in started.values()])


def _pass_on(signals: list[int], processes: Sequence[subprocess.Popen[bytes]]) -> None:
    while any(process.poll() is None for process in processes):
        if signals:
            signals.pop()
            for process in processes:
                process.terminate()
        time.sleep(0.1)


def _start(program: Program) -> subprocess.Popen[bytes]:
    # In a session of its own, so that Ctrl-C reaches it once, and through this process.
    return subprocess.Popen(
        program.command, env=program.environment, start_new_session=True, preexec_fn=_end_with_parent
    )


def _end_with_parent() -> None:
    """Let the kernel end this program when its parent is killed (Linux only)."""
    if sys.platform.startswith("linux"):
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGTERM), 0, 0, 0)


def _end(processes: Sequence[subprocess.Popen[bytes]]) -> None:
    for process in processes:
        process.terminate()
    until = time.monotonic() + END_SECONDS
    for process in processes:
        try:
            process.wait(max(0.1, until - time.monotonic()))
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
