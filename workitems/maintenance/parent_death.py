"""Ends a child process when its parent dies, even by SIGKILL."""

import ctypes
import os
import signal
import sys
from collections.abc import Callable

_PR_SET_PDEATHSIG = 1
_HAS_PRCTL = sys.platform == "linux"
# `kill -0` also fails for a living parent of another user, so `ps` confirms the death.
_WATCH = """
child=$1 parent=$2 ending=$3
while kill -0 "$child"; do
    kill -0 "$parent" || [ $(ps -o ppid= -p "$child") = "$parent" ] || { kill -s "$ending" "$child"; exit; }
    sleep 1
done &
"""


def tied_to_parent(ending: signal.Signals, *, parent: int | None = None) -> Callable[[], None]:
    """Return a function after which a child receives the signal `ending` when this process exits.

    Pass it as `preexec_fn`, or call it in the child after a fork. A child that a library has forked names its `parent`.

    Linux sends it, as soon as the thread that started the child exits. Elsewhere that takes one more process: a shell
    that looks once a second, and ends with the child.
    """
    parent = parent or os.getpid()
    prctl = ctypes.CDLL(None).prctl if _HAS_PRCTL else None

    def tie() -> None:
        if prctl:
            prctl(_PR_SET_PDEATHSIG, int(ending), 0, 0, 0)
        else:
            _start_watcher(parent, ending)
        if os.getppid() != parent:  # it has ended since the fork
            os._exit(1)

    return tie


def _start_watcher(parent: int, ending: signal.Signals) -> None:
    command = ["sh", "-c", _WATCH, "fencewatch-watcher", str(os.getpid()), str(parent), ending.name.removeprefix("SIG")]
    silent = [(os.POSIX_SPAWN_OPEN, descriptor, os.devnull, os.O_RDWR, 0) for descriptor in range(3)]
    # The loop runs in the background, so that the program does not start with a child that it knows nothing of.
    os.waitpid(os.posix_spawn("/bin/sh", command, {"PATH": os.defpath}, file_actions=silent), 0)
