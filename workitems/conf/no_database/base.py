"""The backend. Django requires this module name."""

from typing import Any, NoReturn

from django.core.exceptions import ImproperlyConfigured
from django.db.backends.dummy import base


def refuse(*args: Any, **kwargs: Any) -> NoReturn:
    """Raise the error for everything that needs a connection."""
    raise ImproperlyConfigured("FENCEWATCH_WEB_DATABASE_URL is missing, so this process has no database for the pages.")


class DatabaseOperations(base.DatabaseOperations):
    """Operations, which are refused."""

    quote_name = refuse


class DatabaseClient(base.DatabaseClient):
    """A shell, which is refused."""

    runshell = refuse


class DatabaseWrapper(base.DatabaseWrapper):
    """A connection that refuses everything."""

    client_class = DatabaseClient
    ops_class = DatabaseOperations

    ensure_connection = refuse
    _commit = refuse
    _rollback = refuse
    _savepoint = refuse
    _savepoint_commit = refuse
    _savepoint_rollback = refuse
    _set_autocommit = refuse
    _cursor = refuse
