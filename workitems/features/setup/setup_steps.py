"""Steps that `fencewatch setup` and `fencewatch adopt` share: database roles, fencewatch.env and the first users."""

import getpass
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import psycopg
from django.conf import settings
from django.contrib.auth import get_user_model
from django.db import DatabaseError, IntegrityError, connections
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.conf import databases, options, role_names
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.db.tenancy import ADMINISTRATOR, add_membership
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import database_setup, environment_file, ignore_files, installations
from fencewatch.workitems.features.project.new_accounts import new_password
from fencewatch.workitems.features.retention.rules import name_owner
from fencewatch.workitems.mirror.table.client_urls import read_url

ATTACHED = "FENCEWATCH_ATTACHED_DATABASE_URL"
NOT_FOR_GIT = {environment_file.NAME: "it holds passwords", "fencewatch.mark": "it is this machine's"}
TWO_PEOPLE = "Running a job again needs two people until you choose otherwise, on the overview or under Job types."
ALL_ROLES = ("operator", "approver", "auditor")
_HAS_MEMBER = """
SELECT EXISTS (SELECT FROM fencewatch.membership m JOIN fencewatch.auth_user u ON u.id = m.user_id
                WHERE u.host_table IS NOT DISTINCT FROM %s)
"""
# Defaults for trying Fencewatch on this machine. docs/operate/running.md covers production.
LOCAL_HOSTS = {"FENCEWATCH_ALLOWED_HOSTS": "127.0.0.1,localhost"}
ON_THIS_MACHINE = {
    "FENCEWATCH_BIND": "127.0.0.1:8100",
    "FENCEWATCH_URL": "http://127.0.0.1:8100",
    "FENCEWATCH_INSECURE_HTTP": "1",
}


def place_of(admin_url: str, *, database: str | None = None, takes_postgres: bool = False) -> dict[str, str]:
    """Parse --admin-url into DSN parts. `database` replaces the database in the URL.

    The database `postgres` is rejected as a likely mistake, unless `takes_postgres` is set.
    """
    try:
        given = {name: str(value) for name, value in conninfo_to_dict(admin_url).items()}
    except psycopg.ProgrammingError:
        raise FencewatchError("--admin-url is not a PostgreSQL URL.") from None
    given |= read_url(admin_url).parameters  # libpq takes the last TLS option, and this the strictest
    if database is not None:
        return given | {"dbname": database}
    if not given.get("dbname") or (given["dbname"] == "postgres" and not takes_postgres):
        raise FencewatchError("--admin-url has to name the database, as in postgresql://postgres:...@host/shop.")
    return given


def with_defaults(known: Mapping[str, str], *, is_repeated: bool = False) -> dict[str, str]:
    """Return the fencewatch.env variables `known`, plus new secrets and localhost defaults for any missing ones."""
    defaults = LOCAL_HOSTS | ({} if known else ON_THIS_MACHINE)  # an installation that has https keeps it
    new = defaults | database_setup.new_secrets()
    if is_repeated:  # somebody has removed the token, which turns /metrics off
        del new["FENCEWATCH_METRICS_TOKEN"]
    return {**known, **{name: value for name, value in new.items() if name not in known}}


def _login_name() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:  # a container may run under a user id without a name
        return "admin"


@dataclass(frozen=True, kw_only=True)
class SetupSteps:
    """The steps that `fencewatch setup` and `adopt` share. `say` prints to stdout, and `warn` to stderr."""

    say: Callable[[str], None]
    warn: Callable[[str], None]

    def _prepare(
        self,
        at: dict[str, str],
        scripts: list[str],
        *,
        knows_passwords: bool,
        variables: dict[str, str],
        passwords: Mapping[str, str] | None = None,
        verify: Callable[[psycopg.Connection[Any]], None] = lambda connection: None,
    ) -> None:
        """Run `scripts` as the administrator, set `passwords` and write `variables` to fencewatch.env, all or nothing.

        By default, each role gets the password of its URL. `verify` sees the result, and may raise to prevent it.
        """
        with database_setup.administrator(at) as connection, ExitStack() as undo:
            owner = database_setup.check(connection, knows_passwords=knows_passwords)
            self.say(f"Making the roles, as {connection.info.user} ...")

            def before_commit() -> None:
                verify(connection)
                undo.callback(self._store(variables))  # now, so that no password is lost

            try:
                remarks = database_setup.commit(
                    connection,
                    scripts,
                    as_member_of=owner,
                    passwords=database_setup.passwords(variables) if passwords is None else passwords,
                    before_commit=before_commit,
                )
            except psycopg.Error as error:
                if error.diag.constraint_name == "pg_authid_rolname_index":
                    raise FencewatchError("another set-up made roles just now. Run this again.") from None
                if not connection.broken:
                    raise FencewatchError(f"PostgreSQL refused, and nothing was changed: {error}") from None
                undo.pop_all()  # the commit may have succeeded
                raise FencewatchError(f"the connection was lost: {error}. Run this again.") from None
            except KeyboardInterrupt:
                undo.pop_all()  # likewise
                raise
            undo.pop_all()
        for remark in remarks:
            self.say(f"  note: {remark}")

    def _store(self, variables: dict[str, str]) -> Callable[[], None]:
        """Write `variables` to fencewatch.env, and return a function that undoes this."""
        return environment_file.write(variables)

    @contextmanager
    def _keeping_former_file(self, choice: installations.Choice) -> Iterator[None]:
        """Keep a copy of fencewatch.env if the block replaces its passwords, which another installation needs."""
        file = environment_file.path()
        if not (choice.renews and file.exists()):
            yield
            return
        environment_file.require_writable()
        for number in count():
            copy = file.with_name(f"{file.name}.former{number or ''}")
            with suppress(FileExistsError):
                copy.touch(mode=0o600, exist_ok=False)
                break
        copy.write_bytes(file.read_bytes())
        try:
            yield
        finally:
            if copy.read_bytes() == file.read_bytes():
                copy.unlink()
            else:
                self.say(f"The other installation's passwords are now in {copy}. Delete it if they are kept elsewhere.")
                self._keep_out_of_git({copy.name: NOT_FOR_GIT[environment_file.NAME]})

    def _connect(self, variables: dict[str, str]) -> None:
        """Make this process use the DSNs in `variables`, and check that the owner role can connect."""
        os.environ.update(variables)
        settings.PEOPLE_TABLE = variables.get("FENCEWATCH_PEOPLE_TABLE", "")
        settings.PEOPLE_COLUMNS = variables.get("FENCEWATCH_PEOPLE_COLUMNS", "").split(",")
        for alias, database in databases.of_all().items():
            settings.DATABASES[alias] = database
            connections.settings[alias] = connections.configure_settings({"default": {}, alias: database})[alias]
        try:
            connections["owner"].ensure_connection()
        except DatabaseError as error:
            raise FencewatchError(
                "the new roles cannot sign in. Let pg_hba.conf accept passwords of the roles"
                f" {role_names.prefix()}_* (scram-sha-256): {' '.join(str(error).split())}"
            ) from None

    def _add_person(self, name: str | None, *, roles: Sequence[str] = ()) -> bool:
        """Create a dashboard user with `roles`, or else with all, and return whether one was created.

        Nothing happens if `name` is taken, or if `name` is None and a user exists already.
        """
        people: Any = get_user_model()
        if name is None and people.objects.using("owner").exists():
            return False
        name = name or _login_name()
        password = new_password()
        try:
            person = people.objects.db_manager("accounts").create_user(name, password=password)
        except IntegrityError:  # the name is taken
            return False
        self._give_all_roles(person, roles=roles)
        self.say(f"\nSign in as {name} with the password {password}. It is shown only now.")
        return True

    def _give_all_roles(self, person: Any, *, roles: Sequence[str] = ()) -> None:
        for role in roles or first_roles():
            add_membership(user_id=person.pk, tenant_id=None, role=role, reason="added by set-up")
        name_owner(person.get_username(), reason="added by set-up")

    def _keep_out_of_git(self, names: Mapping[str, str] = NOT_FOR_GIT) -> None:
        """Add `names`, each with its reason, to .gitignore, if there is one, and to the ignore files of images."""
        for file, name, why in self._add_to_ignore_files(names):
            self.say(f"Added {name} to {file}, because {why}.")

    def _add_to_ignore_files(self, names: Mapping[str, str]) -> Iterator[tuple[Path, str, str]]:
        """Add each name to the ignore files that lack it, and yield the file, the name and its reason."""
        if (own := environment_file.path().name) != environment_file.NAME and environment_file.NAME in names:
            names = {own: names[environment_file.NAME], **names}
        git = [(Path(".gitignore"), "")] if Path(".gitignore").is_file() else []
        for file, anywhere in [*git, *((file, "**/") for file in ignore_files.of_images())]:
            for name, why in names.items():
                try:
                    if ignore_files.add(file, anywhere + name):
                        yield file, name, why
                except OSError as error:
                    self.warn(f"Add {anywhere}{name} to {file}, because {why}. Set-up cannot: {error.strerror}.")


def first_roles() -> tuple[str, ...]:
    """Return the roles for a user whom set-up adds. Only the first who can sign in becomes an administrator."""
    is_first = not fetch_value(_HAS_MEMBER, [options.PEOPLE_TABLE or None], using="owner")
    return (*ALL_ROLES, ADMINISTRATOR) if is_first else ALL_ROLES
