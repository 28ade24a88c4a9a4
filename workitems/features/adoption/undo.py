"""`fencewatch adopt --undo`: returns an adopted table to its owner while workers run (docs/migrate/adopted-table.md).

Archived rows are restored first. One short transaction then checks that no row blocks the undo, removes Fencewatch's
triggers, policies, columns, indexes and constraints, and moves the table back to the schema public. An empty table
takes its place until the schema fencewatch is saved in a file and dropped. Finally, an administrator restores the
owner. Each step checks the catalog first, so an interrupted undo can be resumed.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import psycopg
from django.db import IntegrityError, connections, transaction

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.guards import execute_script, formats, install, placeholder, versions
from fencewatch.workitems.db.guards import locks as waiting
from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.features.adoption import (
    hand_over,
    locks,
    undo_checks,
    undo_grants,
    undo_placeholder,
    undo_schema,
    undo_table,
)
from fencewatch.workitems.features.adoption import original as records
from fencewatch.workitems.features.adoption.inspection import CannotAdopt, quoted
from fencewatch.workitems.features.adoption.locks import Say, adoption_lock, with_table_lock
from fencewatch.workitems.features.adoption.original import Original
from fencewatch.workitems.features.adoption.plan import undo_plan
from fencewatch.workitems.migrating.tables import create_index

LONG_QUEUE = 20_000  # open rows; above this, the check under the table lock needs an index to be fast enough
LEFT = "undoing_left"
NOT_ADOPTED = "The work table of this database was not adopted: there is nothing to undo."
_MIGRATE_FIRST = "The database belongs to another version: run `fencewatch migrate`, then this command again."
_UNDONE = "The adoption is undone: public.work_item belongs to {} again."
_PRIVILEGES_STAY = "Only an administrator can restore PUBLIC's privileges, and revoke the memberships of your workers."
_ONLY_BACK = (
    "The table is back, and its programs go on. Only an administrator can restore its owner and the database's"
    " privileges."
)

_PLACE = "SELECT current_database()::text, pg_postmaster_start_time()"
_STAGE = f"""
SELECT c.relkind = 'v', pg_get_userbyid(c.relowner) = 'fencewatch_owner', clock_timestamp(),
       to_regclass('fencewatch.work_item') IS NULL OR {placeholder.EXISTS},
       EXISTS (SELECT FROM pg_namespace n, aclexplode(n.nspacl) a
                WHERE n.oid = c.relnamespace AND a.grantee = 'fencewatch_owner'::regrole)
  FROM pg_class c
 WHERE c.oid = to_regclass('public.work_item')
"""


@dataclass(frozen=True, kw_only=True)
class AdoptionState:
    """How far an adoption had got when `adopt --undo` began, and the work table's original definition."""

    original: Original
    at: datetime
    is_ours: bool  # the table belongs to fencewatch_owner; if not, only the roles script has run
    is_moved: bool  # the table is in the schema fencewatch, behind its view
    is_guarded: bool
    keeps_log: bool  # there is an audit log to save; false if the guard was never installed
    folder: Path  # where it is saved


def undo(
    *,
    administrator: psycopg.Connection[Any] | None = None,
    dry_run: bool = False,
    folder: Path = Path(),
    using: str = "owner",
    say: Say = print,
) -> None:
    """Undo a work table's adoption, or resume an interrupted undo. `say` receives the plan, progress and result.

    The audit log is saved in `folder`. Without an `administrator` connection, the output ends with the SQL that a DBA
    must run. Raises CannotAdopt with the reasons; completed steps are kept for the next run.
    """
    with ExitStack() as stack:
        if not dry_run:
            stack.enter_context(adoption_lock(using=using, say=say))
        with _reading(using) as cursor:
            found = _inspect(cursor, folder=folder, using=using)
            if found is None:
                saved = undo_schema.newest_file(folder)
                say(f"The adoption is undone already: nothing is changed. Its audit log is in {saved}.")
                return
            if administrator is not None:
                _require_privileges(administrator, cursor, found)
            _require_undoable(cursor, found)
            say(undo_plan(cursor, found.original, is_moved=found.is_moved, keeps_log=found.keeps_log, folder=folder))
        if dry_run:
            say("Nothing was changed. To give the table back, run this command without --dry-run.")
            return
        _give_back(found, using=using, say=say)
        is_ours = found.is_ours and (administrator is not None or not _return_to_owner(found, using=using, say=say))
        with _reading(using) as cursor:
            of_table = undo_grants.of_table(cursor, found.original) if is_ours else []
            of_table += ["DROP SCHEMA fencewatch_original CASCADE"] if records.is_recorded(cursor) else []
            of_database, _ = undo_grants.of_database(cursor, found.original)
        if administrator is None:
            say(
                (_ONLY_BACK if is_ours else f"{_UNDONE.format(found.original['owner'])} {_PRIVILEGES_STAY}")
                + " Run this command again with --admin-url, or let a DBA run this in the database:\n\n"
                + ";\n".join(["BEGIN", "SET LOCAL lock_timeout = '1s'", *of_table, *of_database, "COMMIT;"])
            )
        else:
            _hand_back(administrator, found, of_table=of_table, of_database=of_database, say=say)


@contextmanager
def _reading(using: str) -> Iterator[Any]:
    """Yield a cursor whose search path is only pg_catalog, so that PostgreSQL schema-qualifies names in definitions."""
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        cursor.execute("SET LOCAL search_path = pg_catalog")
        yield cursor


def _inspect(cursor: Any, *, folder: Path, using: str) -> AdoptionState | None:
    """Return how far the adoption got, or None if it is undone. Raises CannotAdopt if this release cannot undo it."""
    if wrong_format := formats.why_not_migrate(cursor):
        raise CannotAdopt(wrong_format)
    if (stage := cursor.execute(role_names.apply(_STAGE)).fetchone()) is None:
        raise CannotAdopt(NOT_ADOPTED)
    is_moved, is_ours, at, is_away, has_roles = stage
    is_left = placeholder.exists(cursor)  # by an undo that was stopped, or by that of an earlier release
    if is_away and not (is_moved or is_ours or has_roles or is_left) and undo_schema.newest_file(folder):
        return None
    if is_moved == is_away or not (is_ours or is_left or (is_away and has_roles)):
        raise CannotAdopt(NOT_ADOPTED)
    if versions.is_newer(using=using):
        raise CannotAdopt("A newer version has upgraded this database: undo the adoption with that version.")
    is_guarded = is_moved and not install.awaits_adoption(cursor)
    if is_guarded and not install.is_current(using=using):
        raise CannotAdopt(_MIGRATE_FIRST)
    return AdoptionState(
        original=records.read(cursor, table=undo_table.TABLE if is_moved else "public.work_item"),
        at=at,
        is_ours=is_ours,
        is_moved=is_moved,
        is_guarded=is_guarded,
        keeps_log=undo_placeholder.had_guard(cursor),
        folder=folder,
    )


def _require_undoable(cursor: Any, found: AdoptionState, *, is_locked: bool = False) -> None:
    reasons = undo_checks.dependents(cursor, found.original) if found.is_moved else []
    if found.is_guarded:
        reasons += undo_checks.under_the_guard(cursor, since=found.at)
    if found.keeps_log:  # placing a hold reads the work table, so the table's lock keeps new ones out
        reasons += undo_checks.legal_holds(cursor)
    if found.keeps_log and not is_locked:  # this reads much of the catalog, and is repeated before the schema goes
        reasons += undo_schema.obstacles(cursor, found.folder, is_moved=found.is_moved)
    if reasons:
        stays = "the table stays adopted" if found.is_moved else "the schema fencewatch stays"
        raise CannotAdopt("\n".join([f"The adoption cannot be undone now, and {stays}.", *reasons]))


def _roles(found: AdoptionState) -> list[str]:
    """Return the roles needed to restore the work table's grants: its original owner and the original grantors."""
    return sorted({found.original["owner"], *(grant["grantor"] for grant in found.original["grants"])})


def _require_privileges(administrator: psycopg.Connection[Any], cursor: Any, found: AdoptionState) -> None:
    """Raise CannotAdopt if the role on the connection `administrator` lacks the privileges to finish `adopt --undo`."""
    cursor.execute(_PLACE)
    if administrator.execute(_PLACE).fetchone() != (here := cursor.fetchone()):
        raise CannotAdopt(f"--admin-url leads to another database than fencewatch.env, which names {here[0]}.")
    with hand_over.with_owner_privileges(administrator, keep=False, also=_roles(found)):
        pass


def _give_back(found: AdoptionState, *, using: str, say: Say) -> None:
    """Run the steps of `adopt --undo` that need no administrator, such as restoring the work table's definition."""
    if found.is_moved:
        _move_out(found, using=using, say=say)
    elif found.is_ours:
        with _reading(using) as cursor:
            records.save(cursor, found.original)
            execute_script(cursor, ";\n".join(undo_grants.interim(cursor, found.original)))
    with _reading(using) as cursor:
        if names := undo_table.to_validate(cursor, found.original):  # as in steps.py, they become valid under a lock
            validations = ", ".join(f"VALIDATE CONSTRAINT {quoted(name)}" for name in names)
            execute_script(cursor, f"ALTER TABLE public.work_item {validations}")
            with_table_lock(lambda cursor: None, using=using, say=say, table="public.work_item")
    if found.keeps_log:
        undo_placeholder.create(using=using)  # the functions that seal and prove the audit log are installed with it
        if not install.is_current(using=using):
            raise CannotAdopt(_MIGRATE_FIRST)
        undo_schema.save_and_drop(folder=found.folder, at=found.at, using=using, say=say)
    else:
        execute("DROP SCHEMA IF EXISTS fencewatch CASCADE", using=using)
    execute("ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO PUBLIC", using=using)  # as before adoption
    with _reading(using) as cursor:
        if records.is_recorded(cursor):  # it stays until an administrator has finished, and must not stop pg_dump
            owner = quoted(found.original["owner"])
            execute_script(cursor, f"GRANT USAGE ON SCHEMA fencewatch_original TO {owner}")
            execute_script(cursor, f"GRANT SELECT ON {records.RECORD} TO {owner}")


def _return_to_owner(found: AdoptionState, *, using: str, say: Say) -> bool:
    """Try to give the work table back to its original owner without an administrator, and return True if that worked.

    This calls fencewatch_original.give_back(), an SQL function that exists if a superuser ran the adoption.
    """
    answers: list[bool] = []

    def step(cursor: Any) -> None:
        answers[:] = cursor.connection.execute("SELECT fencewatch_original.give_back()").fetchone()

    with _reading(using) as cursor:
        cursor.execute("SELECT to_regprocedure('fencewatch_original.give_back()') IS NOT NULL")
        is_possible = cursor.fetchone()[0] and _roles(found) == [found.original["owner"]]  # no other role had granted
    if is_possible:
        with_table_lock(step, using=using, say=say, table="public.work_item")
    return any(answers)


def _move_out(found: AdoptionState, *, using: str, say: Say) -> None:
    def step(cursor: Any) -> None:
        cursor.execute("SET LOCAL search_path = pg_catalog")
        cursor.execute(f"SET LOCAL lock_timeout = {locks.LOCK_MILLISECONDS}")  # for Fencewatch's other tables
        _require_undoable(cursor, found, is_locked=True)
        if found.is_guarded:
            undo_table.bring_back(cursor, maximum=None)
            with audit_context(reason="the table goes back to its owner", using=using):
                cursor.execute(
                    "SELECT fencewatch.enter('adopt_undo', 'applied', why => fencewatch.reason_given(),"
                    " of_subject => jsonb_build_object('of', 'public.work_item', 'owner', %s::text))",
                    [found.original["owner"]],
                )
        records.save(cursor, found.original)
        undo_table.give_back(cursor, found.original)
        execute_script(cursor, ";\n".join(undo_grants.interim(cursor, found.original)))
        if cursor.execute("SELECT to_regclass('fencewatch.adoption') IS NOT NULL").fetchone()[0]:
            cursor.execute("DELETE FROM fencewatch.adoption")

    try:
        if found.is_guarded:
            undo_table.empty_archive(using=using, say=say)
            _index_suspects(found, using=using)
        # Locking the view also locks the table, in the same order as the workers' statements, which avoids deadlocks.
        with_table_lock(step, using=using, say=say, table="public.work_item")
    except IntegrityError as error:
        _drop_index(using=using)
        raise CannotAdopt(
            "A constraint of your own refuses rows that come back from the archive, and the table stays adopted:"
            f" {str(error).splitlines()[0]}. Drop it on fencewatch.work_item, and run this command again."
        ) from None
    except CannotAdopt:
        _drop_index(using=using)
        raise


def _index_suspects(found: AdoptionState, *, using: str) -> None:
    """If many items are queued, index the rows that could block `adopt --undo`, so that its table lock stays brief."""
    _drop_index(using=using)
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT FROM fencewatch.work_item WHERE state = 'queued' OR state = 'claimed' AND attempts > 0"
            " OFFSET %s LIMIT 1",
            [LONG_QUEUE],
        )
        if cursor.rowcount:
            condition = undo_checks.suspects(cursor, since=found.at)
            create_index(LEFT, f"CREATE INDEX {LEFT} ON fencewatch.work_item (state) WHERE {condition}", using=using)


def _drop_index(*, using: str) -> None:
    with waiting.timeout("0", using=using):
        execute(f"DROP INDEX CONCURRENTLY IF EXISTS fencewatch.{LEFT}", using=using)


def _hand_back(
    connection: psycopg.Connection[Any], found: AdoptionState, *, of_table: list[str], of_database: list[str], say: Say
) -> None:
    """Restore the work table's owner and the database's privileges in one transaction, as the end of `adopt --undo`.

    `connection` is an administrator's. `of_table` is the SQL for the table, and `of_database` the SQL for the database.
    If PostgreSQL denies a statement in `of_database`, that statement is printed for a superuser to run.
    """

    def attempt(milliseconds: int) -> list[str]:
        denied = []
        with hand_over.with_owner_privileges(connection, keep=True, also=_roles(found)):
            for statement in (f"SET LOCAL lock_timeout = {milliseconds}", *of_table):
                connection.execute(statement.encode())
            for statement in of_database:
                try:
                    with connection.transaction():
                        connection.execute(statement.encode())
                except psycopg.errors.InsufficientPrivilege, psycopg.errors.DependentObjectsStillExist:
                    denied.append(f"{statement};")
        return denied

    try:
        left = locks.retry_locking(attempt, connection, say=lambda _: None)
    except psycopg.Error as error:
        raise CannotAdopt(
            f"The table is back, and its programs go on, but it still belongs to {role_names.of('owner')}."
            " PostgreSQL refused:"
            f" {error.diag.message_primary or error}. Run this command again with a superuser in --admin-url."
        ) from None
    say(_UNDONE.format(found.original["owner"]))
    if left:
        say("\n".join(["PostgreSQL refused these statements. A superuser can run them:", *left]))
