"""Fencewatch's logging in a user's Django project. The console omits exception messages, which may contain payload data.

Errors also go to the handlers that get the errors of views, such as `mail_admins`, with the whole exception.
"""

import logging
import re
import sys
import time
import traceback
from pathlib import PurePath
from typing import Any

from django.utils.log import AdminEmailHandler

from fencewatch.workitems.text.control_characters import escaped

REPEAT_SECONDS = 600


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


class ToProject(logging.Handler):
    """A handler that passes errors to the project's handlers, the same message at most once in REPEAT_SECONDS.

    A worker repeats some errors at each poll, and each would be a mail.
    """

    def __init__(self, handlers: list[logging.Handler]) -> None:
        super().__init__(logging.ERROR)
        self._handlers = handlers
        self._seen: set[str] = set()
        self._seen_until = 0.0

    def handle(self, record: logging.LogRecord) -> bool:
        """Pass the record on. This takes no lock, so that a slow mail server holds up no other log record."""
        if time.monotonic() > self._seen_until:
            self._seen, self._seen_until = set(), time.monotonic() + REPEAT_SECONDS
        if (message := record.getMessage()) in self._seen:
            return False
        self._seen.add(message)
        for handler in self._handlers:
            try:
                if record.levelno >= handler.level:
                    handler.handle(record)
            except Exception:  # noqa: BLE001 - a broken handler must not change an item's outcome
                self.handleError(record)
        return True


def set_up() -> None:
    """Send Fencewatch's log to standard error, and its errors to the project's handlers.

    If the project has configured the logger `fencewatch` with handlers, change nothing. If it has set only a level,
    the records reach the root logger, so add only `mail_admins`.
    """
    ours, root = logging.getLogger("fencewatch"), logging.getLogger().handlers
    if ours.handlers:
        return
    of_views = [*logging.getLogger("django.request").handlers, *logging.getLogger("django").handlers]
    if ours.level:
        ours.addHandler(ToProject([one for one in of_views if isinstance(one, AdminEmailHandler) and one not in root]))
        return
    console = (sys.stdout, sys.stderr)
    others = [one for one in dict.fromkeys([*of_views, *root]) if getattr(one, "stream", None) not in console]
    ours.addHandler(ToProject(others))
    handler = logging.StreamHandler()
    handler.setFormatter(WithoutMessages())
    ours.addHandler(handler)
    ours.setLevel(logging.INFO)
    ours.propagate = False
