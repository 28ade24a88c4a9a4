"""Fencewatch's logging in a user's Django project. The console omits exception messages, which may contain payload data.

Errors also go to the handlers that get the errors of views, such as `mail_admins`, with the whole exception.
"""

import logging
import re
import sys
import time
import traceback
from importlib import import_module
from pathlib import PurePath
from typing import Any

from django.utils.log import AdminEmailHandler

from fencewatch.workitems.text.control_characters import escaped

REPEAT_SECONDS = 600


class WithoutMessages(logging.Formatter):
    """A log formatter that shows an exception's class and location, but not its message."""

    def __init__(self) -> None:
        super().__init__("{asctime} {levelname} {message}", style="{")

    def format(self, record: logging.LogRecord) -> str:
        """Format a copy, because a record caches the exception's text for all handlers."""
        return super().format(logging.makeLogRecord({**vars(record), "exc_text": None}))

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
    """Send Fencewatch's log to standard error, and its errors to the handlers that get the errors of views.

    A project that gives the logger `fencewatch` handlers keeps its configuration. So does one that sets only a level
    and has handlers on the root logger, except that `mail_admins` is added. Sentry is added in every case.
    """
    ours, root = logging.getLogger("fencewatch"), logging.getLogger().handlers
    of_views = [*logging.getLogger("django.request").handlers, *logging.getLogger("django").handlers]
    others: list[logging.Handler]
    if ours.handlers:
        others = []
    elif ours.level and root:
        others = [one for one in of_views if isinstance(one, AdminEmailHandler) and one not in root]
    else:
        others = [one for one in (*of_views, *root) if getattr(one, "stream", None) not in (sys.stdout, sys.stderr)]
        console = logging.StreamHandler()
        console.setFormatter(WithoutMessages())
        ours.addHandler(console)
        ours.setLevel(ours.level or logging.INFO)
        ours.propagate = False
    others += _for_sentry([*others, *ours.handlers, *(root if ours.propagate else ())])
    if others:
        ours.addHandler(ToProject(list(dict.fromkeys(others))))


def _for_sentry(present: list[logging.Handler]) -> list[logging.Handler]:
    """Return a handler that makes Sentry events, if the project uses sentry-sdk and our errors would make none.

    Since version 3, the SDK reports the errors of views by default, but not log records.
    """
    if "sentry_sdk" not in sys.modules:
        return []
    sdk, event_handler = sys.modules["sentry_sdk"], import_module("sentry_sdk.integrations.logging").EventHandler
    if not hasattr(sdk, "get_client"):  # version 1
        return []
    integration = sdk.get_client().get_integration("logging")
    reports_logs = getattr(integration, "_event_handler", None) or getattr(integration, "_handler", None)
    return [] if reports_logs or any(isinstance(one, event_handler) for one in present) else [event_handler()]
