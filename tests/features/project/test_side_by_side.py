"""Staging beside production: two installations on one server share no role, password or key."""

import re
import shutil
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import psycopg
import pytest

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import sql
from fencewatch.workitems.features.project.database_setup import CannotSetUp
from fencewatch.workitems.features.project.environment_lines import variables_of
from fencewatch.workitems.features.project.installations import Choice, Server, choose, renewed
from tests.factories import plain_table
from tests.features.project.deployments import ADA, PEOPLE, deployed, project, reach, run_apart, secrets_of, share_roles
from tests.features.project.hosting import Service, dump_as_told, enqueue, moved
from tests.features.project.shop import Shop, commands_of
from tests.fixtures.processes import ROOT, wait_until

type Start = Callable[..., subprocess.Popen[bytes]]
OF_FIRST = """
SELECT t::text FROM pg_authid t WHERE rolname ~ '^fencewatch_'
UNION ALL SELECT t::text FROM pg_db_role_setting t WHERE pg_get_userbyid(setrole) ~ '^fencewatch_'
UNION ALL SELECT t::text FROM pg_auth_members t WHERE (pg_get_userbyid(roleid) || ' ' || pg_get_userbyid(member)) ~ '\\mfencewatch_'
UNION ALL SELECT datacl::text FROM pg_database WHERE datname = 'shop'
ORDER BY 1
"""


def doctor(shop: Shop) -> str:
    """Its exit status depends on how long ago a worker has stopped."""
    return shop.run("sh", "-c", "fencewatch doctor || true")


def runs_a_job(shop: Shop, start: Start, key: str) -> None:
    server, database = shop.server, shop.environment["SHOP_DATABASE"]
    assert isinstance(server, Service)
    worker = start(shop, "fencewatch worker")
    enqueue(shop, key)
    ended = (
        f"SELECT state FROM fencewatch.work_item WHERE operation_id ~ '{key}' AND state NOT IN ('queued', 'claimed')"
    )
    wait_until(lambda: server.ask(ended, database=database) or worker.poll(), what="the job")
    assert server.ask(ended, database=database) == [("succeeded",)]
    worker.terminate()
    worker.wait()


@pytest.mark.programs
def test_no_credential_of_one_installation_reaches_the_other(hosted: Service, tmp_path: Path, start: Start) -> None:
    production, staging = project(hosted, tmp_path, "shop"), project(hosted, tmp_path, "staging")
    production = deployed(production, "--admin-url", hosted.address("dba"), *PEOPLE)
    before = hosted.ask(OF_FIRST)
    # A platform has copied production's variables.
    staging = replace(staging, environment=staging.environment | secrets_of(production))
    staging = deployed(staging, "--admin-url", hosted.address("dba"), "--new-passwords", "--tables", "yes", *PEOPLE)

    assert hosted.ask(OF_FIRST) == before
    assert len(secrets_of(staging)) >= 10
    assert not {*secrets_of(staging).values()} & {*secrets_of(production).values()}
    assert {"accounts_user", "work_item", "submit"} <= reach(staging, "staging") & reach(production, "shop")
    assert reach(staging, "shop") == reach(production, "staging") == set()
    assert "permission denied" in moved(staging, hosted).run(
        "psql", hosted.address("staging"), "-c", "SELECT fencewatch.tenant_of(NULL)", status=1
    )
    assert not [*tmp_path.glob("*/fencewatch.env*")]

    for database in ("shop", "staging"):
        hosted.ask(f"REVOKE CONNECT ON DATABASE {database} FROM PUBLIC")
    runs_a_job(staging, start, "one")
    for shop in (production, staging):
        assert "no differences" in shop.run("fencewatch", "drift")


@pytest.mark.programs
@pytest.mark.long
@pytest.mark.parametrize("administrator", ["dba", "postgres"])
def test_installations_that_share_their_roles_work_and_can_separate(
    hosted: Service, tmp_path: Path, start: Start, administrator: str
) -> None:
    production, staging = project(hosted, tmp_path, "shop"), project(hosted, tmp_path, "staging")
    production.run("fencewatch", "setup", "--admin-url", hosted.address("dba"), *PEOPLE)
    staging = share_roles(production, staging)
    if administrator == "postgres":
        hosted.ask(run_apart(staging, "fencewatch", "roles")[0], database="staging")
    staging.run("fencewatch", "setup", "--tables", "yes")
    staging.run("fencewatch", "backup", "allow", "dumper", "--admin-url", hosted.address(administrator))
    runs_a_job(staging, start, "before")
    enqueue(staging, "waiting")
    assert "accounts_user" in reach(staging, "shop")
    assert "note   other installations: this installation shares its roles" in doctor(staging)
    rows, file = hosted.ask("TABLE fencewatch.work_item", database="staging"), secrets_of(production)

    separate = ("fencewatch", "setup", "--new-passwords", "--admin-url")
    assert "names the database shop" in staging.run(*separate, hosted.address(administrator), status=1)
    separate += (hosted.address(administrator, "staging"),)
    with psycopg.connect(secrets_of(staging)["FENCEWATCH_WORKER_DATABASE_URL"]):
        assert "connected as fencewatch_worker" in staging.run(*separate, status=1)
    # On a server that has been used, the catalog may list the schema after its tables.
    hosted.ask(
        "ALTER SCHEMA fencewatch OWNER TO postgres; ALTER SCHEMA fencewatch OWNER TO fencewatch_owner",
        database="staging",
    )
    hosted.ask("UPDATE pg_shdepend SET deptype = deptype WHERE classid = 'pg_namespace'::regclass")
    if administrator == "dba":  # as in a container
        former = replace(
            staging, environment=staging.environment | variables_of((staging.folder / "fencewatch.env").read_text())
        )
        (staging.folder / "fencewatch.env").unlink()
        printed, said = run_apart(former, *separate)
        said += printed
        staging = replace(
            former, environment=former.environment | dict(re.findall(r"^(FENCEWATCH_\w+)=(.*)", printed, re.MULTILINE))
        )
        assert not (staging.folder / "fencewatch.env").exists()
        assert "which shop uses" in former.run(*separate, status=1), "a repeat must not move the tables back"
    else:
        said = staging.run(*separate)
    assert "Moving the tables from the roles fencewatch_* to fencewatch2_*" in said
    assert hosted.ask("TABLE fencewatch.work_item", database="staging") == rows
    assert not {*secrets_of(staging).values()} & {*file.values()}
    assert reach(staging, "shop") == reach(production, "staging") == set()
    assert hosted.ask("SELECT pg_has_role('dumper', 'fencewatch2_backup', 'USAGE')") == [(True,)]
    for shop in (production, staging):
        runs_a_job(shop, start, "after")
        assert "no differences" in shop.run("fencewatch", "drift")
    assert hosted.ask("SELECT count(*) FROM counted", database="staging") == [(3,)]
    assert "shares its roles" not in doctor(staging)


@pytest.mark.programs
@pytest.mark.long
def test_a_copied_file_gets_new_secrets_and_the_former_ones_are_kept(hosted: Service, tmp_path: Path) -> None:
    production, staging = project(hosted, tmp_path, "shop"), project(hosted, tmp_path, "staging")
    production.run("fencewatch", "setup", "--admin-url", hosted.address("dba"))
    shutil.copy(production.folder / "fencewatch.env", staging.folder)
    (staging.folder / ".gitignore").write_text("fencewatch.env\n")
    staging.run("fencewatch", "setup", "--admin-url", hosted.address("dba"))
    assert not {*secrets_of(staging).values()} & {*secrets_of(production).values()}
    assert reach(staging, "shop") == set()
    assert (staging.folder / "fencewatch.env.former").read_bytes() == (
        production.folder / "fencewatch.env"
    ).read_bytes()
    assert "fencewatch.env.former" in (staging.folder / ".gitignore").read_text()

    # Staging's file must never take production's tables, whatever the flags say.
    before = hosted.ask(OF_FIRST), hosted.contents()
    pointed = replace(staging, environment=production.environment)
    said = pointed.run("fencewatch", "setup", "--admin-url", hosted.address("dba"), "--new-passwords", status=1)
    assert "belong to the roles fencewatch_*" in said
    assert (hosted.ask(OF_FIRST), hosted.contents()) == before


@pytest.mark.programs
@pytest.mark.long
@pytest.mark.parametrize("has_file", [True, False], ids=["with a file", "with variables"])
def test_staging_is_refreshed_as_the_page_says_and_no_role_passes_to_another_user(
    hosted: Service, tmp_path: Path, start: Start, has_file: bool
) -> None:
    production, staging = project(hosted, tmp_path, "shop"), project(hosted, tmp_path, "staging")
    ((key,),) = hosted.ask("SELECT id FROM accounts_user", database="staging")
    hosted.ask(ADA.replace("gen_random_uuid()", f"'{key}'").replace("ada@", "customer@"), role="shop")
    production.run("fencewatch", "setup", "--admin-url", hosted.address("dba"))
    flags = ("--admin-url", hosted.address("dba", "staging"), *PEOPLE)
    if has_file:
        staging.run("fencewatch", "setup", *flags)
    else:
        staging = deployed(staging, *flags)
    runs_a_job(staging, start, "before")
    secrets = secrets_of(staging)

    hosted.ask("DROP DATABASE staging WITH (FORCE)")
    hosted.ask("CREATE DATABASE staging OWNER staging")
    words = {
        "PRODUCTION_URL": hosted.address("shop"),
        "STAGING_URL": hosted.address("staging", "staging"),
        "STAGING_ADMIN_URL": hosted.address("dba", "staging"),
        "NAME": "ada@shop.example",
    }
    for command in commands_of(ROOT / "docs/operate/staging.md")[0]:
        staging.run(*re.sub(r"\w+_URL|NAME", lambda found: words[found[0]], command).split())
    members = (
        "SELECT u.email, count(*) FROM accounts_user u JOIN fencewatch.auth_user a ON a.host_id = u.id::text"
        " JOIN fencewatch.membership m ON m.user_id = a.id GROUP BY 1"
    )
    assert hosted.ask(members, database="staging") == [("ada@shop.example", 4)]
    assert secrets_of(staging) == secrets
    assert reach(production, "staging") == reach(staging, "shop") == set()
    runs_a_job(staging, start, "after")


@pytest.mark.programs
@pytest.mark.long
def test_staging_takes_over_a_dump_of_production(hosted: Service, tmp_path: Path, start: Start) -> None:
    admin = ("--admin-url", hosted.address("dba"))
    production, staging = project(hosted, tmp_path, "shop"), project(hosted, tmp_path, "staging")
    for shop in (production, staging):
        shop.run("fencewatch", "setup", *admin)
    dump_as_told(production, production.run("fencewatch", "backup", "allow", "dumper", *admin))
    hosted.ask("DROP DATABASE staging")
    hosted.ask("CREATE DATABASE staging OWNER staging")
    dump = production.folder / "shop.dump"
    said = staging.run(
        "fencewatch", "backup", "restore", dump, "--admin-url", hosted.address("dba", "staging"), status=1
    )
    assert "nothing was restored" in said
    assert "shares its roles" not in doctor(production)
    admin = ("--admin-url", hosted.address("postgres", "staging"))  # the project's tables have production's owner
    said = staging.run("fencewatch", "backup", "restore", dump, *admin)
    assert "--new-passwords" in said
    hosted.ask("GRANT ALL ON ALL TABLES IN SCHEMA public TO staging", database="staging")
    assert "take over" in staging.run("fencewatch", "setup", *admin, status=1)
    staging.run("fencewatch", "setup", *admin, "--new-passwords")
    assert "no differences" in staging.run("fencewatch", "drift")
    assert "work_item" in reach(staging, "staging") - reach(production, "staging")
    assert reach(staging, "shop") == set()
    runs_a_job(production, start, "one")


@pytest.mark.programs
@pytest.mark.long
def test_a_printed_script_does_not_take_roles_that_another_database_got_meanwhile(
    hosted: Service, tmp_path: Path
) -> None:
    production, staging = project(hosted, tmp_path, "shop"), project(hosted, tmp_path, "staging")
    stale = run_apart(staging, "fencewatch", "setup", "--print")[0]
    production.run("fencewatch", "setup", "--admin-url", hosted.address("dba"))
    before = hosted.ask(OF_FIRST)
    assert (
        "another database has the roles"
        in run_apart(staging, "psql", hosted.address("postgres", "staging"), answer=stale)[1]
    )
    assert hosted.ask(OF_FIRST) == before
    hosted.ask(run_apart(staging, "fencewatch", "setup", "--print")[0], database="staging")
    assert "Ready." in staging.run("fencewatch", "setup")
    assert reach(staging, "shop") == set()


@pytest.mark.programs
@pytest.mark.long
def test_the_later_of_two_set_ups_at_once_is_told_to_repeat(hosted: Service, tmp_path: Path) -> None:
    shop, command = project(hosted, tmp_path, "shop"), ("fencewatch", "setup", "--admin-url", hosted.address("dba"))
    with ThreadPoolExecutor() as threads, psycopg.connect(hosted.address("dba")) as earlier:
        earlier.execute("CREATE ROLE fencewatch_owner")
        later = threads.submit(shop.run, *command, status=1)
        wait_until(lambda: hosted.ask("SELECT 1 FROM pg_locks WHERE NOT granted"), what="it waits for the name")
    assert "another set-up made roles just now" in later.result()
    assert not (shop.folder / "fencewatch.env").exists()


@pytest.mark.programs
@pytest.mark.long
def test_a_second_installation_never_names_the_roles_of_the_first(
    hosted: Service, tmp_path: Path, start: Start
) -> None:
    """Here the first one's roles do not exist, so a statement that names one fails."""
    hosted.ask("CREATE ROLE fencewatch_migrator")
    admin = ("--admin-url", hosted.address("dba"))
    shop = project(hosted, tmp_path, "shop")
    said = shop.run("fencewatch", "setup", *admin, "--tables", "yes", *PEOPLE)
    runs_a_job(shop, start, "one")
    allowed = shop.run("fencewatch", "backup", "allow", "dumper", *admin)
    dump_as_told(shop, allowed)
    said += allowed + shop.run("fencewatch", "drill", "billing.count", "--place", "staging", "--yes")
    said += shop.run("fencewatch", "drift", "--install") + doctor(shop)
    assert [line for line in said.splitlines() if line.startswith("WRONG") and "workers:" not in line] == []
    assert "fencewatch2_" in said
    assert "fencewatch_" not in said


@pytest.mark.programs
@pytest.mark.long
def test_a_second_installation_adopts_a_table_and_gives_it_back(hosted: Service, tmp_path: Path) -> None:
    hosted.ask("CREATE ROLE fencewatch_migrator")
    shop = project(hosted, tmp_path, "shop", migrates=False)
    hosted.ask(f"{plain_table.TABLE}; {plain_table.KEY}", role="shop")
    admin = ("--admin-url", hosted.address("dba"))
    said = shop.run("fencewatch", "adopt", *admin, "--worker", "shop")
    assert "no differences" in shop.run("fencewatch", "drift")
    assert "was adopted" in shop.run("fencewatch", "setup", "--undo", *admin, status=1)
    said += shop.run("fencewatch", "adopt", "--undo", *admin)
    assert "fencewatch2_" in said
    assert hosted.ask("SELECT tableowner FROM pg_tables WHERE tablename = 'work_item'") == [("shop",)]


def urls(prefix: str, database: str) -> dict[str, str]:
    return {name: f"postgresql://{prefix}_{role}:old@db/{database}" for role, name in role_names.VARIABLES.items()}


FIRST, SECOND = "fencewatch", "fencewatch2"
SHARD = {"FENCEWATCH_OTHER_DATABASES": "east=db/east"}


@pytest.mark.parametrize(
    ("server", "known", "may_replace", "expected"),
    [
        ({}, {}, False, Choice(prefix=FIRST)),
        ({"elsewhere": {FIRST: ["live"]}}, {}, True, Choice(prefix=SECOND)),
        ({"elsewhere": {FIRST: ["live"], SECOND: ["demo"]}}, {}, False, Choice(prefix="fencewatch3")),
        ({"elsewhere": {FIRST: []}}, {}, False, Choice(prefix=SECOND)),
        ({"elsewhere": {FIRST: []}}, {}, True, Choice(prefix=FIRST)),
        ({"elsewhere": {FIRST: ["live"], SECOND: []}, "prepared": [SECOND]}, {}, False, Choice(prefix=SECOND)),
        ({"elsewhere": {FIRST: ["live"]}}, urls(FIRST, "shop"), False, Choice(prefix=SECOND, renews=True)),
        ({"elsewhere": {FIRST: ["test_shop"]}}, urls(FIRST, "test_shop"), False, Choice(prefix=SECOND, renews=True)),
        ({"elsewhere": {FIRST: ["test_shop_1"]}}, urls(FIRST, "shop"), False, Choice(prefix=FIRST)),
        ({"elsewhere": {FIRST: []}, "here": FIRST}, urls(FIRST, "renamed"), True, Choice(prefix=FIRST)),
        ({"elsewhere": {FIRST: ["east"]}, "here": FIRST}, urls(FIRST, "shop") | SHARD, True, Choice(prefix=FIRST)),
        ({"elsewhere": {FIRST: ["live"]}, "here": FIRST}, urls(FIRST, "shop"), False, Choice(shared_with=["live"])),
        ({"elsewhere": {FIRST: ["live"]}, "here": FIRST}, {}, True, Choice(prefix=SECOND, former=FIRST, renews=True)),
    ],
)
def test_the_choice_of_roles(
    server: dict[str, Any], known: dict[str, str], may_replace: bool, expected: Choice
) -> None:
    assert choose(Server(database="shop", **server), known, may_replace=may_replace) == expected


def test_an_installation_with_shards_is_not_separated() -> None:
    server = Server(database="shop", here=FIRST, elsewhere={FIRST: ["east", "live"]})
    with pytest.raises(CannotSetUp, match="shares its roles with live, and has shards"):
        choose(server, urls(FIRST, "shop") | SHARD, may_replace=True)


def test_tables_never_move_to_roles_that_another_database_uses() -> None:
    server = Server(database="shop", here=SECOND, elsewhere={FIRST: ["live"], SECOND: []})
    with pytest.raises(CannotSetUp, match="which live uses"):
        choose(server, urls(FIRST, "shop"), may_replace=True)


def test_new_credentials_keep_the_rest_of_a_url() -> None:
    web = role_names.VARIABLES["web"]
    given = urls(FIRST, "shop") | {web: "postgres://pool:6432/shop?user=fencewatch_web&sslmode=require&password=old"}
    found = psycopg.conninfo.conninfo_to_dict(renewed(given, SECOND)[web])
    assert len(found.pop("password")) == 32
    assert found == {"host": "pool", "port": "6432", "dbname": "shop", "user": "fencewatch2_web", "sslmode": "require"}


def test_only_the_names_of_roles_change() -> None:
    with role_names.overridden(SECOND):
        script = role_names.apply(sql("db/guards/roles.sql"))
        assert (
            role_names.apply("fencewatch.t fencewatch_original fencewatch_worker_eu")
            == "fencewatch.t fencewatch_original fencewatch_worker_eu"
        )
    assert "fencewatch_" not in script
    assert all(f"('fencewatch2_{role}', " in script for role in role_names.ROLES)
