"""A dedicated owner-role connection to one shard, for moving one tenant.

A move holds a session-level lock and never reconnects. So once a new move gets that lock, the previous move's
connection is gone and can commit nothing more.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg
from django.db import connections
from psycopg.errors import LockNotAvailable
from psycopg.types.json import Jsonb

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.conf.sessions import SESSION_KEY
from fencewatch.workitems.db import open_transactions
from fencewatch.workitems.db.audit_context import system_user
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.moving.tables import BY_ID, DIGEST

LOCK = "hashtextextended('fencewatch.move', 0)"
LOCK_WAIT = "10s"
_SETTINGS = {
    "search_path": "fencewatch",
    "application_name": "fencewatch move",
    "statement_timeout": "0",
    "idle_session_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "jit": "off",
    "work_mem": "64MB",
    # Values are copied as text, so the formats must match.
    "DateStyle": "ISO",
    "IntervalStyle": "postgres",
    "extra_float_digits": "3",
    # If the mover's host dies, the server frees its locks within half a minute.
    "tcp_keepalives_idle": "10",
    "tcp_keepalives_interval": "5",
    "tcp_keepalives_count": "3",
}
_OWN_DIGEST = f"coalesce((SELECT encode(tenant_digest, 'hex') FROM tenant WHERE {BY_ID}), '')"
_BEHIND = """
SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND active AND restart_lsn < %s::pg_lsn)
"""


class NotMoved(FencewatchError):
    """The tenant move cannot continue. The message gives the reason and the next step."""


@dataclass(frozen=True)
class Session:
    """A connection to the shard `name`, used for moving a tenant."""

    name: str
    connection: psycopg.Connection[Any]

    def run(self, statement: str, *values: Any) -> psycopg.Cursor[Any]:
        """Execute a statement, and return its cursor."""
        return self.connection.execute(statement.encode(), values or None)

    def value(self, statement: str, *values: Any) -> Any:
        """Execute a query and return its first value, or None if it has no rows."""
        return (self.run(statement, *values).fetchone() or [None])[0]

    def about(self, tenant_id: str) -> Session:
        """Make `tables.ID` and `tables.DIGEST` refer to this tenant until the transaction ends. Return the session."""
        self.run("SELECT set_config('fencewatch.moves', %s, true)", tenant_id)
        self.run(f"SELECT set_config('fencewatch.moves_digest', {_OWN_DIGEST}, true)")
        return self

    def columns(self, table: str) -> dict[str, str]:
        """Return a table's writable columns, as quoted names with their types."""
        found = self.run(
            "SELECT quote_ident(attname), format_type(atttypid, -1) FROM pg_attribute"
            " WHERE attrelid = to_regclass(%s) AND attnum > 0 AND NOT attisdropped AND attgenerated = ''"
            " ORDER BY attnum",
            table,
        )
        return dict(found.fetchall())

    def send(self, query: str, *, to: Session, into: str) -> int:
        """Stream a query's rows with COPY into a table on another shard, and return their number."""
        reads, writes = self.connection.cursor(), to.connection.cursor()
        with (
            reads.copy(f"COPY ({query}) TO STDOUT".encode()) as rows,
            writes.copy(f"COPY {into} FROM STDIN".encode()) as copy,
        ):
            block = bytearray()
            for row in rows:
                block += row
                if len(block) > 65_536:
                    copy.write(bytes(block))
                    block.clear()
            copy.write(bytes(block))
        return writes.rowcount

    def enter(self, verb: str, **subject: Any) -> None:
        """Write an audit entry for the action `verb` on the tenant being moved, with `subject` as its details."""
        self.run(
            f"SELECT enter(%s, 'applied', of_tenant => {DIGEST}, of_subject => %s, why => reason_given())",
            verb,
            Jsonb(subject),
        )

    def lock_out_other_movers(self) -> None:
        """Lock this shard against other tenant moves until the session ends. Raise NotMoved if one is under way."""
        try:
            self.run(f"SELECT pg_advisory_lock({LOCK})")
        except LockNotAvailable:
            raise NotMoved(f"another move from or to {self.name} is under way. Try again when it has ended.") from None

    def await_older_transactions(self, *, seconds: float) -> None:
        """Wait, without blocking anybody, until the transactions open now have ended. Raise NotMoved on timeout."""
        if older := open_transactions.await_end(self.run, seconds=seconds):
            raise NotMoved(
                f"a transaction in {self.name} is older than this move ({older}). Try again when it has ended,"
                " or with a longer --patience."
            )

    def await_standbys(self, *, seconds: float) -> None:
        """Wait until the connected standbys that have a replication slot catch up. Raise NotMoved on timeout."""
        position = self.value("SELECT pg_current_wal_flush_lsn()::text")
        if not wait_until(lambda: not self.value(_BEHIND, position), seconds=seconds):
            raise NotMoved(f"a standby of {self.name} is behind, so a failover could lose the move. Let it catch up.")


def wait_until(condition: Callable[[], bool], *, seconds: float) -> bool:
    """Poll `condition` for at most `seconds`, and return whether it became true."""
    until = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > until:
            return False
        time.sleep(0.05)
    return True


@contextmanager
def session(name: str, *, tenant_id: str = "", reason: str = "") -> Iterator[Session]:
    """Open an autocommit session on a shard, and close it on exit. Raises NotMoved or psycopg.Error."""
    with shards.on_shard(name):
        given = connections["owner"].get_connection_params()
        of_owner = connections["owner"].settings_dict.get(SESSION_KEY, {})
    given |= {"context": None, "cursor_factory": None, "prepare_threshold": None, "autocommit": True}
    settings = {
        **of_owner,
        **_SETTINGS,
        "role": role_names.of("owner"),
        "lock_timeout": LOCK_WAIT,
        "fencewatch.moves": tenant_id,
        "fencewatch.reason": reason,
        "fencewatch.os_user": system_user(),
    }
    with closing(psycopg.connect(**given)) as connection:
        made = Session(name, connection)
        made.run("SELECT set_config(key, value, false) FROM jsonb_each_text(%s)", Jsonb(settings))
        made.run(
            "SELECT set_config('synchronous_commit', 'on', false)"
            " WHERE current_setting('synchronous_commit') IN ('off', 'local')"
        )
        made.run(f"SELECT set_config('fencewatch.moves_digest', {_OWN_DIGEST}, false)")
        if (called := made.value("SELECT name FROM this_database")) != name:
            raise NotMoved(f"the DSN of {name} leads to {called}. Correct FENCEWATCH_OTHER_DATABASES.")
        yield made


@contextmanager
def session_of(using: str) -> Iterator[Session]:
    """Wrap the open transaction of an owner-role Django connection as a Session. Raises psycopg.Error."""
    connection = connections[using].connection
    made = Session(connection.execute("SELECT name FROM fencewatch.this_database").fetchone()[0], connection)
    reason = made.value("SELECT current_setting('fencewatch.reason', true)")
    made.run("SELECT set_config(key, value, true) FROM jsonb_each_text(%s)", Jsonb(_SETTINGS))
    yield made
    made.about("").run("SELECT set_config('fencewatch.reason', %s, true)", reason)
