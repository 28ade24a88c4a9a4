"""Sets role passwords as SCRAM hashes, falling back to plain text on services that reject hashes, such as Neon."""

from collections.abc import Callable, Mapping
from typing import Any

import psycopg

from fencewatch.workitems.db.guards.role_script import verifier
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project.table_grants import quoted

type Setter = Callable[[], None]

_REFUSAL = "plaintext password"  # Neon: "... only supports being given plaintext passwords"
_RECORDS_INNER_STATEMENTS = """
SELECT current_setting('pg_stat_statements.track', true) = 'all'
       AND current_setting('pg_stat_statements.track_utility', true) = 'on'
"""
# The server logs neither the data of COPY nor statements within DO. Only the context of an error would quote one.
_SET = """
DO $passwords$
DECLARE
    given record;
BEGIN
    FOR given IN SELECT * FROM pg_temp.passwords LOOP
        EXECUTE format('ALTER ROLE %I PASSWORD %L', given.role, given.password);
    END LOOP;
    DROP TABLE pg_temp.passwords;
EXCEPTION WHEN OTHERS OR query_canceled THEN
    RAISE EXCEPTION '%', replace(SQLERRM, given.password, '...') USING ERRCODE = SQLSTATE;
END
$passwords$
"""


class NotPrivate(FencewatchError):
    """The server accepts only plain-text passwords, and they cannot be sent without exposing them."""


def with_passwords[T](
    connection: psycopg.Connection[Any], passwords: Mapping[str, str], change: Callable[[Setter], T]
) -> T:
    """Run `change`, a transaction that creates roles, and pass it a callback that sets the roles' `passwords`.

    The callback sends SCRAM hashes. If the server rejects hashes, possibly only at commit, `change` runs again with a
    callback that sends plain text. Raises NotPrivate if that would expose the passwords.
    """

    def as_hashes() -> None:
        for role, password in passwords.items():
            connection.execute(f"ALTER ROLE {quoted(role)} PASSWORD '{verifier(password)}'".encode())

    def plain() -> None:
        connection.execute("CREATE TEMPORARY TABLE passwords (role name, password text)")
        with connection.cursor().copy("COPY pg_temp.passwords FROM STDIN") as copy:
            for row in passwords.items():
                copy.write_row(row)
        connection.execute(_SET)

    try:
        return change(as_hashes)
    except psycopg.Error as error:
        if _REFUSAL not in str(error).lower():
            raise
    _require_privacy(connection)
    return change(plain)


def _require_privacy(connection: psycopg.Connection[Any]) -> None:
    refused = "this server takes only plain passwords, and no role was changed."
    if not (connection.pgconn.ssl_in_use or connection.info.host.startswith(("/", "@"))):
        raise NotPrivate(
            f"{refused} They are sent only over TLS or a local socket: add sslmode=verify-full to the administrator's"
            " URL."
        )
    if connection.execute(_RECORDS_INNER_STATEMENTS).fetchone() == (True,):
        raise NotPrivate(f"{refused} pg_stat_statements would record them: set pg_stat_statements.track to top.")
