"""User-facing messages for database outages and timeouts."""

from dataclasses import dataclass

from django.db import DatabaseError, Error, InterfaceError, OperationalError, connections
from psycopg_pool import PoolTimeout

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.pooled_connection import NO_SPACE_LEFT, PooledConnection
from fencewatch.workitems.errors import PeopleUnreadable, RightsExpired

RELOAD_SECONDS = 10  # an error page reloads itself after this time while the database is unreachable
FAULT_HEADER = "Fencewatch-Fault"  # a live region keeps its old content and shows this text above it


@dataclass(frozen=True, kw_only=True)
class DatabaseProblem:
    """An error message: its title, what still works, and whether the page should retry automatically."""

    title: str
    meanwhile: str
    passes: bool = True


DOWN = DatabaseProblem(
    title="The database does not answer",
    meanwhile=(
        "It is down, or all connections are in use. Wait a few seconds. Nothing is lost: workers wait for the database"
        " and continue automatically."
    ),
)
ACCOUNTS_DOWN = DatabaseProblem(
    title="The database of users and sessions does not answer",
    meanwhile=(
        "It is down, or all connections are in use. Wait a few seconds. Workers are not affected. Until it answers,"
        " nobody can sign in or use the dashboard."
    ),
)
NO_SPACE = DatabaseProblem(
    title="The disk of Fencewatch's database is full",
    meanwhile="Nobody can sign in or act, and nothing new is stored. Free some space there. Then all goes on by itself.",
)
TOO_SLOW = DatabaseProblem(
    title="The database took too long",
    meanwhile="The query was stopped. Workers are not affected.",
    passes=False,
)
USERS_UNREADABLE = DatabaseProblem(
    title="Nobody can sign in",
    meanwhile=(
        "Fencewatch cannot read the user accounts of your project. Ask an administrator to run the script of"
        " `fencewatch roles` again."
    ),
    passes=False,
)
PERMISSIONS_EXPIRED = DatabaseProblem(
    title="Your permissions cannot be confirmed",
    meanwhile=(
        "Permissions are managed in the database main, which has been unreachable for too long. One may have been revoked"
        " since, so all users are refused. Workers and producers continue. Ask an administrator to run `fencewatch"
        " doctor`. The dashboard works again as soon as main is reachable."
    ),
)
UNKNOWN_PROBLEM = DatabaseProblem(
    title="The database refused a query of the dashboard", meanwhile="The log has the details."
)


def database_problem(error: BaseException | None) -> DatabaseProblem | None:
    """Return the message for a database or driver error, or None if the error has another cause."""
    if isinstance(error, PeopleUnreadable):
        return USERS_UNREADABLE
    if isinstance(error, RightsExpired):
        return PERMISSIONS_EXPIRED
    if not isinstance(error, DatabaseError | InterfaceError):
        return None
    state = getattr(error.__cause__, "sqlstate", None) or ""
    if state == "57014":  # a statement timeout
        return TOO_SLOW
    if _is_disk_full(error):
        return NO_SPACE
    # A server that is down or has no free connection gives no SQLSTATE; startup and shutdown give 57P01 to 57P03.
    # A broken connection raises an InterfaceError at its next use.
    is_down = state.startswith(("57P", "08", "53")) or (not state and not _is_refusal(error))
    if not is_down:
        return None
    return ACCOUNTS_DOWN if _only_accounts() else DOWN


def _is_disk_full(error: Exception) -> bool:
    """Return whether one of Django's database errors means that a full disk has failed a statement or a connection."""
    if isinstance(error.__cause__, PoolTimeout):
        return PooledConnection.found_disk_full
    state = getattr(error.__cause__, "sqlstate", None)
    return state == "53100" if state else NO_SPACE_LEFT in str(error)


def _is_refusal(error: Error) -> bool:
    return isinstance(error, DatabaseError) and not isinstance(error, OperationalError)


def has_accounts_server() -> bool:
    """Return whether the user accounts are on another server than the work."""
    accounts, work = (connections[alias].settings_dict for alias in ("accounts", DASHBOARD))
    return any(accounts[part] != work[part] for part in ("HOST", "PORT"))


def _only_accounts() -> bool:
    """Return whether a database error came from a separate server that holds only the user accounts, not the work."""
    return has_accounts_server() and connections["accounts"].errors_occurred  # each signed-in request queries it first
