"""Sign-in with the existing accounts of the host, the Django project whose database Fencewatch shares.

Fencewatch reads a few columns of the host's user table as fencewatch_accounts, and never writes to that table. A user
who signs in or receives a role also gets a row in fencewatch.auth_user, because roles and the audit log refer to it.
The host's primary key links the two rows, so a renamed user keeps their roles, and a new user with a reused name gets
none.
"""

import hashlib
from dataclasses import dataclass, field
from typing import Any

from django.db import DataError, ProgrammingError, connections, transaction
from psycopg import sql

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.own_connections import handler
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.errors import PeopleUnreadable
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync

NAME_LENGTH = 150  # of fencewatch.auth_user.username
SECONDS = 2.0  # timeout for a query to another shard

# A username belongs to its current holder in the host. The former holder's row gets its id appended to the name.
FREE_NAME = """
UPDATE fencewatch.auth_user SET username = left(username, 120) || ' (' || id || ')'
 WHERE username = %s AND (host_table, host_id) IS DISTINCT FROM (%s, %s)
"""
UPSERT = """
INSERT INTO fencewatch.auth_user (host_table, host_id, username, password, is_active, is_superuser, is_staff,
                                  first_name, last_name, email, date_joined)
VALUES (%s, %s, %s, %s, %s, false, false, '', '', '', clock_timestamp())
    ON CONFLICT (host_table, host_id) DO UPDATE
   SET username = excluded.username, password = excluded.password, is_active = excluded.is_active
RETURNING id
"""
_COPIES = """
SELECT host_id, username, password, is_active, closed_at IS NOT NULL
  FROM fencewatch.auth_user WHERE host_table = %s AND id = coalesce(%s, id)
"""
_DEACTIVATE = """
UPDATE fencewatch.auth_user SET is_active = false WHERE host_table = %s AND host_id = ANY (%s) AND is_active
"""


@dataclass(frozen=True, kw_only=True, slots=True)
class HostUser:
    """A user account as stored in the user table of the Django project that hosts Fencewatch."""

    host_id: str
    name: str
    password: str = field(repr=False)
    is_active: bool

    @property
    def copy(self) -> tuple[str, str, bool]:
        """The username, password placeholder and active flag to store in fencewatch.auth_user.

        The placeholder is a digest of the password hash in the host project, and nobody can sign in with it. A password
        change alters it, which invalidates the user's sessions and tokens. The hash's random salt keeps the digest from
        revealing the password.
        """
        mark = "!" + hashlib.sha256(self.password.encode()).hexdigest()
        return self.name[:NAME_LENGTH], mark, self.is_active


def find(name: str) -> HostUser | None:
    """Return the host project's user with this name, or None unless exactly one exists. Raises PeopleUnreadable."""
    found = _read(1, [name])
    return found[0] if len(found) == 1 else None


def with_key(host_id: str) -> HostUser | None:
    """Return the host project's user with this primary key, or None. Raises PeopleUnreadable."""
    return next(iter(_read(0, [host_id])), None)


def upsert(user: HostUser) -> int:
    """Create or update this user's row in fencewatch.auth_user, and return the row's id."""
    name, password, is_active = user.copy
    with transaction.atomic(using="accounts"), connections["accounts"].cursor() as cursor:
        # Without the lock, two concurrent first sign-ins of one user would both insert the row.
        cursor.execute("LOCK TABLE fencewatch.auth_user IN SHARE ROW EXCLUSIVE MODE")
        cursor.execute(FREE_NAME, [name, options.PEOPLE_TABLE, user.host_id])
        cursor.execute(UPSERT, [options.PEOPLE_TABLE, user.host_id, name, password, is_active])
        return int(cursor.fetchone()[0])


def refresh(user_id: int | None = None) -> bool:
    """Update fencewatch.auth_user from the host project's user table: the row `user_id`, or all rows if it is None.

    Return False if there is no such row. A deactivated or deleted host account makes its row inactive. The host's table
    is on the shard `main`; while that shard is unreachable, the rows stay unchanged. Raises PeopleUnreadable.
    """
    if shards.current_shard() == shards.MAIN:
        exists, is_changed = _refresh(user_id)
    else:
        found = shards.query_each(lambda: _refresh(user_id), seconds=SECONDS, among=[shards.MAIN]).found
        exists, is_changed = found.get(shards.MAIN) or (bool(_copies(user_id)), False)
    if is_changed:
        metadata_sync.sync(role="accounts", seconds=SECONDS)
    return exists


def _copies(user_id: int | None) -> dict[str, tuple[Any, ...]]:
    rows = fetch_all(_COPIES, [options.PEOPLE_TABLE, user_id], using="accounts")
    return {host_id: tuple(copy) for host_id, *copy in rows}


def _refresh(user_id: int | None) -> tuple[bool, bool]:
    """Update this shard's copies of the host project's users. Return (any copy exists, any copy changed)."""
    copies = _copies(user_id)
    users = {user.host_id: user for user in _read(0, list(copies))}
    changed = [user for user in users.values() if _differs(user, *copies[user.host_id])]
    for user in changed:
        upsert(user)
    if deleted := [host_id for host_id, (_, _, is_active, _) in copies.items() if is_active and host_id not in users]:
        execute(_DEACTIVATE, [options.PEOPLE_TABLE, deleted], using="accounts")
    return bool(copies), bool(changed or deleted)


def _differs(user: HostUser, name: str, password: str, is_active: bool, is_closed: bool) -> bool:
    """Return whether a copy is out of date. A closed account stays inactive, whatever the host project says."""
    return user.copy != (name, password, user.is_active if is_closed else is_active)


def user_id_of(name: str, *, also_deleted: bool = False) -> int | None:
    """Return the id of the user with this name, or None. For management commands that run as the owner role.

    If the host project's accounts are in use, search its user table, which includes users who have never signed in.
    `also_deleted` includes users whom the host project has deleted. Raises PeopleUnreadable.
    """
    if options.PEOPLE_TABLE:
        if user := find(name):
            return upsert(user)
        if not also_deleted:
            return None
    user_id: int | None = fetch_value("SELECT id FROM fencewatch.auth_user WHERE username = %s", [name], using="owner")
    return user_id


def any_password_hash() -> str:
    """Return an arbitrary user's password hash, to check a password against when the username is unknown.

    The failed sign-in then takes as long as for a real user, so its timing does not reveal which names exist.
    """
    columns = [sql.Identifier(name) for name in options.PEOPLE_COLUMNS]
    found = _query(sql.SQL("SELECT {0}::text FROM {1} WHERE {0} LIKE '%%$%%' LIMIT 1").format(columns[2], _table()), [])
    return str(found[0][0]) if found else ""


def _read(column: int, values: list[str]) -> list[HostUser]:
    """Return the host project's users that have one of `values` in the column options.PEOPLE_COLUMNS[column]."""
    columns = [sql.Identifier(name) for name in options.PEOPLE_COLUMNS]
    is_active = sql.SQL("{} IS TRUE").format(columns[3]) if len(columns) > 3 else sql.SQL("true")
    query = sql.SQL("SELECT {}::text, coalesce({}::text, ''), coalesce({}::text, ''), {} FROM {} WHERE {} = ANY (%s)")
    rows = _query(query.format(*columns[:3], is_active, _table(), columns[column]), [values])
    return [HostUser(host_id=row[0], name=row[1], password=row[2], is_active=row[3]) for row in rows]


def _table() -> sql.Identifier:
    return sql.Identifier(*options.PEOPLE_TABLE.split("."))


def _query(query: sql.Composed, parameters: list[Any]) -> list[tuple[Any, ...]]:
    if "accounts" not in handler().settings:
        raise PeopleUnreadable(
            "FENCEWATCH_ACCOUNTS_DATABASE_URL is missing. Fencewatch needs it to read your project's users."
        )
    try:
        with connections["accounts"].cursor() as cursor:
            cursor.execute(query, parameters)
            return list(cursor.fetchall())
    except DataError:  # a NUL in a name, or letters in a numeric id, can match no account
        return []
    except ProgrammingError as error:
        reason = str(error).partition("\n")[0]
        raise PeopleUnreadable(
            f"Fencewatch cannot read the users in {options.PEOPLE_TABLE}: {reason}. Check FENCEWATCH_PEOPLE_TABLE and"
            " FENCEWATCH_PEOPLE_COLUMNS, then run the script of `fencewatch roles` again."
        ) from error
