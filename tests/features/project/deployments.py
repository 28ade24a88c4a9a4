"""Projects that run as containers do: with variables alone, on a hosted server without a superuser."""

import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import psycopg
from psycopg.conninfo import make_conninfo

from fencewatch.workitems.features.project.environment_lines import variables_of
from tests.features.project.hosting import Service, moved, project_on
from tests.features.project.shop import Shop
from tests.fixtures.processes import WAIT_SECONDS

ADA = "INSERT INTO accounts_user (id, email, password, is_active) VALUES (gen_random_uuid(), 'ada@shop.example', 'x', true)"
PEOPLE = ("--people", "project", "--person", "ada@shop.example")


def project(server: Service, folder: Path, database: str, *, migrates: bool = True) -> Shop:
    """A project with the user ada, in a database whose owner has the database's name."""
    if database != "shop":
        server.ask(f"CREATE ROLE {database} LOGIN PASSWORD 'secret'", role="dba", database="postgres")
        server.ask(f"CREATE DATABASE {database} OWNER {database}", database="postgres")
    made = project_on(server, folder / database, database=database, role=database)
    if migrates:
        made.run("python", "manage.py", "migrate")
        server.ask(ADA, role=database, database=database)
    return made


def run_apart(shop: Shop, *command: str, answer: str = "", status: int = 0) -> tuple[str, str]:
    """Run a command with `answer` as its input. Returns its output and its errors."""
    options = {"cwd": shop.folder, "env": shop.environment, "input": answer, "timeout": WAIT_SECONDS}
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout, done.stderr


def deployed(shop: Shop, *flags: str) -> Shop:
    """Run `fencewatch setup --print-env`, and return the project with these variables."""
    printed, _ = run_apart(shop, "fencewatch", "setup", "--print-env", *flags)
    return replace(shop, environment=shop.environment | dict(line.split("=", 1) for line in printed.splitlines()))


def secrets_of(shop: Shop) -> dict[str, str]:
    file = shop.folder / "fencewatch.env"
    variables = (variables_of(file.read_text()) if file.exists() else {}) | shop.environment
    return {
        name: value
        for name, value in variables.items()
        if name.startswith("FENCEWATCH_") and name.endswith(("_DATABASE_URL", "_KEY", "_TOKEN"))
    }


def reach(shop: Shop, database: str) -> set[str]:
    """Return the tables, functions and schemas in `database` on which a project's roles have privileges."""
    assert isinstance(shop.server, Service)
    urls = [url for name, url in secrets_of(shop).items() if name.endswith("_URL")]
    urls.append(shop.server.address(shop.environment["SHOP_USER"]))
    assert len(urls) == 8
    found = set()
    for url in urls:
        with psycopg.connect(make_conninfo(url, dbname=database), autocommit=True) as connection:
            found |= {what for (what,) in connection.execute(_REACH)}
    return found


def share_roles(production: Shop, staging: Shop) -> Shop:
    """Set staging up as earlier releases did: with production's roles, passwords and keys."""
    assert isinstance(staging.server, Service)
    shutil.copy(production.folder / "fencewatch.env", staging.folder)
    staging = moved(staging, staging.server, database="staging")
    script = run_apart(staging, "fencewatch", "roles")[0]
    staging.server.ask("GRANT staging TO dba", role="dba")
    staging.server.ask(script, role="dba", database="staging")
    staging.server.ask("REVOKE staging FROM dba", role="dba")
    said = staging.run("fencewatch", "setup", "--admin-url", staging.server.address("dba"), *PEOPLE)
    assert "shares its roles and passwords with the database shop" in said
    return staging


_REACH = """
WITH me AS (SELECT oid FROM pg_roles WHERE pg_has_role(oid, 'MEMBER'))
SELECT c.relname::text FROM me, pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE n.nspname IN ('public', 'fencewatch') AND c.relkind IN ('r', 'p', 'v')
   AND (has_any_column_privilege(me.oid, c.oid, 'SELECT, INSERT, UPDATE') OR has_table_privilege(me.oid, c.oid, 'DELETE'))
UNION
SELECT p.proname FROM me, pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
 WHERE n.nspname = 'fencewatch' AND has_function_privilege(me.oid, p.oid, 'EXECUTE')
UNION
SELECT 'schema ' || nspname FROM me, pg_namespace
 WHERE nspname IN ('public', 'fencewatch') AND has_schema_privilege(me.oid, pg_namespace.oid, 'CREATE')
"""
