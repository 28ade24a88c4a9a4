"""Hooks into a Django project's `manage.py migrate`, so that it also migrates Fencewatch's tables.

Every `migrate` of the project comes here, so the case with nothing to do starts no process and imports little.
"""

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from subprocess import PIPE, CompletedProcess, Popen
from typing import Any
from urllib.parse import quote, urlencode

import django
import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import CommandError
from django.db import DEFAULT_DB_ALIAS, ProgrammingError, connections
from django.db.utils import ConnectionHandler
from psycopg import sql
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.conf import databases, environment, mount, options, role_names
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.db.guards import versions
from fencewatch.workitems.db.guards.host_user_grants import grant_statements
from fencewatch.workitems.db.statements import execute, fetch_all, unpooled_cursor
from fencewatch.workitems.features.project import checks, environment_file, host, pairing

OWNER = "FENCEWATCH_OWNER_DATABASE_URL"
TEST_TENANT = "test"
MADE_FOR_TESTS = "Created by a test run, which empties it between tests."
SET_UP_NEXT = "Fencewatch is not set up in this database yet, so nothing can be enqueued. Next, run `fencewatch setup`."
# A drill in a test must not reach the installation's other shards, or its file of high-water marks.
_IN_TESTS = {host.SHARDS: "", "FENCEWATCH_IN": "", "FENCEWATCH_MARK_FILE": "none"}
# A row if the installation's role may not read the table, and the project's role may change that.
_IS_CLOSED = """
SELECT 1 FROM pg_roles r, pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE r.rolname = %s AND n.nspname || '.' || c.relname = %s AND to_regnamespace('fencewatch') IS NOT NULL
   AND has_schema_privilege(r.oid, to_regnamespace('fencewatch'), 'USAGE')
   AND NOT has_any_column_privilege(r.oid, c.oid, 'SELECT')
   AND pg_has_role(c.relowner, 'USAGE') AND (n.nspname = 'public' OR pg_has_role(n.nspowner, 'USAGE'))
"""
_DJANGO_APPS = ("auth", "contenttypes", "sessions")  # whose tables are in Fencewatch's schema too


def before_migrate(*, using: str, **ignored: Any) -> None:
    """Handle pre_migrate: stop a release that cannot succeed before it changes anything. Raises: CommandError."""
    if not _is_real_database(using) or not checks.has_installation():
        return
    with _as_command_error():
        _is_of_installation()
        if not can_install():
            with connections[using].cursor() as cursor:
                why = versions.why_not_run_on(cursor)
            if why:
                raise CommandError(
                    f"Nothing was migrated, because Fencewatch's tables do not suit this release, and {OWNER} is in"
                    f" neither the environment, {environment_file.path()} nor the setting FENCEWATCH. {why}"
                )


def after_migrate(*, using: str, verbosity: int = 1, **more: Any) -> None:
    """Handle post_migrate: migrate Fencewatch's tables if they are behind. Raises: CommandError.

    Databases of running tests are left to between_tests.py.
    """
    if using != options.DATABASE or "plan" not in more or stand_in.in_test_database():  # a flush has no plan
        return
    with _as_command_error():
        if _is_real_database(using):
            _upgrade(verbosity)
            if more["plan"]:
                _open_user_table()
        elif can_install():  # as for `manage.py testserver`
            install()


def _upgrade(verbosity: int) -> None:
    is_new = not checks.has_installation()
    # Without an installation the variables are compared only now, so that the project's own tables exist in any case.
    try:
        if (not is_new or _is_of_installation()) and can_install():
            if is_new or not _is_current():
                _migrate(verbosity)
            if verbosity:
                sys.stdout.write("  The tables of Fencewatch are up to date.\n")
    finally:
        if is_new and verbosity:
            sys.stdout.write(f"{SET_UP_NEXT}\n")


def _open_user_table() -> None:
    """Let the dashboard read the project's users, if set-up has named their table before a migration created it."""
    with _reading(environment_file.read()):
        table, columns = environment.text("FENCEWATCH_PEOPLE_TABLE"), environment.words("FENCEWATCH_PEOPLE_COLUMNS")
        if not columns:  # set-up always names them, so somebody else manages this grant
            return
        role = role_names.of("accounts")
        if table.count(".") == 1 and fetch_all(_IS_CLOSED, [role, table], using=options.DATABASE):
            with suppress(ProgrammingError):  # a wrong column fails no release: the dashboard's sign-in names it
                for statement in grant_statements(table, columns).splitlines():
                    execute(statement, using=options.DATABASE)


def _migrate(verbosity: int) -> None:
    was_checked = fetch_all("SELECT FROM pg_proc WHERE proname = 'job_types_without_code'", using=options.DATABASE)
    if verbosity:
        sys.stdout.write("  Migrating the tables of Fencewatch ...\n")
    _require_success(_run(["migrate", "--verbosity", "0"], _variables()))
    if verbosity and not was_checked:  # Django ran its checks before the migration, on a schema without this one
        for warning in checks.check_orphans(databases=[options.DATABASE]):
            if not warning.is_silenced():
                sys.stderr.write(f"{warning}\n")


def _require_success(done: CompletedProcess[str]) -> None:
    if done.returncode:
        raise CommandError(f"The tables of Fencewatch are not up to date: {done.stderr.strip() or done.stdout.strip()}")


@contextmanager
def _as_command_error() -> Iterator[None]:
    try:
        yield
    except (ImproperlyConfigured, pairing.WrongDatabase, pairing.Undecided, psycopg.OperationalError) as error:
        raise CommandError(f"Fencewatch was not migrated: {error}") from None


def _variables() -> dict[str, str]:
    """Return fencewatch.env, with the databases as the environment, that file or the FENCEWATCH dict names them."""
    stored = environment_file.read()
    with _reading(stored):
        named = {name: environment.text(name) for name in (*host.URLS, host.SHARDS)}
    known = {name: value for name, value in stored.items() if name not in os.environ}
    return known | {name: value for name, value in named.items() if value}


@contextmanager
def _reading(stored: Mapping[str, str]) -> Iterator[None]:
    token = mount.current.set(mount.Mount(variables=stored))
    try:
        yield
    finally:
        mount.current.reset(token)


def _shards() -> dict[str, pairing.Database]:
    """Return the installation's databases by shard, for the owner or else another role. Empty if no URL is set."""
    with _reading(environment_file.read()):
        if not (name := next(filter(environment.text, host.URLS), None)):
            return {}
        of_main = databases.of_owner() or databases.database(name, "", application="migrate", session=None)
        found = databases.with_others({"own": of_main})
    return pairing.shards_of(ConnectionHandler({DEFAULT_DB_ALIAS: {}, **found}).settings, "own")


def _is_of_installation() -> bool:
    """Return whether the variables lead to the project's database. Raises: WrongDatabase; for the owner, Undecided."""
    try:
        return bool(shards := _shards()) and pairing.compare(options.DATABASE, shards)
    except pairing.Undecided:
        if can_install():
            raise
        return False  # only the owner would act there


def _is_current() -> bool:
    """Return whether `fencewatch migrate` has nothing to do. With shards, only that command can tell."""
    main, *others = _shards().values()
    if others:
        return False
    with suppress(psycopg.ProgrammingError), closing(pairing.connect(main)) as owner:  # the command says what is wrong
        _become_owner(owner)
        return _has_this_release(owner.cursor())
    return False


def _become_owner(connection: Any) -> None:
    role = _shards()[databases.MAIN]["OPTIONS"]["assume_role"]
    connection.execute(sql.SQL("SET LOCAL ROLE {}").format(sql.Identifier(role)))


def _has_this_release(cursor: Any) -> bool:
    """Return whether the owner's cursor finds the schema of this release, or a newer one that serves it."""
    from fencewatch.workitems.db.guards.install import fingerprint  # only `migrate` pays for this import

    found = versions.read(cursor)
    if found is None or found.schema != versions.SCHEMA:
        return found is not None and versions.why_not_run_on(cursor) is None
    files = [file for app in _DJANGO_APPS for file in Path(django.__path__[0], "contrib", app).glob("migrations/0*.py")]
    cursor.execute(
        "SELECT fingerprint = %s AND %s::text[] <@ ARRAY(SELECT app || '.' || name FROM fencewatch.django_migrations)"
        " FROM fencewatch.installed",
        [fingerprint(), [f"{file.parents[1].name}.{file.stem}" for file in files]],
    )
    return bool(cursor.fetchone() == (True,))


def can_install() -> bool:
    """Return whether the project's database is PostgreSQL, and the URL for migrating is set."""
    return connections[options.DATABASE].vendor == "postgresql" and OWNER in _variables()


def role_prefix() -> str:
    """Return what the names of the installation's roles begin with."""
    return role_names.prefix(_variables())


def install() -> None:
    """Install or upgrade Fencewatch's tables in the project's test database. Raises: CommandError."""
    exists = stand_in.has_schema()
    if exists and _is_kept_and_current():
        return
    # An administrator grants this in the real database, but the project's role owns the test database.
    names = connections[options.DATABASE].settings_dict["NAME"], _shards()[databases.MAIN]["OPTIONS"]["assume_role"]
    with unpooled_cursor(options.DATABASE) as cursor:  # it commits, also inside a TestCase
        cursor.execute(sql.SQL("GRANT CREATE ON DATABASE {} TO {}").format(*map(sql.Identifier, names)).as_string())
    _require_success(run_here("migrate", "--verbosity", "0", "--as-template"))
    run_here("tenant", "add", TEST_TENANT)  # it may be there already
    if stand_in.is_renamed() and not exists:
        with as_owner() as owner:
            owner.execute(f"COMMENT ON TABLE fencewatch.work_item IS '{MADE_FOR_TESTS}'")


def _is_kept_and_current() -> bool:
    with suppress(psycopg.Error), as_owner() as owner:
        mark = owner.execute("SELECT obj_description('fencewatch.work_item'::regclass, 'pg_class')").fetchone()
        return mark == (MADE_FOR_TESTS,) and _has_this_release(owner.cursor())
    return False


@contextmanager
def as_owner() -> Iterator[Any]:
    """Open a transaction in the project's test database, as the owner of Fencewatch's tables."""
    with psycopg.connect(_in_test_database(_variables())[OWNER]) as owner:
        _become_owner(owner)
        yield owner


def run_here(*command: str) -> CompletedProcess[str]:
    """Run a `fencewatch` command against the project's test database."""
    known = _variables()
    known |= _in_test_database(known) | _IN_TESTS
    if stand_in.in_use():
        known |= {"FENCEWATCH_PAYLOADS": "postgresql"}  # nor its bucket
    return _run(command, known)


def _run(command: Sequence[str], variables: Mapping[str, str]) -> CompletedProcess[str]:
    if command[0] != "drill":  # these settings need no secret but the owner's URL
        settings = {"DJANGO_SETTINGS_MODULE": "fencewatch.workitems.settings"}
    elif module := os.environ.get("DJANGO_SETTINGS_MODULE"):
        settings = {host.PROJECT: module}  # the settings of the tests, whatever is stored or exported
    else:
        settings = {}
    words, given = [sys.executable, "-P", "-m", "fencewatch", *command], {**os.environ, **variables, **settings}
    # Popen is imported by name, because the test that first enqueues may have patched the module subprocess.
    with Popen(words, env=given, stdout=PIPE, stderr=PIPE, text=True) as process:
        output, errors = process.communicate()
    return CompletedProcess(words, process.returncode, output, errors)


def _in_test_database(known: Mapping[str, str]) -> dict[str, str]:
    """Return the URLs among `known`, changed to lead to the project's test database with the same roles."""
    urls = {name: known[name] for name in host.URLS if name in known}
    project = connections[options.DATABASE]
    if _names_project_database() and pairing.is_same(project.settings_dict, _shards()[databases.MAIN]):
        return urls  # set-up has run in the test database, and may have bypassed a pooler
    given = project.get_connection_params()
    place = {part: given[part] for part in given if part in ("host", "port", "dbname") or part.startswith("ssl")}

    def moved(url: str) -> str:
        role = {part: value for part, value in conninfo_to_dict(url).items() if part in ("user", "password")}
        parts = {part: value for part, value in (place | role).items() if value}
        return f"postgresql://?{urlencode(parts, quote_via=quote)}"

    return {name: moved(url) for name, url in urls.items()}


def _names_project_database() -> bool:
    return any(one["NAME"] == connections[options.DATABASE].settings_dict["NAME"] for one in _shards().values())


def _is_real_database(using: str) -> bool:
    """Return whether `using` is the project's alias for jobs, and leads to PostgreSQL, but to no test database."""
    connection = connections[using]
    if using != options.DATABASE or connection.vendor != "postgresql" or stand_in.in_test_database():
        return False
    name = connection.settings_dict["NAME"]
    is_named_for_tests = name == connection.settings_dict["TEST"].get("NAME") or name.startswith("test_")
    with _as_command_error():
        return not is_named_for_tests or not can_install() or _names_project_database()
