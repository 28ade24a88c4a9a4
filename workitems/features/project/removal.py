"""The logic of `fencewatch setup --undo`: save Fencewatch's tables in a dump, then remove them, its grants and roles."""

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psycopg
from psycopg.conninfo import make_conninfo

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import backup, execute_script, placeholder, versions
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.adoption import undo_checks, undo_grants, undo_schema
from fencewatch.workitems.features.project import database_setup, installations, restoring, role_traces
from fencewatch.workitems.features.project.role_traces import Connection
from fencewatch.workitems.features.project.table_grants import quoted

_FACTS = f"""
SELECT (SELECT string_agg(format('%s %s', items, state), ', ' ORDER BY state)
          FROM (SELECT state, count(*) AS items FROM fencewatch.work_item
                 WHERE state NOT IN ('succeeded', 'failed_terminal') AND NOT fencewatch.is_attached()
                 GROUP BY state) open),
       EXISTS (SELECT FROM fencewatch.adoption) OR {placeholder.EXISTS},
       ({role_traces.IS_SHARDED})
"""  # noqa: S608 - a constant
# Readers go on, and pg_dump is one. Locking a table takes a privilege that the owner lacks on some.
_STOP_WRITERS = """
GRANT TRUNCATE ON ALL TABLES IN SCHEMA fencewatch TO fencewatch_owner;
DO $lock$
BEGIN
    EXECUTE (SELECT format('LOCK TABLE %s IN EXCLUSIVE MODE',
                           string_agg(oid::regclass::text, ', ' ORDER BY relname <> 'work_item', relname))
               FROM pg_class
              WHERE relnamespace = 'fencewatch'::regnamespace AND relkind IN ('r', 'p'));
END
$lock$
"""


@dataclass(frozen=True, kw_only=True)
class Removal:
    """One run of `fencewatch setup --undo`. `at` holds the administrator's libpq parameters."""

    at: Mapping[str, str]
    file: Path  # for the dump
    has_shards: bool
    project_role: str | None
    say: Callable[[str], None]

    def run(self, *, is_confirmed: Callable[[], bool]) -> bool:
        """Say what would be removed, and remove it if `is_confirmed` then agrees. Return whether it was removed.

        Raises FencewatchError, in which case nothing was removed.
        """
        with database_setup.administrator(self.at) as connection:
            # Whatever the server's default, the last check must see what was committed while it waited for its locks.
            connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
            server = installations.survey(connection)
            if not server.here:
                raise FencewatchError(f"the database {server.database} has no tables of Fencewatch.")
            kept_by = server.elsewhere[server.here]
            try:
                with role_names.overridden(server.here):
                    with connection.transaction(force_rollback=True), _with_control(connection):
                        self._check(connection)
                        self.say(self._plan(connection, server.database, kept_by))
                    if not is_confirmed():
                        return False
                    with _readable(connection) as reader, connection.transaction():
                        self._remove(connection, reader=reader, kept_by=kept_by)
            except psycopg.Error as error:
                if connection.broken:  # the commit may have succeeded
                    raise FencewatchError(
                        f"the connection was lost: {error}. Keep {self.file}, if it exists."
                    ) from None
                raise FencewatchError(f"PostgreSQL refused, and nothing was removed: {error}") from None
        return True

    def _check(self, connection: Connection) -> None:
        """Raise FencewatchError with every reason why the installation cannot be removed now."""
        if (found := versions.read(connection.cursor())) and found.schema < versions.SCHEMA:
            raise FencewatchError("the tables are of an earlier version. Run `fencewatch migrate` first.")
        connection.execute(f"SET LOCAL ROLE {role_names.of('owner')}".encode())
        open_work, is_adopted, is_sharded = execute_script(connection.cursor(), _FACTS).fetchone()
        reasons = undo_checks.legal_holds(connection.cursor())
        connection.execute("SET LOCAL ROLE NONE")
        if is_adopted:
            raise FencewatchError("the work table was adopted. `fencewatch adopt --undo` gives it back, with its rows.")
        reasons += undo_schema.obstacles(connection.cursor(), self.file.absolute().parent, is_moved=False)
        if open_work:
            reasons.append(f"Work is still open: {open_work}. Let workers finish it, or end it in the dashboard.")
        if is_sharded or self.has_shards:
            reasons.append(
                "This installation has several databases, and --undo removes only one that has a single one."
            )
        if running := role_traces.why_in_use(connection, role_names.prefix()):
            reasons.append(running)
        if self.file.exists():
            reasons.append(f"{self.file} exists. Name another file for the backup: --undo FILE.")
        try:
            restoring.program("pg_dump")
        except FencewatchError as error:
            reasons.append(str(error))
        if reasons:
            raise FencewatchError("\n".join(["nothing was removed.", *reasons]))

    def _plan(self, connection: Connection, database: str, kept_by: list[str]) -> str:
        prefix = role_names.prefix()
        steps = [
            f"writes a backup of the schema fencewatch to {self.file.absolute()}, on this machine's disk",
            "drops that schema, with the audit log and the keys of all past operations, which could then run again",
            f"revokes all that the roles {prefix}_* may do in this database",
            f"gives back to PUBLIC the privileges that set-up took: {len(undo_grants.to_public(connection.cursor()))}",
            f"keeps these roles, which {', '.join(kept_by)} uses"
            if kept_by
            else f"drops these roles, and beside_{prefix}",
        ]
        return f"In the database {database} at {connection.info.host}, this:\n" + "".join(
            f"  - {one}.\n" for one in steps
        )

    def _remove(self, connection: Connection, *, reader: str | None, kept_by: list[str]) -> None:
        """Dump and drop in the caller's transaction, whose locks keep any write from coming between the two."""
        roles = role_traces.existing(connection, role_names.prefix())
        with _with_control(connection):
            execute_script(connection.cursor(), _STOP_WRITERS)
            self._check(connection)
            self._dump(reader)
            connection.execute("DROP SCHEMA fencewatch CASCADE")
            for statement in undo_grants.to_public(connection.cursor()):
                connection.execute(statement.encode())
            role_traces.move(connection, dict.fromkeys(roles))
            role_traces.require_none_left(connection, roles)
        if not kept_by:
            connection.execute(f"DROP ROLE {', '.join(roles)}".encode())
            return
        producer = role_names.of("producer")
        for member, grantor in role_traces.members(connection, producer):
            if member == self.project_role and not undo_grants.databases_of(connection.cursor(), member) & {*kept_by}:
                connection.execute(f"REVOKE {producer} FROM {quoted(member)} GRANTED BY {quoted(grantor)}".encode())

    def _dump(self, reader: str | None) -> None:
        address = make_conninfo(**{name: value for name, value in self.at.items() if name != "password"})
        flags = ["--format=custom", "--schema=fencewatch", "--lock-wait-timeout=10s", f"--dbname={address}"]
        flags += [f"--role={reader}", "--enable-row-security"] if reader else []
        try:
            os.close(os.open(self.file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
        except OSError as error:
            raise FencewatchError(f"nothing was removed. {self.file} cannot be written: {error.strerror}.") from None
        try:
            done = restoring.run("pg_dump", *flags, f"--file={self.file}", password=self.at.get("password"))
            if done.returncode:
                raise FencewatchError(f"nothing was removed, because the backup failed: {done.stderr.strip()[:2000]}")
        except BaseException:
            self.file.unlink()
            raise


@contextmanager
def _with_control(connection: Connection) -> Iterator[None]:
    with role_traces.with_control(connection, role_traces.existing(connection, role_names.prefix())):
        yield


@contextmanager
def _readable(connection: Connection) -> Iterator[str | None]:
    """Yield a role that the administrator may become, and that reads all of Fencewatch's rows. None for a superuser."""
    if connection.info.parameter_status("is_superuser") == "on":
        yield None
        return
    role, me = role_names.of("backup"), quoted(connection.info.user)
    was_there = role in role_traces.existing(connection, role_names.prefix())
    with connection.transaction():
        with _with_control(connection):
            execute_script(connection.cursor(), f"{restoring.BACKUP_ROLE}; GRANT USAGE ON SCHEMA fencewatch TO {role}")
            execute_script(connection.cursor(), ";".join(backup.missing_grants(connection.cursor())))
        # With INHERIT too, so that `with_control` does not grant and revoke the same membership.
        connection.execute(f"GRANT {role} TO {me} WITH INHERIT TRUE, SET TRUE GRANTED BY {me}".encode())
    try:
        yield role
    finally:
        if not connection.broken and role in role_traces.existing(connection, role_names.prefix()):
            if not was_there:
                with _with_control(connection):
                    role_traces.move(connection, {role: None})
            undo = f"REVOKE {role} FROM {me} GRANTED BY {me}" if was_there else f"DROP ROLE {role}"
            connection.execute(undo.encode())
