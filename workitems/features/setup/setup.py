"""The logic of `fencewatch setup`: create or upgrade the roles, tables, keys, first tenant and first user.

A run first makes a `Plan`, which changes nothing and raises every refusal. It then names the plan, and carries it out.
"""

import os
import shlex
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from importlib.util import find_spec
from io import StringIO
from typing import Any

import psycopg
from django.conf import settings
from django.core.management import call_command

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.db.tenancy import ADMINISTRATOR, add_tenant, install_context_key
from fencewatch.workitems.errors import BadIdentifier, FencewatchError
from fencewatch.workitems.features.accounts import host_users
from fencewatch.workitems.features.accounts.host_users import user_id_of
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.project import (
    backup,
    database_setup,
    description,
    environment_file,
    first_user,
    host,
    installations,
    role_plan,
    separation,
    setup_checks,
    sign_in,
    table_grants,
    urls,
)
from fencewatch.workitems.features.project.description import Project
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.retention.announcements import of_defaults
from fencewatch.workitems.features.retention.rules import name_owner
from fencewatch.workitems.features.setup.setup_plan import Plan
from fencewatch.workitems.features.setup.setup_steps import (
    ATTACHED,
    NOT_FOR_GIT,
    ON_THIS_MACHINE,
    SetupSteps,
    first_roles,
    place_of,
    with_defaults,
)
from fencewatch.workitems.features.upgrades import format_1, survey
from fencewatch.workitems.features.upgrades import variables as former
from fencewatch.workitems.identifiers import check_tenant_id, pads

PROJECT, CONTEXT_KEY, JOBS_ROLE = "FENCEWATCH_PROJECT", "FENCEWATCH_CONTEXT_KEY", "FENCEWATCH_SAME_DATABASE_ROLE"
SECRET_KEY = "FENCEWATCH_SECRET_KEY"  # noqa: S105 - a name
DEFAULT_TENANT = "main"
DEFAULT_DATABASES = ("postgres", "defaultdb")  # in the administrator's URL that a hosted service hands out
NO_DATABASE = (
    "there is no manage.py in this folder. Go to the folder of your project; or name a database without one by"
    " --admin-url postgresql://postgres:...@host/database."
)
TWO_DRIVERS = """\
Drivers: this environment has psycopg2, and Fencewatch has brought psycopg 3. Django prefers psycopg 3, so your project
uses it from its next start. Before you deploy, run your tests, and check code that imports psycopg2 (its exceptions are
no longer raised), passes a tuple to `IN %s`, or calls copy_from() or copy_expert(). See docs/start/your-project.md.
"""


@dataclass(frozen=True, kw_only=True)
class Setup(SetupSteps):
    """One run of `fencewatch setup`. `write_script` prints the SQL or the variables; the other fields are the flags."""

    write_script: Callable[[str], None]
    admin_url: str | None
    print_only: bool
    tenant: str
    person: str | None
    people: str | None
    tables: str
    new_passwords: bool
    print_env: bool = False
    print_variables: Callable[[], None] | None = None  # in place of writing fencewatch.env

    def run(self) -> dict[str, str] | None:
        """Check the database, then create or upgrade Fencewatch's roles, tables and keys. Raises FencewatchError.

        Return the variables of fencewatch.env, or None if the run printed a script or wrote no such file.
        """
        if (self.print_only or self.print_env) and self.say != self.warn:  # standard output is for the script alone
            return replace(self, say=self.warn).run()
        self._check_flags()
        known = self._known()
        module = self._project_module(known)
        project = description.read(module) if module else None
        environment = former.of_environment(in_project=project is not None)
        setup_checks.require_valid(known)
        owners = [source[OWNER] for source in (known, environment) if OWNER in source]
        at = self._administrator(project, owners)
        plan = Plan(at=at, project=project, known=known, is_format_1=survey.is_format_1(at, owners=owners))
        if (self.new_passwords or self.print_env) and installations.read(plan.dsns({})).here:
            self._require_named(project)
        elif difference := self._other_name(project):
            self.say(f"  note: {difference} The project's database is the one that is set up.")
        if self.print_env and not plan.is_for(known):  # such as the file of a laptop's own database
            plan.known = {}
        has_no_file = not (plan.is_format_1 or plan.known or self.print_only)
        exported = {name: value for name, value in os.environ.items() if name.startswith("FENCEWATCH_") and value}
        if has_no_file and self._takes_environment(exported, plan):
            if OWNER in exported:
                urls.require_same_server(
                    urls.parts(exported[OWNER]), project.connection if project else at, at, must_be_sure=False
                )
            if self._only_migrates(exported):
                call_command("migrate", verbosity=0)
                self.say("The tables are up to date. Your URLs and keys stay in the environment.")
                return None
            plan.known, plan.exported = dict(exported), exported
        if not self.print_env and plan.exported is None:
            return self._run(plan, environment)
        replace(self, print_variables=cache(lambda: self._print_variables(plan)))._run(plan, environment)
        self.say("Ready.")
        return None

    def _known(self) -> dict[str, str]:
        """Return the installation's variables from before this run."""
        return environment_file.read()

    def _takes_environment(self, exported: Mapping[str, str], plan: Plan) -> bool:
        """Return whether the environment holds the installation in this database, in place of a file."""
        if OWNER not in exported:  # the URLs of an installation are lost, and its keys are not
            has_no_disk = self.print_env or not exported.keys().isdisjoint(database_setup.new_secrets())
            return self.new_passwords and has_no_disk and bool(installations.read(plan.dsns({})).here)
        # Without --print-env, --new-passwords replaces a part of the variables by a whole new file.
        is_whole = self.print_env or not self.new_passwords or not _missing(exported)
        return is_whole and urls.names(exported[OWNER], plan.database)

    def _only_migrates(self, exported: Mapping[str, str]) -> bool:
        """Return whether a run with variables and no file has nothing to do but to migrate. Raises FencewatchError."""
        if self.new_passwords:
            return False
        if not (self.print_env or self.person or self.people or self.tables == "yes"):
            return bool(_missing(exported)) or not self.admin_url
        if missing := _missing(exported):
            raise FencewatchError(f"the environment lacks {', '.join(missing)}. Nothing was changed.")
        return False

    def _run(self, plan: Plan, environment: dict[str, str]) -> dict[str, str] | None:
        project, known = plan.project, plan.known
        self._plan_variables(plan, environment)
        self._plan_roles(plan)
        self._plan_users(plan)
        if find_spec("psycopg2") and project and (PROJECT not in known or not plan.state.has_schema):
            self.warn(TWO_DRIVERS)
        if plan.state.needs_roles_script and not plan.is_format_1:
            self.say(backup.BEFOREHAND)
        self._plan_tables(plan)
        self._announce(plan)
        if self.print_only:
            self._print(plan)
            return None
        self._carry_out(plan)
        return plan.variables

    def _project_module(self, known: Mapping[str, str]) -> str | None:
        """Return the settings module of the project to set up. A mirror has none, whatever folder it is in."""
        if ATTACHED in known:
            return None
        stored = known.get(PROJECT)
        is_here = stored and host.has_module(stored)  # the file may have been copied from another project
        module = host.exported() or (stored if is_here else host.default_of_manage_py() or stored)
        if module:
            self.say(f"The project's settings are {module}.")
        return module

    def _check_flags(self) -> None:
        if os.environ.get("FENCEWATCH_IN"):
            raise FencewatchError("set-up is for all databases. Run it without --in and FENCEWATCH_IN.")
        try:
            check_tenant_id(self.tenant)
        except BadIdentifier:
            raise FencewatchError("--tenant takes 1 to 100 characters, and at most 128 bytes.") from None
        if self.person is not None:
            first_user.check_name(self.person)

    def _administrator(self, project: Project | None, owners: list[str]) -> dict[str, str]:
        """Return connection parameters from --admin-url, or else from `project`, or else from the DSN `owners[0]`."""
        if self.admin_url is None:
            if project is not None:
                return project.connection
            if not owners:
                raise FencewatchError(NO_DATABASE)
            return urls.parts(owners[0])
        if project is None:
            return place_of(self.admin_url, takes_postgres=any(urls.names(owner, "postgres") for owner in owners))
        at = place_of(self.admin_url, database=project.database)
        if sign_in.address(at) == sign_in.address(project.connection):  # a pooler may rename the database
            at["dbname"] = project.connection["dbname"]
        urls.require_one_server(at, project)
        return at

    def _other_name(self, project: Project | None) -> str | None:
        """Return a sentence if --admin-url names a database that is neither the project's nor the server's default."""
        named = urls.parts(self.admin_url or "").get("dbname", "postgres")
        if project is None or named in (*DEFAULT_DATABASES, project.database, project.connection["dbname"]):
            return None
        return f"--admin-url names the database {named}, but {project.settings} uses {project.database}."

    def _require_named(self, project: Project | None) -> None:
        """Before an installation is removed, or its secrets are printed or replaced, refuse an --admin-url of another."""
        if difference := self._other_name(project):
            raise FencewatchError(
                f"{difference} Run this with the settings and variables of the database that you mean, and name that"
                " one. Nothing was changed."
            )

    def _plan_variables(self, plan: Plan, environment: dict[str, str]) -> None:
        """Choose the variables. Those that are in fencewatch.env keep their values."""
        known, project = plan.known, plan.project
        if urls.is_of_another_database(known, plan.database):
            # The shards of a copied file do not apply, nor does another project's user table.
            is_same_project = (project and project.settings) == known.get(PROJECT)
            stale = [survey.OTHERS] + [name for name in known if not is_same_project and _is_of_project(name)]
            if dropped := [name for name in stale if name in known]:
                self.say(f"  note: these belong to the other database, and will be removed: {', '.join(dropped)}")
            known = {name: value for name, value in known.items() if name not in stale}
        if plan.is_format_1:
            self.say(format_1.NEEDS_A_STOP)
            if ON_THIS_MACHINE.items() <= known.items():  # left by a set-up of format 2 that failed
                known = {name: value for name, value in known.items() if name not in ON_THIS_MACHINE}
            place = urls.direct_place(plan.at, project, say=self.say)
            known, plan.passwords = former.inherit(environment, known, place=place, may_replace=self.new_passwords)
            addresses = database_setup.addresses(place, plan.passwords, known=known)
        else:
            if not (self.admin_url or project or OWNER in known):
                raise FencewatchError(NO_DATABASE)
            if OWNER in known:  # somebody may have moved a secret from the file to the environment
                secret = {*database_setup.VARIABLES.values(), *former.KEYS}
                plan.in_environment = (secret & environment.keys()) - known.keys()
                known = known | {name: environment[name] for name in plan.in_environment}
            server = installations.read(plan.dsns(known))
            plan.roles = installations.choose(server, _shards_of(os.environ) | known, may_replace=self.new_passwords)
            addresses = urls.complete(known, plan.at, project, prefix=plan.roles.prefix, say=self.say)
        plan.known = known
        plan.variables = with_defaults(known, is_repeated=OWNER in known and not plan.is_format_1) | addresses
        if plan.roles.renews:
            self._renew(plan)
        os.environ[OWNER] = plan.variables[OWNER]  # it tells the names of the roles
        plan.state = role_plan.read(plan.at, project, plan.variables[OWNER])
        if project:
            if host.exported():
                plan.variables[PROJECT] = project.settings
            elif plan.variables.setdefault(PROJECT, project.settings) != project.settings:
                self.say(f"  note: {PROJECT} stays {known[PROJECT]}, although this folder has {project.settings}.")
            if PROJECT not in known and not (plan.is_format_1 or project.same_database_role) and _is_new(plan, project):
                plan.variables.setdefault(JOBS_ROLE, "project")
        setup_checks.require_usable(plan.variables)
        survey.require_others_known(plan.variables)

    def _renew(self, plan: Plan) -> None:
        """Replace the passwords and keys, which are another installation's."""
        before = plan.variables
        plan.variables = installations.renewed(before, plan.roles.prefix)
        if plan.roles.former and SECRET_KEY in plan.known and separation.has_second_factors(before[OWNER]):
            self.say(f"  note: {SECRET_KEY} stays, since the users' second factors are encrypted with it.")
            plan.variables[SECRET_KEY] = before[SECRET_KEY]
        plan.known = {name: value for name, value in plan.known.items() if plan.variables[name] == before[name]}
        if outdated := sorted(plan.in_environment - plan.known.keys()):
            self.warn(f"  note: remove these from the environment, which beats the file: {', '.join(outdated)}")
        plan.in_environment &= plan.known.keys()
        self.say("Another database uses these roles. This one gets roles, passwords and keys of its own.")

    def _plan_roles(self, plan: Plan) -> None:
        """Choose the administrator's scripts and passwords, and check that the roles will be able to sign in."""
        project, state = plan.project, plan.state
        servers = {sign_in.address(plan.at), *([sign_in.address(project.connection)] if project else [])}
        if plan.is_format_1:
            plan.scripts = database_setup.statements(project, plan.passwords, database=plan.database)
            plan.grants += role_plan.of_roles_script(plan.database) + (
                [role_plan.of_producer(project)] if project else []
            )
            if not self.print_only:
                sign_in.forecast(plan.variables, servers=servers, warn=self.warn)
            return
        try:
            forecast = sign_in.forecast(plan.variables, servers=servers, warn=self.warn)
        except database_setup.CannotSetUp as error:
            if not self.print_only:
                if state.needs_roles_script:  # an administrator who cannot work is the first thing to mend
                    self._check_administrator(plan)
                raise
            self.warn(f"  note: {str(error).removesuffix(' Nothing was changed.')}")  # for the DBA to mend
            unknown = [role for role, name in database_setup.VARIABLES.items() if name not in plan.known]
            forecast = sign_in.Forecast(need_passwords=unknown, owner_signs_in=False)
        plan.passwords = role_plan.passwords_to_set(
            state, forecast.need_passwords, plan.variables, known=plan.known, may_replace=self.new_passwords
        )
        if plan.roles.shared_with:
            self.warn(f"  note: {installations.about_sharing(plan.roles.shared_with)} {installations.SEPARATE}")
        if plan.roles.former and self.print_only:
            raise FencewatchError("no script can move the tables to other roles. Use --admin-url in place of --print.")
        if state.needs_roles_script or self.print_only or plan.roles.former:
            plan.scripts = [
                *([installations.unless_taken()] if not state.roles else []),
                *([separation.script(plan.roles.former)] if plan.roles.former else []),
                *database_setup.statements(None, plan.passwords, database=plan.database),
            ]
            plan.grants += role_plan.of_roles_script(plan.database)
        if project:
            self._plan_producer(plan, project)
        if self.print_only:
            return
        if plan.scripts or plan.passwords:
            self._check_administrator(plan)
        else:
            with database_setup.connect(plan.variables[OWNER]) as connection:
                setup_checks.require_migratable(connection)
        if forecast.owner_signs_in:
            setup_checks.require_shards(plan.variables[OWNER])

    def _check_administrator(self, plan: Plan) -> None:
        with database_setup.administrator(plan.at) as connection:
            database_setup.check(connection, knows_passwords=OWNER in plan.known or self.new_passwords)
            if plan.roles.former:
                separation.require_ready(connection, plan.roles.former)

    def _plan_producer(self, plan: Plan, project: Project) -> None:
        state = plan.state
        statements = table_grants.of_producers(project, database=plan.database, keep_path=state.has_search_path)
        if state.project_may_enqueue:
            if state.has_search_path or not (plan.scripts or set(project.schemas) - {"public"}):
                return
        elif state.has_search_path and state.has_schema and PROJECT in plan.known:  # somebody has revoked it
            self.warn(
                f"  note: {project.role} may not enqueue. If it should, let an administrator run: {statements[0]};"
            )
            return
        plan.scripts.append(table_grants.script(statements))
        plan.grants.append(role_plan.of_producer(project))

    def _plan_users(self, plan: Plan) -> None:
        """Choose the accounts that users sign in with, and check that somebody will be able to."""
        project, variables = plan.project, plan.variables
        if self.people == "own" and first_user.TABLE in variables:
            if plan.state.has_schema and "migrator" not in plan.passwords:
                first_user.require_own_account(self.person, variables[OWNER])
            plan.variables = variables = {name: value for name, value in variables.items() if "_PEOPLE_" not in name}
        if self.people == "project":
            if not (project and project.people):
                raise FencewatchError("--people project needs a project whose user table is in this database.")
            if kept := [name for name, value in project.people.items() if variables.setdefault(name, value) != value]:
                self.say(
                    f"  note: these differ from {project.settings}, and stay as they are: {', '.join(kept)}. Remove a"
                    " line to take the project's value."
                )
        plan.person = self.person
        if first_user.TABLE not in variables:
            return
        if not (self.person or self.people):  # a restore, for one, has lost the grant on the user table
            with suppress(database_setup.CannotSetUp):
                self._plan_user_table(plan)
            return
        # An installation that has accounts of its own must not lose them before somebody else can sign in.
        may_wait = not plan.state.has_schema or first_user.TABLE in plan.known
        if not (may_wait or self.person):
            raise FencewatchError("--people project needs --person with a name from the project's user table.")
        has_users = first_user.has_users(project, variables) if project and may_wait else True
        if not has_users:
            plan.person = None
        if has_users is not None:
            self._plan_user_table(plan)

    def _plan_user_table(self, plan: Plan) -> None:
        variables = plan.variables
        if grants := first_user.grants_for(plan.person, plan.project, variables, by_dba=self.print_only):
            plan.project_script += grants
            columns, table = variables[first_user.COLUMNS], variables[first_user.TABLE]
            plan.grants.append(f"to {role_names.of('accounts')}: SELECT on the columns {columns} of {table}")

    def _plan_tables(self, plan: Plan) -> None:
        """Let workers use the project's tables, but only if a flag or a person says so."""
        project = plan.project
        if project is None or self.tables == "no":
            return
        is_needed = (plan.variables.get(JOBS_ROLE) or project.same_database_role) != "project"
        closed, grantable = table_grants.access(project)
        if self.tables == "ask":
            if not is_needed or (plan.state.has_schema and not closed):
                return
            question = f"Jobs with same_database=True need this grant {table_grants.summary(project)}.\nGrant it?"
            if self.print_only or not sys.stdin.isatty() or not self._ask(question, default=not plan.state.has_schema):
                self.say("Workers get no new privileges on the project's tables. `--tables yes` grants them.")
                return
        if not self.print_only:
            if refused := [table for table in closed if table not in grantable]:
                raise FencewatchError(
                    f"{project.role} may not grant privileges on {', '.join(refused)}, and nothing was changed. Repeat"
                    " this with --tables no. Then let the owner of the tables or a DBA run this in the database"
                    f" {plan.database}:\n\n{table_grants.script(table_grants.of_workers(project))}"
                )
            project = replace(project, tables=grantable)
        plan.project_script += table_grants.script(table_grants.of_workers(project))
        plan.grants.append(table_grants.summary(project))

    def _announce(self, plan: Plan) -> None:
        """Name what will be granted. At a terminal, wait for consent before an administrator changes anything."""
        if plan.grants:
            self.say(f"{'The script' if self.print_only else 'Set-up'} grants:")
            self.say("".join(f"  - {grant}.\n" for grant in plan.grants))
        if replaced := [name for role in plan.passwords if (name := role_names.of(role)) in plan.state.roles]:
            self.say(f"These roles get a new password: {', '.join(replaced)}.")
        elif self.new_passwords and plan.state.roles and not plan.roles.renews:
            self.say("No password changes, since all URLs work. To replace one, remove its URL and repeat this.")
        is_asking = plan.scripts and self.tables == "ask" and not self.print_only and sys.stdin.isatty()
        if is_asking and not self._ask("Go on?", default=True):
            raise FencewatchError("nothing was changed.")

    def _ask(self, question: str, *, default: bool) -> bool:
        self.say(question)
        try:
            answer = input("[Y/n] " if default else "[y/N] ").strip().lower()
        except EOFError, KeyboardInterrupt:
            raise FencewatchError("no answer, and nothing was changed.") from None
        return answer in ("y", "yes") if answer else default

    def _print(self, plan: Plan) -> None:
        """Print the SQL for a DBA, and keep its passwords in fencewatch.env. Users go on signing in as before."""
        with self._keeping_former_file(plan.roles):
            environment_file.write(plan.stored(plan.with_former_accounts))
        self._keep_out_of_git()
        script = "\n".join([*plan.scripts, plan.project_script])
        if plan.is_format_1 is None:
            script = survey.unless_format_1(script)
        elif not plan.state.roles:  # psql goes on after an error, so the check of the names needs a transaction
            script = f"BEGIN;\n{script}\nCOMMIT;"
        self.write_script(script)
        self.warn(
            f"Let a DBA run this in the database {plan.database}. Then repeat this command here, without --print."
            + (format_1.about_script(plan.passwords) if plan.is_format_1 else "")
        )

    def _store(self, variables: dict[str, str]) -> Callable[[], None]:
        if self.print_variables is None:
            return super()._store(variables)
        self.print_variables()  # before the commit, as a file is written, so that no password is lost
        return lambda: None

    def _keep_out_of_git(self, names: Mapping[str, str] = NOT_FOR_GIT) -> None:
        if self.print_variables is None:
            super()._keep_out_of_git(names)

    def _print_variables(self, plan: Plan) -> None:
        """Print all variables for --print-env, or else the new ones. Docker would keep quotes, so there are none."""
        # A deployment has other addresses than a laptop, and names its settings in DJANGO_SETTINGS_MODULE.
        local = {*ON_THIS_MACHINE.items(), (PROJECT, plan.variables.get(PROJECT))}
        left_out = local if self.print_env else local | set((plan.exported or {}).items())
        if lines := [f"{name}={value}" for name, value in plan.variables.items() if (name, value) not in left_out]:
            self.warn("No file is written. Give these variables to every process, and keep them private:")
            self.write_script("\n".join(lines))
            sys.stdout.flush()
        if dropped := sorted((plan.exported or {}).keys() - plan.variables.keys()):
            self.warn(f"Remove these variables from every process: {', '.join(dropped)}")

    def _carry_out(self, plan: Plan) -> None:
        project, variables = plan.project, plan.variables
        first = plan.with_former_accounts  # the accounts change last, so that an interrupted run locks nobody out
        if first != variables and self.print_variables is None:
            environment_file.require_writable()
        if plan.is_format_1:
            format_1.upgrade(
                plan.at, plan.scripts, first, project=project, may_replace=self.new_passwords, say=self.say
            )
        elif plan.scripts or plan.passwords:
            with self._keeping_former_file(plan.roles):
                self._prepare(
                    plan.at,
                    plan.scripts,
                    knows_passwords=True,
                    variables=plan.stored(first),
                    passwords=plan.passwords,
                    verify=partial(self._finish_roles, plan),
                )
        else:
            self._store(plan.stored(first))
        self._keep_out_of_git()
        format_1.forget_search_paths(variables)
        self._connect(variables)
        self.say("Making the tables ...")
        call_command("migrate", verbosity=0)
        self._install_key(bytes.fromhex(variables[CONTEXT_KEY]), is_new=CONTEXT_KEY not in plan.known)
        self._first_tenant()
        self._say_what_is_deleted()
        if project and plan.project_script:
            with description.session(project) as connection:
                connection.execute(plan.project_script.encode())
        self._first_user(plan)
        if first != variables:
            self._store(plan.stored(variables))
            if plan.state.has_schema:
                self.say("Users sign in with other accounts now. If the dashboard is running, restart it.")
        if faults := metadata_sync.sync():
            self.warn(metadata_sync.not_yet(faults))
        marks.check_in(using="owner", force=True)  # creates the high-water mark file

    def _finish_roles(self, plan: Plan, administrator: psycopg.Connection[Any]) -> None:
        """Move the tables if other roles have them, and check the result, before the new roles are committed."""
        if plan.roles.former:
            self.say(f"Moving the tables from the roles {plan.roles.former}_* to {plan.roles.prefix}_* ...")
            role = plan.project.role if plan.project else None
            for note in separation.take_over(administrator, former=plan.roles.former, project_role=role):
                self.say(f"  note: {note}")
        setup_checks.require_migratable(administrator)

    def _install_key(self, key: bytes, *, is_new: bool) -> None:
        """Install the dashboard's context key, unless somebody has given the database another one."""
        rows = fetch_all("SELECT inner_pad FROM fencewatch.context_key WHERE retired_at IS NULL", using="owner")
        if is_new or self.new_passwords or not rows:
            install_context_key(key=key)
        elif pads(key)[0] not in [bytes(pad) for (pad,) in rows]:
            self.warn(
                f"  note: the database keeps its key, which is not the {CONTEXT_KEY} of {environment_file.path()}."
                " Correct the file, or install its key with `fencewatch context_key`."
            )

    def _say_what_is_deleted(self) -> None:
        self.say(of_defaults())

    def _first_user(self, plan: Plan) -> None:
        if first_user.TABLE not in plan.variables:
            self._add_person(self.person)
        elif plan.person:
            self._add_host_user(plan.person)
        elif self.person or (self.people and not plan.state.has_schema):
            self.say(
                f"\nUsers sign in with their accounts in {settings.PEOPLE_TABLE}, and nobody has a role yet. Once"
                f" `manage.py migrate` has run and the account exists:\n"
                f"  fencewatch setup --person {shlex.quote(self.person or 'NAME')}"
            )

    def _first_tenant(self) -> None:
        # A mirror gets its tenants from the rows of the team's table.
        if not fetch_value("SELECT fencewatch.is_attached() OR EXISTS (SELECT FROM fencewatch.tenant)", using="owner"):
            # A chosen id stays off the pages. The default one is no secret, and reads better than a digest.
            add_tenant(tenant_id=self.tenant, label="Main" if self.tenant == DEFAULT_TENANT else "")
            self.say(f"Added the tenant {self.tenant}. While it is the only one, no job has to name it.")

    def _add_host_user(self, name: str) -> None:
        """Give the project's user `name` all dashboard roles, unless somebody has chosen that user's roles."""
        accounts = f"\nUsers sign in with their accounts in {settings.PEOPLE_TABLE}."
        if (user := host_users.find(name)) and user.password[:1] in ("", "!"):
            self.warn(
                f"  note: {name} has no password, and so cannot sign in to `fencewatch web`. Mount the dashboard in"
                ' your project: path("ops/", include("fencewatch.urls")).'
            )
        if fetch_all("SELECT FROM fencewatch.membership WHERE user_id = %s", [user_id_of(name)], using="owner"):
            self.say(f"{accounts} {name} has roles already; `fencewatch member add` adds more.")
            return
        for role in (roles := first_roles()):
            call_command(
                "member", "add", "--all-tenants", "--reason=added by set-up", "--", name, role, stdout=StringIO()
            )
        name_owner(name, reason="added by set-up")
        self.say(f"{accounts} {name} has all roles{'' if ADMINISTRATOR in roles else ' but administrator'}.")


def _shards_of(variables: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in variables.items() if name == survey.OTHERS}


def _missing(variables: Mapping[str, str]) -> list[str]:
    return [name for name in (*database_setup.VARIABLES.values(), *former.KEYS) if name not in variables]


def _is_new(plan: Plan, project: Project) -> bool:
    """Return whether no job can depend on the workers' role yet: Fencewatch is new, or has lost only its file."""
    if not plan.state.has_schema:
        return True
    return OWNER not in plan.known and len(table_grants.access(project)[0]) == len(project.tables)


def _is_of_project(variable: str) -> bool:
    return variable == PROJECT or "_PEOPLE_" in variable
