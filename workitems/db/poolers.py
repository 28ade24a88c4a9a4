"""Detection of a connection pooler, such as PgBouncer, that cannot give a connection a session of its own.

A pooler in session mode can, if it knows the role. conf/sessions.py has the test.
"""

import re

import psycopg
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.conf import sessions

# PgBouncer's own refusals. PostgreSQL words each of them differently.
_REFUSALS = re.compile(
    r"unsupported (options )?startup parameter|(SASL|password|\"trust\") authentication failed$|no such (user|database)"
    rf"|bouncer config error|server login has been failing|{re.escape(sessions.NO_SESSION)}",
    re.MULTILINE,
)


def advice(what: str) -> str:
    """Return the error message for the database URL named `what`, which leads to a pooler that gives it no session."""
    return (
        f"{what} leads to a connection pooler, such as PgBouncer, that shares sessions or refuses the login. Workers,"
        " keepers and administration need sessions of their own: put PostgreSQL's own host and port into this URL, or"
        " those of a pooler in session mode that knows the role. Your project and the dashboard may use any mode."
    )


def has_refused(error: Exception) -> bool:
    """Return whether `error`, from a failed attempt to connect, is a pooler's answer, or says that it shares sessions."""
    return bool(_REFUSALS.search(str(error)))


def is_pooler(dsn: str) -> bool:
    """Return whether `dsn` leads to a pooler that shares sessions or refuses the login, so that no worker can use it.

    An address that does not answer counts as none.
    """
    try:
        return not sessions.keeps_sessions(conninfo_to_dict(dsn, connect_timeout=5))
    except psycopg.OperationalError as error:
        return has_refused(error)


def is_any_pooler(dsn: str) -> bool:
    """Return whether `dsn` leads to a pooler in any mode. Even one in session mode may not know a new role."""
    try:
        with psycopg.connect(dsn, connect_timeout=5, autocommit=True) as connection:
            return not sessions.is_direct(connection)
    except psycopg.OperationalError as error:
        return has_refused(error)
