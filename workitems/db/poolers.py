"""Detection of a connection pooler, such as PgBouncer, in front of a connection that needs a session of its own.

The test is what workers depend on: that the options of a connection reach PostgreSQL. A pooler refuses them or drops
them, in transaction and in session mode. A plain TCP proxy passes them on, and does not count as a pooler.
"""

import re
from typing import Any

import psycopg

_OPTION = "fencewatch.software_version"  # conf/databases.py sends it on each connection that keeps session state
_HAS_ARRIVED = f"SELECT current_setting('{_OPTION}', true) <> ''"
# PgBouncer's own refusals. PostgreSQL words each of them differently.
_REFUSALS = re.compile(
    r"unsupported (options )?startup parameter|(SASL|password|\"trust\") authentication failed$|no such (user|database)"
    r"|bouncer config error|server login has been failing",
    re.MULTILINE,
)


def advice(what: str) -> str:
    """Return the error message for the database URL named `what`, which leads to a pooler."""
    return (
        f"{what} leads to a connection pooler, such as PgBouncer. Workers, keepers and administration need sessions of"
        " their own: put PostgreSQL's own host and port into this URL. Your project and the dashboard may keep the"
        " pooler."
    )


def has_refused(error: Exception) -> bool:
    """Return whether `error`, from a failed attempt to connect, is a pooler's answer."""
    return bool(_REFUSALS.search(str(error)))


def has_dropped_options(cursor: Any) -> bool:
    """Return whether the options of a connection from conf/databases.py were lost on their way to PostgreSQL."""
    cursor.execute(_HAS_ARRIVED)
    return not cursor.fetchone()[0]


def is_pooler(dsn: str) -> bool:
    """Return whether `dsn` leads to a pooler. An address that does not answer counts as none."""
    try:
        with psycopg.connect(dsn, connect_timeout=5, autocommit=True, options=f"-c {_OPTION}=probe") as connection:
            return has_dropped_options(connection.cursor())
    except psycopg.OperationalError as error:
        return has_refused(error)
