"""Which databases this version takes for its own, and that it refuses all others before any change."""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
from django.core.management import CommandError, call_command

from fencewatch.workitems.db.guards import formats
from fencewatch.workitems.features.upgrades import conversion, names
from fencewatch.workitems.features.upgrades.variables import of_environment
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.several import Three
from tests.upgrades.releases import FORMATS, code_of

NO_COMMENT = "COMMENT ON SCHEMA fencewatch IS NULL;"
MIGRATION = "INSERT INTO {}.django_migrations (app, name, applied) VALUES ('workitems', '{}', now());"
NEWER = "COMMENT ON SCHEMA fencewatch IS 'Fencewatch schema 900, serves code from {}';"
ONLY_FIRST = "DELETE FROM django_migrations WHERE app = 'workitems' AND name <> '0001_tables';" + NO_COMMENT
AWAY = "ALTER SCHEMA fencewatch RENAME TO away;"
OF_HOST = "CREATE TABLE public.django_migrations (app text, name text, applied timestamptz);"
# What tells format 1. The long tests have whole databases of it.
FORMAT_1 = (
    f"{AWAY} CREATE SCHEMA fencewatch; CREATE TABLE fencewatch.tenant_key ();"
    f" CREATE TABLE fencewatch.installed AS SELECT '{formats.FORMAT_1_FINGERPRINT}' AS fingerprint;"
    f" {OF_HOST} ALTER TABLE public.django_migrations OWNER TO fencewatch_owner;"
    + "".join(MIGRATION.format("public", name) for name in formats.FORMAT_1_MIGRATIONS)
)
KNOWN = {
    "today's": "SELECT",
    "an empty one": AWAY,
    "a dump without comments": NO_COMMENT,
    "with columns of a user": ONLY_FIRST + "ALTER TABLE work_item ADD remark text",
    "a newer one that serves this code": NEWER.format(1) + MIGRATION.format("fencewatch", "0900_later"),
    "a host with an app called workitems": AWAY + OF_HOST + MIGRATION.format("public", "0001_work"),
    "a set-up that broke off early": f"{AWAY} CREATE SCHEMA fencewatch; {OF_HOST.replace('public', 'fencewatch')}",
    "tables that Django has not recorded yet": NO_COMMENT + "DELETE FROM django_migrations WHERE app = 'workitems'",
    "an adoption that broke off": ONLY_FIRST
    + "ALTER TABLE work_item RENAME TO former; CREATE TABLE fencewatch.work_item (tenant_id text)",
}
UNKNOWN = {
    "does not know the migrations 0002_between": MIGRATION.format("fencewatch", "0002_between"),
    "format 2 also has the columns batch_item.is_erased": ONLY_FIRST + "ALTER TABLE batch_item RENAME is_erased TO x",
    "format 2 also has the columns work_item.closed": ONLY_FIRST + "ALTER TABLE work_item RENAME closed TO x",
    "too old for the database's schema 900": NEWER.format(900),
    "format 1 does not have the migrations 0014_sign_in": FORMAT_1 + MIGRATION.format("public", "0014_sign_in"),
    "format 1 also has the migrations 0012_notices": FORMAT_1
    + "DELETE FROM public.django_migrations WHERE name ~ '12'",
    "migrations of format 1, but other functions": FORMAT_1 + "UPDATE fencewatch.installed SET fingerprint = 'other'",
    "does not belong to fencewatch_owner": FORMAT_1 + "ALTER TABLE public.django_migrations OWNER TO CURRENT_USER",
}


@pytest.fixture
def cursor(superuser: psycopg.Connection[Any]) -> Iterator[Any]:
    with superuser.transaction(force_rollback=True):
        yield superuser.cursor()


@pytest.mark.parametrize("case", KNOWN)
def test_a_later_format_is_known(cursor: Any, case: str) -> None:
    cursor.execute(KNOWN[case])
    assert formats.why_not_migrate(cursor) is None


def test_format_1_is_known_but_not_migrated(cursor: Any) -> None:
    cursor.execute(FORMAT_1)
    assert formats.is_format_1(cursor)
    assert re.search("format 1.*`fencewatch setup`", str(formats.why_not_migrate(cursor)))


@pytest.mark.parametrize("cause", UNKNOWN)
def test_any_other_is_unknown(cursor: Any, cause: str) -> None:
    cursor.execute(UNKNOWN[cause])
    with pytest.raises(formats.UnknownFormat, match=cause):
        formats.is_format_1(cursor)


def test_a_role_without_rights_judges_by_the_catalog(cursor: Any) -> None:
    cursor.execute(FORMAT_1 + "SET LOCAL ROLE fencewatch_producer")
    assert formats.is_format_1(cursor)


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current folder of a command that runs in this process, and may set variables."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "environ", os.environ.copy())
    return tmp_path


@pytest.mark.parametrize("options", [["--new-passwords"], ["--print"]], ids=lambda options: options[0])
def test_set_up_and_migrate_refuse_before_any_change(
    cluster: Cluster, database: Database, folder: Path, options: list[str]
) -> None:
    state = "SELECT rolpassword, (SELECT at FROM installed) FROM pg_authid ORDER BY oid"
    database.superuser.execute(MIGRATION.format("fencewatch", "0002_between").encode())
    before = database.superuser.execute(state).fetchall()
    admin_url = psycopg.conninfo.make_conninfo(cluster.superuser_url, dbname=database.name)
    for command in (["setup", "--admin-url", admin_url, *options], ["migrate"]):
        with pytest.raises(CommandError, match=r"unknown format.*0002_between"):
            call_command(*command)
    assert database.superuser.execute(state).fetchall() == before
    assert list(folder.iterdir()) == []


def test_set_up_looks_at_all_databases_before_it_changes_the_first(
    cluster: Cluster, database: Database, folder: Path
) -> None:
    with cluster.database() as east:
        east.superuser.execute(MIGRATION.format("fencewatch", "0002_between").encode())
        written = (
            f"FENCEWATCH_OWNER_DATABASE_URL={database.url('FENCEWATCH_OWNER_DATABASE_URL')}\n"
            f"FENCEWATCH_OTHER_DATABASES=east={east.url('FENCEWATCH_OWNER_DATABASE_URL').rpartition('@')[2]}\n"
        )
        (folder / "fencewatch.env").touch(mode=0o600)
        (folder / "fencewatch.env").write_text(written)
        with pytest.raises(CommandError, match=r"the database east: .*unknown format"):
            call_command("setup")
    assert (folder / "fencewatch.env").read_text() == written


def test_the_database_url_of_a_host_project_is_never_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "environ", {"DATABASE_URL": "web", "OWNER_DATABASE_URL": "owner", "FENCEWATCH_TOKEN": "t"})
    assert of_environment(in_project=True) == {"FENCEWATCH_OWNER_DATABASE_URL": "owner"}
    assert of_environment(in_project=False)["FENCEWATCH_WEB_DATABASE_URL"] == "web"


def in_manifest(of_format: int, kind: str) -> set[str]:
    manifest = (code_of(FORMATS[of_format]) / "workitems/guards/manifest.txt").read_text()
    return set(re.findall(rf"^{kind} (?:fencewatch\.)?([\w.]+)", manifest, re.MULTILINE))


@pytest.mark.programs
def test_what_the_code_knows_of_both_formats_is_what_they_released() -> None:
    of_django = {name for name in in_manifest(2, "column") if name.startswith(("auth_", "django_"))}
    assert formats.format_2_columns() == in_manifest(2, "column") - of_django
    assert [set(listed) for listed in (names.TABLES, names.TRIGGERS, names.POLICIES, names.FUNCTIONS)] == [
        in_manifest(1, kind) for kind in ("table", "trigger", "policy", "function")
    ]
    code = code_of(FORMATS[1]) / "workitems"
    assert {path.stem for path in code.glob("migrations/0*.py")} == formats.FORMAT_1_MIGRATIONS
    texts = "".join(path.read_text() for path in (*code.glob("guards/*.sql"), *code.glob("migrations/*.py")))
    given = "".join(re.findall(r"INSERT INTO verb_right [^;]*", texts))
    assert set(re.findall(r"\('(\w+)', '(\w+)'\)", given)) == {
        (role, verb) for role, verbs in conversion.DEFAULT_PERMISSIONS.items() for verb in verbs.split()
    }


def test_migrate_changes_no_database_if_another_one_has_an_unknown_format(three: Three) -> None:
    main, _, west = three.superusers.values()
    main.execute("UPDATE installed SET fingerprint = 'older'")
    west.execute(MIGRATION.format("fencewatch", "0002_between"))
    with pytest.raises(CommandError, match="does not know the migrations 0002_between"):
        call_command("migrate", verbosity=0)
    assert main.execute("SELECT fingerprint FROM installed").fetchone() == ("older",)
