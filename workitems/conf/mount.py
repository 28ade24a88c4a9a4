"""The configuration that applies while the dashboard serves a request inside a host project.

The host's settings and environment stay as they are. Code reads these values through options.py and environment.py.
"""

from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from django.conf import settings
from django.db.utils import ConnectionHandler


@dataclass(frozen=True, kw_only=True, repr=False)  # no repr, so that error reports do not show the keys
class Mount:
    """The dashboard's variables from fencewatch.env, its parsed options, and its own database connections."""

    variables: Mapping[str, str]
    options: dict[str, Any] = field(default_factory=dict)
    connections: ConnectionHandler | None = None


current: ContextVar[Mount | None] = ContextVar("fencewatch_mount", default=None)


def is_own_project() -> bool:
    """Return whether this process runs with Fencewatch's own Django settings, and not inside a host project."""
    return getattr(settings, "IS_FENCEWATCH", False)
