"""Fencewatch's logging in a user's Django project. The console omits exception messages, which may contain payload data.

Errors also go to the handlers that get the errors of views, such as `mail_admins`, with the whole exception.
"""

import atexit
import logging
import re
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from importlib import import_module
from pathlib import PurePath
from queue import Queue
from threading import Event, Thread
from typing import Any

from django.db import connections
from django.utils.log import AdminEmailHandler

from fencewatch.workitems.text.control_characters import escaped

REPEAT_SECONDS = 600
BACKLOG = 1_000  # records that wait for one handler
EXIT_SECONDS = 10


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


class InBackground(logging.Handler):
    """A handler that calls another in a thread of its own.

    Otherwise failed jobs would keep their threads while a mail server is slow, and the leases of others would expire.
    """

    def __init__(self, handler: logging.Handler) -> None:
        super().__init__(handler.level)
        self._handler = handler
        self._steps: Queue[Callable[[], object]] = Queue()
        self._thread: Thread | None = None

    def emit(self, record: logging.LogRecord) -> None:
        """Queue the record, or drop it if BACKLOG records are waiting."""
        if self._thread is None:
            self._thread = Thread(target=self._serve, name="error reports", daemon=True)
            self._thread.start()
            atexit.register(self._drain)
        if self._steps.qsize() < BACKLOG:
            self._steps.put(partial(copy_context().run, self._pass_on, record))

    def _serve(self) -> None:
        while True:
            self._steps.get()()

    def _pass_on(self, record: logging.LogRecord) -> None:
        try:
            self._handler.handle(record)
        except Exception:  # noqa: BLE001 - the next record may get through
            self.handleError(record)
        with suppress(Exception):
            connections.close_all()  # a report shows local variables, and that runs their querysets

    def _drain(self) -> None:
        drained = Event()
        self._steps.put(drained.set)
        drained.wait(EXIT_SECONDS)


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
        ours.addHandler(ToProject([InBackground(one) if _may_block(one) else one for one in dict.fromkeys(others)]))


def _may_block(handler: logging.Handler) -> bool:
    """Return whether a handler may wait for a server. Sentry's have their own thread."""
    return not (isinstance(handler, logging.StreamHandler) or type(handler).__module__.startswith("sentry_sdk."))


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
