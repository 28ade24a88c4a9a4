"""Upgrades a database of the first release (data format 1) in one transaction, so that a failure changes nothing."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
from django.db import DatabaseError, connections, transaction
from psycopg import IsolationLevel
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.db.guards import formats
from fencewatch.workitems.features.project import database_setup, environment_file, table_grants
from fencewatch.workitems.features.project.database_setup import APPLICATION, VARIABLES, CannotSetUp
from fencewatch.workitems.features.project.description import Project
from fencewatch.workitems.features.upgrades import conversion
from fencewatch.workitems.identifiers import pads

NEEDS_A_STOP = (
    "This database has format 1. Its upgrade needs a stop of its dashboard, workers, beat and intakes.\n"
    "The role fencewatch_worker loses advisory locks, pg_notify() and DO. If handlers or their triggers need these, see"
    " docs/operate/upgrade-from-format-1.md."
)
# Sessions that must stop. Programs with their own roles may stay connected: they block on the locks, then continue.
_SESSIONS = """
SELECT usename || coalesce(', ' || nullif(application_name, ''), '') || ': pid '
       || string_agg(pid::text, ', ' ORDER BY pid)
  FROM pg_stat_activity
 WHERE datname = current_database() AND application_name <> %s
   AND (usename ^@ 'fencewatch_' OR application_name ^@ 'fencewatch ')
 GROUP BY usename, application_name
 ORDER BY 1
"""
# If the upgrade is killed, the server aborts its transaction within a second, not only after the current statement.
_SESSION_SETTINGS = (
    "-c statement_timeout=0 -c idle_in_transaction_session_timeout=0 -c client_connection_check_interval=1s"
)
_HAS_PATH_OF_FORMAT_1 = """
SELECT FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase JOIN pg_roles r ON r.oid = s.setrole
 WHERE d.datname = current_database() AND r.rolname = session_user
   AND 'search_path=fencewatch, public' = ANY (s.setconfig)
"""


def upgrade(
    at: Mapping[str, str],
    scripts: Sequence[str],
    variables: Mapping[str, str],
    *,
    project: Project | None,
    may_replace: bool,
    say: Callable[[str], None],
) -> None:
    """Upgrade a database of the first release (data format 1), and write `variables` to fencewatch.env.

    `at` holds the connection parameters. If they are an administrator's, this also runs `scripts`, which set up the
    roles; otherwise a DBA must have run them. `may_replace` accepts a FENCEWATCH_CONTEXT_KEY other than the database's.
    Raises CannotSetUp, UnknownFormat or CommandError, leaving the database unchanged.
    """
    try:
        with database_setup.administrator(at) as connection:
            database_owner = database_setup.check(connection, knows_passwords=True, upgrades=True)
    except CannotSetUp:
        if not database_setup.is_prepared(variables, project):
            raise
        at = {name: str(value) for name, value in conninfo_to_dict(variables[VARIABLES["migrator"]]).items()}
        scripts, database_owner = [], None
    try:
        with _transaction(at) as cursor:
            _require_stop(cursor)
            remarks = database_setup.run(cursor.connection, scripts, as_member_of=database_owner)
            step_down = database_setup.become_owner(cursor.connection)
            _require_convertible(cursor, context_key=None if may_replace else variables["FENCEWATCH_CONTEXT_KEY"])
            say("Upgrading, in one transaction ...")
            conversion.convert(cursor)
            (has_teams,) = cursor.execute("SELECT EXISTS (SELECT FROM fencewatch.teams_decide)").fetchone()
            cursor.connection.execute(step_down.encode())
            _require_stop(cursor)  # a supervisor may have restarted a process
            # Write the file before the commit, so that a new password cannot be lost.
            environment_file.write(storable(variables))
    except (psycopg.Error, DatabaseError) as error:
        raise CannotSetUp(_error_message(error)) from None
    remarks += [
        f"{name} has a line end, so it stays in the environment" for name in variables.keys() - storable(variables)
    ]
    remarks += ["nothing is removed or archived until you set rules with `fencewatch retention`"]
    remarks += ["approvers now decide only for their own teams; `fencewatch team add` adds one"] * has_teams
    for remark in remarks:
        say(f"  note: {remark}")
    say("Upgraded. Run `fencewatch sync_job_types` before you start the workers.")


def about_script(new_passwords: Mapping[str, str]) -> str:
    """Return a note for `setup --print` on whether the first release's processes keep working after the script runs."""
    if not new_passwords:
        return " Format 1 goes on working until then."
    roles = ", ".join(f"fencewatch_{role}" for role in new_passwords)
    return f" The script sets the passwords of {roles}. Format 1 goes on working, unless it uses other ones for these."


def storable(variables: Mapping[str, str]) -> dict[str, str]:
    """Return those of `variables` whose values can be written on one line of fencewatch.env."""
    return {name: value for name, value in variables.items() if environment_file.can_hold(value)}


def forget_search_paths(variables: Mapping[str, str]) -> None:
    """Reset the search_path that the first release set for each database role, by logging in as that role.

    A role that cannot connect is skipped until the next `fencewatch setup`, since the old path does no harm.
    """
    for role, name in VARIABLES.items():
        if role in ("worker", "reconciler"):
            continue
        with suppress(psycopg.OperationalError), database_setup.connect(variables[name]) as connection:
            if connection.execute(_HAS_PATH_OF_FORMAT_1).rowcount:
                database = table_grants.quoted(connection.execute("SELECT current_database()").fetchall()[0][0])
                connection.execute(f"ALTER ROLE SESSION_USER IN DATABASE {database} RESET search_path".encode())


@contextmanager
def _transaction(at: Mapping[str, str]) -> Iterator[Any]:
    """Open an upgrade's transaction on the database `at`, as Django's alias `owner`, so that migrations share it."""
    options = {name: value for name, value in at.items() if name != "dbname"}
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": at["dbname"],
        "OPTIONS": {
            **options,
            "application_name": APPLICATION,
            "options": f"{options.get('options', '')} {_SESSION_SETTINGS}",
            "server_side_binding": True,
            "isolation_level": IsolationLevel.READ_COMMITTED,
        },
    }
    connections.settings["owner"] = connections.configure_settings({"default": {}, "owner": database})["owner"]
    connections["owner"] = connections.create_connection("owner")
    try:
        with transaction.atomic(using="owner"), connections["owner"].cursor() as cursor:
            yield cursor
    finally:
        connections["owner"].close()
        del connections["owner"]


def _require_stop(cursor: Any) -> None:
    cursor.execute("SELECT pg_stat_clear_snapshot()")
    cursor.execute(_SESSIONS, [APPLICATION])
    if sessions := cursor.fetchall():
        raise CannotSetUp(
            "processes of format 1 are still connected:\n"
            + "".join(f"  {session}\n" for (session,) in sessions)
            + "Stop them, and any pooler between them and the database. Then run this again. Nothing was changed."
        )


def _require_convertible(cursor: Any, *, context_key: str | None) -> None:
    if not formats.is_format_1(cursor):
        raise CannotSetUp("another set-up has upgraded this database meanwhile. Run this again.")
    if found := conversion.obstacles(cursor):
        raise CannotSetUp(
            "this database cannot be upgraded as it is:\n"
            + "".join(f"  {one}\n" for one in found)
            + "Nothing was changed."
        )
    cursor.execute("SELECT inner_pad FROM fencewatch.context_key WHERE retired_at IS NULL")
    accepted = [bytes(pad) for (pad,) in cursor.fetchall()]
    if context_key and accepted and pads(bytes.fromhex(context_key))[0] not in accepted:
        raise CannotSetUp(
            "FENCEWATCH_CONTEXT_KEY is not the key of this database. Use the value that format 1's dashboard has, or"
            " replace that key with --new-passwords. Nothing was changed."
        )


def _error_message(error: Exception) -> str:
    cause = error if isinstance(error, psycopg.Error) else error.__cause__
    if isinstance(cause, psycopg.errors.LockNotAvailable | psycopg.errors.DeadlockDetected):
        return "a long transaction, such as a dump, holds a table of Fencewatch. Nothing was changed. Try again later."
    if not isinstance(cause, psycopg.Error) or not cause.diag.message_primary:
        return f"the upgrade was interrupted: {error}. It was applied completely or not at all. Run this again."
    said = (cause.diag.message_primary, cause.diag.message_detail)
    hint = cause.diag.message_hint if isinstance(cause, psycopg.errors.RaiseException) else None
    return "PostgreSQL refused the upgrade, and nothing was changed: " + "\n".join(filter(None, (*said, hint)))
