"""Works out what an administrator has to do for `fencewatch setup`, so that a repeated run adds only what is missing."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

import psycopg
from psycopg.conninfo import make_conninfo

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards.role_script import verifier
from fencewatch.workitems.features.project import database_setup
from fencewatch.workitems.features.project.database_setup import VARIABLES, CannotSetUp
from fencewatch.workitems.features.project.description import Project

# Any role may run this.
_STATE = """
SELECT ARRAY(SELECT rolname FROM pg_roles WHERE rolname = ANY (%(roles)s))::text[],
       (has_database_privilege(to_regrole('fencewatch_owner'), current_database(), 'CREATE')
        AND has_database_privilege(to_regrole('fencewatch_migrator'), current_database(), 'CONNECT')
        AND has_database_privilege(to_regrole('fencewatch_accounts'), current_database(), 'CONNECT')
        AND pg_has_role(to_regrole('fencewatch_migrator'), to_regrole('fencewatch_owner'), 'SET')) IS TRUE,
       to_regnamespace('fencewatch') IS NOT NULL,
       EXISTS (SELECT FROM pg_roles r
                WHERE r.rolname = %(project)s AND pg_has_role(r.oid, to_regrole('fencewatch_producer'), 'USAGE')),
       EXISTS (SELECT FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) entry
                WHERE d.datname = current_database() AND s.setrole = to_regrole('fencewatch_worker')
                  AND entry ^@ 'search_path=')
"""


@dataclass(frozen=True)
class State:
    """The traces of earlier set-ups in a database. The defaults describe a server that has never seen Fencewatch."""

    roles: list[str] = field(default_factory=list)
    may_migrate: bool = False
    has_schema: bool = False
    project_may_enqueue: bool = False
    has_search_path: bool = False  # of workers, for this database; a dump lacks it

    @property
    def needs_roles_script(self) -> bool:
        """True if a role is missing, or if the roles cannot create Fencewatch's tables in this database."""
        return len(self.roles) < len(role_names.ROLES) or not self.may_migrate


def read(at: Mapping[str, str], project: Project | None, owner_url: str) -> State:
    """Read the state of the database, as the first of project, administrator (`at`) and migrator that can connect."""
    for dsn in (make_conninfo(**(project.connection if project else at)), owner_url):
        with suppress(psycopg.OperationalError), database_setup.connect(dsn) as connection:
            asked = {"roles": [*map(role_names.of, role_names.ROLES)], "project": project.role if project else None}
            return State(*connection.execute(role_names.apply(_STATE).encode(), asked).fetchall()[0])
    return State()


def passwords_to_set(
    state: State, refused: Collection[str], variables: Mapping[str, str], *, known: Mapping[str, str], may_replace: bool
) -> dict[str, str]:
    """Return the password in `variables` of each login role that is missing, or whose password was `refused`.

    Raises CannotSetUp if that would replace a password that somebody else has set, unless `may_replace` allows it. A
    single URL that is missing from `known`, the variables from before this run, always gets a new password.
    """
    to_set = {}
    for role, password in database_setup.passwords(variables).items():
        variable, exists = VARIABLES[role], role_names.of(role) in state.roles
        if exists and role not in refused and not (may_replace and variable not in known):
            continue
        if exists and not may_replace and VARIABLES["migrator"] not in known:
            raise CannotSetUp(database_setup.ROLES_EXIST)
        if exists and not may_replace and variable in known:
            raise CannotSetUp(
                f"the password in {variable} is not that of {role_names.of(role)}. If somebody has changed it on the"
                " server, correct the URL. To give the role the URL's password, add --new-passwords. Nothing was changed."
            )
        try:
            verifier(password, iterations=1)
        except ValueError as error:
            raise CannotSetUp(f"{variable}: {error} Nothing was changed.") from None
        to_set[role] = password
    return to_set


def of_roles_script(database: str) -> list[str]:
    """Return what the roles script grants and revokes in `database`, in words."""
    ours = (
        f"to {len(role_names.ROLES)} roles named fencewatch_*, created if missing: their own schema fencewatch."
        f" fencewatch_owner also gets CREATE on the database {database} and on the schema public; the worker, reconciler"
        " and accounts roles get USAGE on public; the login roles get CONNECT"
    )
    of_public = (
        f"to the role beside_fencewatch, what it revokes from PUBLIC in {database}: advisory locks, pg_notify(), DO,"
        " temporary tables, creating large objects, cancelling sessions and the like. Your existing roles become its"
        " members, and keep all that"
    )
    return [role_names.apply(ours), role_names.apply(of_public)]


def of_producer(project: Project) -> str:
    """Return what the project's role gets from an administrator, in words."""
    return (
        f"to {project.role}: membership in {role_names.of('producer')}, to enqueue jobs. The worker and reconciler"
        f" roles get USAGE on the schemas of its search path ({', '.join(project.schemas)})"
    )
