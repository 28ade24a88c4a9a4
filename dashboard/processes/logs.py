"""Logging as JSON lines, with filters that keep tenant ids, operation ids and payloads out of the log."""

import logging
import logging.config
import sys
import traceback
from typing import Any

import structlog
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.urls import Resolver404, get_script_prefix, resolve
from structlog.typing import EventDict, WrappedLogger

from fencewatch.dashboard.routing.shards import SHARD_PATH
from fencewatch.workitems.features.cluster import shards

FRAMES = 12
NOT_OURS = "(unknown address)"


def exception_without_values(logger: WrappedLogger, method: str, event: EventDict) -> EventDict:
    """Replace a logged exception by its type, SQLSTATE and stack frames.

    The message is dropped, because libraries put rows, parameters and payloads into their messages.
    """
    given = event.pop("exc_info", None)
    error = sys.exc_info()[1] if given is True else given[1] if isinstance(given, tuple) else given
    if not isinstance(error, BaseException):
        return event
    event["exception"] = f"{type(error).__module__}.{type(error).__qualname__}"
    if sqlstate := getattr(error, "sqlstate", None):
        event["sqlstate"] = sqlstate
    frames = traceback.extract_tb(error.__traceback__)[-FRAMES:]
    event["frames"] = [f"{frame.filename}:{frame.lineno} {frame.name}" for frame in frames]
    if event.get("logger") == "celery.app.trace":
        # Celery's own text contains the exception's message and the task's arguments
        event["event"] = "task raised"
    return event


def request_without_raw_text(logger: WrappedLogger, method: str, event: EventDict) -> EventDict:
    """Reduce a logged request to its method and path, and hide the path unless it matches a route.

    Unknown paths and query strings are user input, and may contain a raw identifier.
    """
    if isinstance(event.get("request"), str):
        verb, _, path = event["request"].partition("?")[0].partition(" ")
        event["request"] = f"{verb} {path if _is_ours(path) else NOT_OURS}"
    return event


def without_idle_polls(logger: WrappedLogger, method: str, event: EventDict) -> EventDict:
    """Drop routine log lines: successful `/alive/` probes, the start of automatic page refreshes, and 304 responses."""
    if event.get("code") == 200 and str(event.get("request")).endswith("/alive/"):
        raise structlog.DropEvent
    if event.pop("is_poll", False) or (event.get("event") == "request_finished" and event.get("code") == 304):
        raise structlog.DropEvent
    return event


def _is_ours(path: str) -> bool:
    own = "/" + path.removeprefix(get_script_prefix()).lstrip("/")
    in_one = SHARD_PATH.fullmatch(own)
    try:
        resolve(in_one[2] if in_one and in_one[1] in shards.names() else own, settings.ROOT_URLCONF)
    except Resolver404:
        return False
    return True


_SHARED: list[Any] = [
    structlog.contextvars.merge_contextvars,
    structlog.stdlib.add_logger_name,
    structlog.stdlib.add_log_level,
    structlog.stdlib.PositionalArgumentsFormatter(),
    structlog.processors.TimeStamper(fmt="iso", utc=True),
    request_without_raw_text,
    exception_without_values,
]


def configuration(*, level: str) -> dict[str, Any]:
    """Return the `dictConfig` settings: JSON to stderr, with loggers that could reveal identifiers turned down."""
    if level not in {"DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL"}:
        raise ImproperlyConfigured("FENCEWATCH_LOG_LEVEL must be DEBUG, INFO, WARNING, ERROR or CRITICAL.")
    return {
        "version": 1,
        "disable_existing_loggers": False,
        "formatters": {
            "json": {
                "()": structlog.stdlib.ProcessorFormatter,
                "processors": [
                    structlog.stdlib.ProcessorFormatter.remove_processors_meta,
                    structlog.processors.JSONRenderer(ensure_ascii=True),
                ],
                "foreign_pre_chain": _SHARED,
            }
        },
        "handlers": {"stderr": {"class": "logging.StreamHandler", "formatter": "json"}},
        "root": {"handlers": ["stderr"], "level": level},
        "loggers": {
            # never log statements with their parameters
            "django.db.backends": {"level": "WARNING"},
            # "Not Found: /path" repeats the line of the request
            "django.request": {"level": "ERROR"},
            # an invalid Host header is text from an attacker
            "django.security.DisallowedHost": {"level": "CRITICAL"},
            "authlib": {"level": "WARNING"},  # it logs each sign-in's PKCE verifier
            "httpx": {"level": "WARNING"},
            "httpcore": {"level": "WARNING"},  # the headers of a reply may hold identifiers and cookies
            "botocore": {"level": "WARNING"},
            # it logs every attempt to reach an unreachable collector
            "opentelemetry": {"level": "ERROR"},
            # notification URLs contain secrets
            "urllib3": {"level": "ERROR"},
        },
    }


def configure(settings: dict[str, Any]) -> None:
    """Set up logging and structlog with the same format."""
    logging.config.dictConfig(settings)
    structlog.configure(
        processors=[
            structlog.stdlib.filter_by_level,
            without_idle_polls,
            *_SHARED,
            structlog.stdlib.ProcessorFormatter.wrap_for_formatter,
        ],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
        cache_logger_on_first_use=True,
    )
