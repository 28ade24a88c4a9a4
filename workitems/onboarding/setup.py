"""The logic of `fencewatch setup`: create or upgrade the roles, tables, keys, first tenant and first user."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from io import StringIO

import psycopg
from django.conf import settings
from django.core.management import call_command
from django.db import connections
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db.guards import install, placeholder
from fencewatch.workitems.db.guards.host_user_grants import grant_statements
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.db.tenancy import add_tenant, install_context_key
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.onboarding.project import (
    backup,
    database_setup,
    description,
    environment_file,
    host,
    table_grants,
)
from fencewatch.workitems.onboarding.project.description import Project
from fencewatch.workitems.onboarding.setup_steps import ALL_ROLES, ON_THIS_MACHINE, SetupSteps, place_of, with_defaults
from fencewatch.workitems.onboarding.upgrades import format_1, survey
from fencewatch.workitems.onboarding.upgrades import variables as former
from fencewatch.workitems.retention.rules import name_owner

OWNER = database_setup.VARIABLES["migrator"]
NO_DATABASE = (
    "there is no manage.py in this folder. Go to the folder of your project; or name a database without one by"
    " --admin-url postgresql://postgres:...@host/database."
)


@dataclass(frozen=True, kw_only=True)
class Setup(SetupSteps):
    """One run of `fencewatch setup`. `write_script` prints the SQL for --print; the other fields are the flags."""

    write_script: Callable[[str], None]
    admin_url: str | None
    print_only: bool
    tenant: str
    person: str | None
    people: str | None
    tables: str
    new_passwords: bool

    def run(self) -> dict[str, str] | None:
        """Check the database, then create or upgrade Fencewatch's roles, tables and keys. Raises FencewatchError.

        Return the variables of fencewatch.env, or None if the run only printed a script or only migrated.
        """
        if os.environ.get("FENCEWATCH_IN"):
            raise FencewatchError("set-up is for all databases. Run it without --in and FENCEWATCH_IN.")
        known = environment_file.read()
        module = host.settings_module() or known.get("FENCEWATCH_PROJECT")
        if self.people == "own" or module != known.get("FENCEWATCH_PROJECT"):
            # Passwords and keys stay valid for another project on this server, but its user table does not.
            known = {name: value for name, value in known.items() if "_PEOPLE_" not in name}
        project = description.read(module) if module else None
        environment = former.of_environment(in_project=project is not None)
        owners = [source[OWNER] for source in (known, environment) if OWNER in source]
        at = self._place(self.admin_url, project, owners)
        if self.people == "project" and not (project and project.people and self.person):
            raise FencewatchError(
                "--accounts project needs a project with a user model, and --user with a name from there."
            )
        people = project.people if project and self.people == "project" else {}
        of_project = project.connection if project else {}  # workers connect to the same host as the project
        place = at | {name: value for name, value in of_project.items() if name not in ("user", "password")}
        is_format_1 = survey.is_format_1(at, owners=owners)
        if is_format_1:
            (self.warn if self.print_only else self.say)(format_1.NEEDS_A_STOP)
            if ON_THIS_MACHINE.items() <= known.items():  # left by a set-up of format 2 that failed
                known = {name: value for name, value in known.items() if name not in ON_THIS_MACHINE}
            known, to_set = former.inherit(environment, known, place=place, may_replace=self.new_passwords)
        elif not (known or self.print_only or self.new_passwords) and _names(os.environ.get(OWNER), at):
            call_command("migrate", verbosity=0)
            self.say("The tables are up to date. Your URLs and keys stay in the environment.")
            return None
        else:
            if not (self.admin_url or project or OWNER in known):
                raise FencewatchError(NO_DATABASE)
            to_set = database_setup.passwords(known)
        variables = {
            **with_defaults(known),
            **people,
            **({"FENCEWATCH_PROJECT": module} if module else {}),
            **database_setup.addresses(place, to_set, known=known),
        }
        if variables[OWNER] != known.get(OWNER):
            variables.pop(survey.OTHERS, None)  # the file was copied from another installation
        survey.require_others_known(variables)
        scripts = database_setup.statements(project, to_set, database=at["dbname"])
        if self.print_only:
            environment_file.write(format_1.storable(variables) if is_format_1 else variables)
            grants = table_grants.script(table_grants.of_workers(project)) if project else ""
            script = "\n".join([*scripts, grants])
            self.write_script(survey.unless_format_1(script) if is_format_1 is None else script)
            self.warn(backup.BEFOREHAND)
            self.warn(
                f"Let a DBA run this in the database {at['dbname']}. Then run `fencewatch setup` here, without --print."
                + (format_1.about_script(to_set) if is_format_1 else "")
            )
            return None
        is_prepared = not is_format_1 and database_setup.is_prepared(variables, project)
        if not (is_format_1 or is_prepared):
            self.say(backup.BEFOREHAND)
        tables = self._ask_about_tables(project, self.tables)  # before any change, so that Ctrl-C leaves all
        if is_format_1:
            format_1.upgrade(at, scripts, variables, project=project, may_replace=self.new_passwords, say=self.say)
        else:
            if not is_prepared:
                _refuse_plain_table(at)
                self._prepare(at, scripts, knows_passwords=bool(known) or self.new_passwords, variables=variables)
            environment_file.write(variables)
        format_1.forget_search_paths(variables)
        self._connect(variables)
        with connections["owner"].cursor() as cursor:
            if placeholder.exists(cursor):
                raise FencewatchError(placeholder.UNDONE)
        self.say("Making the tables ...")
        call_command("migrate", verbosity=0)
        install_context_key(key=bytes.fromhex(variables["FENCEWATCH_CONTEXT_KEY"]))
        is_new = self._first_tenant(self.tenant) or module != known.get("FENCEWATCH_PROJECT")
        if project:
            # A non-interactive upgrade must not override an earlier "no".
            self._grant_tables(project, ("yes" if is_new else "no") if tables == "ask" else tables)
        if people and project and self.person:
            self._enable_host_users(project, self.person)
        else:
            self._add_person(self.person)
        if faults := metadata_sync.sync():
            self.warn(metadata_sync.not_yet(faults))
        marks.check_in(using="owner", force=True)  # creates the high-water mark file
        self._keep_out_of_git()
        return variables

    def _place(self, admin_url: str | None, project: Project | None, owners: list[str]) -> dict[str, str]:
        """Return connection parameters from `admin_url`, or else from `project`, or else from the DSN `owners[0]`."""
        if admin_url is None:
            if project is not None:
                return project.connection
            if not owners:
                raise FencewatchError(NO_DATABASE)
            return {name: str(value) for name, value in conninfo_to_dict(owners[0]).items()}
        is_there = any(_names(owner, {"dbname": "postgres"}) for owner in owners)
        return place_of(admin_url, database=project.connection["dbname"] if project else None, takes_postgres=is_there)

    def _first_tenant(self, tenant: str) -> bool:
        """Create a tenant with the id `tenant` if no tenant exists yet, and return whether it was created."""
        if fetch_value("SELECT count(*) FROM fencewatch.tenant", using="owner"):
            return False
        add_tenant(tenant_id=tenant)
        self.say(f"Added the tenant {tenant}. While it is the only one, no job has to name it.")
        return True

    def _ask_about_tables(self, project: Project | None, answer: str) -> str:
        """Ask whether workers may use the Django project's tables, if `answer` is "ask" and there is a terminal."""
        if project is None or answer != "ask":
            return answer
        self.say(
            f"\nJobs with same_database=True write the tables of {project.settings}. May workers read and write them"
            f" ({len(project.tables)} now, and those of later migrations)?\n  {', '.join(project.tables)}"
        )
        try:
            return input("[Y/n] ").strip().lower() if sys.stdin.isatty() else answer
        except EOFError:
            raise FencewatchError("no answer. It is safe to run `fencewatch setup` again.") from None

    def _grant_tables(self, project: Project, answer: str) -> None:
        """Grant workers access to the Django project's tables, connecting as its role, unless `answer` is "no"."""
        grants = table_grants.of_workers(project)
        if answer in ("n", "no"):
            self.say("Workers got no new privileges on them. `fencewatch setup --tables yes` grants them later.")
            return
        try:
            with psycopg.connect(make_conninfo(**project.connection), connect_timeout=5) as connection:
                for statement in grants:
                    connection.execute(statement.encode())
        except psycopg.errors.InsufficientPrivilege as error:
            raise FencewatchError(
                f"{project.role} may not grant these privileges: {error}. Let the owner of the tables or a DBA run this in the"
                f" database {project.connection['dbname']}:\n\n{table_grants.script(grants)}"
            ) from None
        self.say("Workers may use the tables of the project.")

    def _enable_host_users(self, project: Project, name: str) -> None:
        """Let the Django project's own users sign in to the dashboard, and give the user `name` all dashboard roles."""
        grants = grant_statements(settings.PEOPLE_TABLE, settings.PEOPLE_COLUMNS)
        with psycopg.connect(make_conninfo(**project.connection), connect_timeout=5) as connection:
            connection.execute(grants.encode())
        for role in ALL_ROLES:
            call_command("member", "add", name, role, "--all-tenants", "--reason", "added by set-up", stdout=StringIO())
        name_owner(name, reason="added by set-up")
        self.say(
            f"\nUsers sign in with their accounts in {settings.PEOPLE_TABLE}. {name} has all roles."
            " If the dashboard is running, restart it."
        )


def _refuse_plain_table(at: dict[str, str]) -> None:
    """Raise FencewatchError if the database has a work table that needs `fencewatch adopt` instead of `setup`.

    The migrations would refuse it too, but only after the roles had been created.
    """
    with database_setup.administrator(at) as connection, suppress(psycopg.errors.InsufficientPrivilege):
        if install.awaits_adoption(connection.cursor()):
            raise FencewatchError(install.UNADOPTED)
        if placeholder.exists(connection.cursor()):
            raise FencewatchError(placeholder.UNDONE)


def _names(address: str | None, at: dict[str, str]) -> bool:
    """Return whether the DSN `address` is set and has the same database name as the connection parameters `at`."""
    return conninfo_to_dict(address or "").get("dbname") == at["dbname"]
