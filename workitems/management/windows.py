"""The message of the command line on Windows, where most commands cannot work."""

import os
import select
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager

# These are refused before they install or create anything.
_SERVERS = ("attach", "demo", "keeper", "watch", "web", "worker")
_UNIX_MODULES = ("fcntl", "grp", "pwd", "resource", "termios")


@contextmanager
def refused_if_unix_only(command: str) -> Iterator[None]:
    """On Windows, exit with one sentence if `command` is a server, or if the block uses something that only Unix has."""
    is_windows = sys.platform == "win32"
    sentence = f"`fencewatch {command}` does not work on Windows, so run it on Linux, for example in WSL 2."
    if is_windows and command in _SERVERS:
        sys.exit(sentence)
    try:
        yield
    except (AttributeError, ModuleNotFoundError) as error:
        is_of_unix = (
            error.obj in (os, select, signal) if isinstance(error, AttributeError) else error.name in _UNIX_MODULES
        )
        if is_windows and is_of_unix:
            sys.exit(sentence)
        raise
