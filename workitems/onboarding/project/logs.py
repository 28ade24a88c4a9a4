"""Fencewatch's logging in a user's Django project. It omits exception messages, which may contain payload data."""

import logging
import re
import traceback
from pathlib import PurePath
from typing import Any

from fencewatch.workitems.text.control_characters import escaped


class WithoutMessages(logging.Formatter):
    """A log formatter that shows an exception's class and location, but not its message."""

    def __init__(self) -> None:
        super().__init__("{asctime} {levelname} {message}", style="{")

    def formatMessage(self, record: logging.LogRecord) -> str:
        """Escape control characters and indent continuation lines, so that logged text cannot forge a log entry."""
        return re.sub(r"\n(?! )", "\n  ", escaped(super().formatMessage(record)))

    def formatException(self, ei: Any) -> str:
        """Return the exception's class and its three innermost frames, innermost first."""
        frames = reversed(traceback.extract_tb(ei[2])[-3:])
        places = ", ".join(f"{PurePath(frame.filename).name}:{frame.lineno}" for frame in frames)
        return f"  {ei[0].__qualname__} at {places}"


def set_up() -> None:
    """Send Fencewatch's log to standard error, unless the project has configured the logger `fencewatch` itself."""
    ours = logging.getLogger("fencewatch")
    if ours.handlers or ours.level:
        return
    handler = logging.StreamHandler()
    handler.setFormatter(WithoutMessages())
    ours.addHandler(handler)
    ours.setLevel(logging.INFO)
    ours.propagate = False
