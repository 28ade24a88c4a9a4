"""The people of the project whose database Fencewatch shares: the host. They sign in with the accounts that they have.

Fencewatch reads some columns of the host's user table, as the role of accounts, and never writes there. Whoever signs in
or gets a role also has a row in fencewatch.auth_user, because roles and the audit log refer to it. The host's primary
key links the two. So a renamed person keeps the roles, and a new person with an old name gets none.
"""

import hashlib
from dataclasses import dataclass, field
from typing import Any

from django.conf import settings
from django.db import DataError, ProgrammingError, connections, transaction
from psycopg import sql

from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.errors import PeopleUnreadable

NAME_LENGTH = 150  # of fencewatch.auth_user.username
SECONDS = 2.0  # for another database

# A name belongs to whoever has it in the host now. The former bearer gets it back with a number.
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
SELECT host_id, username, password, is_active FROM fencewatch.auth_user WHERE host_table = %s AND id = coalesce(%s, id)
"""
_DEACTIVATE = """
UPDATE fencewatch.auth_user SET is_active = false WHERE host_table = %s AND host_id = ANY (%s) AND is_active
"""


@dataclass(frozen=True, kw_only=True, slots=True)
class HostUser:
    """An account in the host's table."""

    host_id: str
    name: str
    password: str = field(repr=False)
    is_active: bool

    @property
    def copy(self) -> tuple[str, str, bool]:
        """Name, password and whether the account is open, as fencewatch.auth_user has them.

        Nobody can sign in with that password. It changes with the host's hash, which ends sessions and tokens. It tells
        nothing about the password, because each hash has a random salt.
        """
        mark = "!" + hashlib.sha256(self.password.encode()).hexdigest()
        return self.name[:NAME_LENGTH], mark, self.is_active


def find(name: str) -> HostUser | None:
    """The account with this name. None: there is none, or more than one.

    Raises: PeopleUnreadable.
    """
    found = _read(1, [name])
    return found[0] if len(found) == 1 else None


def upsert(user: HostUser) -> int:
    """Make this person's row in fencewatch.auth_user, or bring it up to date. Returns the user's number."""
    name, password, is_active = user.copy
    with transaction.atomic(using="accounts"), connections["accounts"].cursor() as cursor:
        # Else two first sign-ins of one person at the same moment would both make the row.
        cursor.execute("LOCK TABLE fencewatch.auth_user IN SHARE ROW EXCLUSIVE MODE")
        cursor.execute(FREE_NAME, [name, settings.PEOPLE_TABLE, user.host_id])
        cursor.execute(UPSERT, [settings.PEOPLE_TABLE, user.host_id, name, password, is_active])
        return int(cursor.fetchone()[0])


def refresh(user_id: int | None = None) -> bool:
    """Bring one person's row in fencewatch.auth_user up to date with the host, or all rows. False: there is none.

    A closed or deleted account becomes inactive there. The host's table is in the database main. While that is away,
    the rows stay as they are. Raises: PeopleUnreadable.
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
    rows = fetch_all(_COPIES, [settings.PEOPLE_TABLE, user_id], using="accounts")
    return {host_id: tuple(copy) for host_id, *copy in rows}


def _refresh(user_id: int | None) -> tuple[bool, bool]:
    """Returns whether there is such a row, and whether one was changed."""
    copies = _copies(user_id)
    users = {user.host_id: user for user in _read(0, list(copies))}
    changed = [user for user in users.values() if user.copy != copies[user.host_id]]
    for user in changed:
        upsert(user)
    if deleted := [host_id for host_id, (*_, is_active) in copies.items() if is_active and host_id not in users]:
        execute(_DEACTIVATE, [settings.PEOPLE_TABLE, deleted], using="accounts")
    return bool(copies), bool(changed or deleted)


def user_id_of(name: str, *, also_deleted: bool = False) -> int | None:
    """The number of the user with this name, for commands of the owner. None: there is no such user.

    With people of the host, it is whoever has the name there now, even before the first sign-in. `also_deleted` finds
    users whom only fencewatch.auth_user still knows. Raises: PeopleUnreadable.
    """
    if settings.PEOPLE_TABLE:
        if user := find(name):
            return upsert(user)
        if not also_deleted:
            return None
    user_id: int | None = fetch_value("SELECT id FROM fencewatch.auth_user WHERE username = %s", [name], using="owner")
    return user_id


def any_password_hash() -> str:
    """The hash of anybody. Unknown names are checked against it, so that they take as long as known ones."""
    columns = [sql.Identifier(name) for name in settings.PEOPLE_COLUMNS]
    found = _query(sql.SQL("SELECT {0}::text FROM {1} WHERE {0} LIKE '%%$%%' LIMIT 1").format(columns[2], _table()), [])
    return str(found[0][0]) if found else ""


def _read(column: int, values: list[str]) -> list[HostUser]:
    """The accounts with one of these values in this column of PEOPLE_COLUMNS."""
    columns = [sql.Identifier(name) for name in settings.PEOPLE_COLUMNS]
    is_active = sql.SQL("{} IS TRUE").format(columns[3]) if len(columns) > 3 else sql.SQL("true")
    query = sql.SQL("SELECT {}::text, coalesce({}::text, ''), coalesce({}::text, ''), {} FROM {} WHERE {} = ANY (%s)")
    rows = _query(query.format(*columns[:3], is_active, _table(), columns[column]), [values])
    return [HostUser(host_id=row[0], name=row[1], password=row[2], is_active=row[3]) for row in rows]


def _table() -> sql.Identifier:
    return sql.Identifier(*settings.PEOPLE_TABLE.split("."))


def _query(query: sql.Composed, parameters: list[Any]) -> list[tuple[Any, ...]]:
    if "accounts" not in connections.settings:
        raise PeopleUnreadable(
            "FENCEWATCH_ACCOUNTS_DATABASE_URL is missing. Fencewatch reads the people of your project with it."
        )
    try:
        with connections["accounts"].cursor() as cursor:
            cursor.execute(query, parameters)
            return list(cursor.fetchall())
    except DataError:  # no name has a NUL, and no number has letters
        return []
    except ProgrammingError as error:
        reason = str(error).partition("\n")[0]
        raise PeopleUnreadable(
            f"Fencewatch cannot read the people in {settings.PEOPLE_TABLE}: {reason}. Check FENCEWATCH_PEOPLE_TABLE and"
            " FENCEWATCH_PEOPLE_COLUMNS, then run the script of `fencewatch roles` again."
        ) from error
