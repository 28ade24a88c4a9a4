"""The placeholder backend's classes. Django requires the module name `base`."""

from typing import Any, NoReturn

from django.core.exceptions import ImproperlyConfigured
from django.db.backends.dummy import base


def refuse(*args: Any, **kwargs: Any) -> NoReturn:
    """Raise ImproperlyConfigured, naming the missing variable."""
    raise ImproperlyConfigured(
        "FENCEWATCH_WEB_DATABASE_URL is missing, so this process has no database for the dashboard."
    )


class DatabaseOperations(base.DatabaseOperations):
    """SQL operations that raise ImproperlyConfigured."""

    quote_name = refuse


class DatabaseClient(base.DatabaseClient):
    """A `dbshell` client that raises ImproperlyConfigured."""

    runshell = refuse


class DatabaseWrapper(base.DatabaseWrapper):
    """A connection that raises ImproperlyConfigured on any use."""

    client_class = DatabaseClient
    ops_class = DatabaseOperations

    ensure_connection = _cursor = _commit = _rollback = _set_autocommit = refuse
    _savepoint = _savepoint_commit = _savepoint_rollback = refuse
