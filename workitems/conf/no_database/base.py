"""A Django database backend that fails on any use, for processes that have no FENCEWATCH_WEB_DATABASE_URL.

Django requires the module name `base`.
"""

from typing import Any, NoReturn

from django.core.exceptions import ImproperlyConfigured
from django.db.backends.dummy import base


def refuse(*args: Any, **kwargs: Any) -> NoReturn:
    """Raise ImproperlyConfigured to say that there is no database, because FENCEWATCH_WEB_DATABASE_URL is not set."""
    raise ImproperlyConfigured(
        "FENCEWATCH_WEB_DATABASE_URL is missing, so this process has no database for the dashboard."
    )


class DatabaseOperations(base.DatabaseOperations):
    """Stand-in SQL operations for when FENCEWATCH_WEB_DATABASE_URL is unset. They raise ImproperlyConfigured."""

    quote_name = refuse


class DatabaseClient(base.DatabaseClient):
    """A stand-in `dbshell` client for when FENCEWATCH_WEB_DATABASE_URL is unset. It raises ImproperlyConfigured."""

    runshell = refuse


class DatabaseWrapper(base.DatabaseWrapper):
    """A stand-in connection for when FENCEWATCH_WEB_DATABASE_URL is unset. Any use raises ImproperlyConfigured."""

    client_class = DatabaseClient
    ops_class = DatabaseOperations

    ensure_connection = _cursor = _commit = _rollback = _set_autocommit = refuse
    _savepoint = _savepoint_commit = _savepoint_rollback = refuse
