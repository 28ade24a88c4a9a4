"""A plain work table on a server that has no roles of Fencewatch, and a terminal in an empty folder."""

import os
import secrets
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from fencewatch.demo import servers
from tests.factories.old_database import TABLE, fill
from tests.fixtures.cluster import FOLDER
from tests.fixtures.processes import ROOT, WAIT_SECONDS

CATALOGS = (
    "pg_authid pg_auth_members pg_db_role_setting pg_database pg_namespace pg_class pg_attribute pg_proc pg_language"
    " pg_constraint pg_trigger pg_policy pg_default_acl work_item"
)


@dataclass(frozen=True, kw_only=True)
class Shop:
    """The role `app` owns the database and the table. `dba` may create roles, and has made `app`."""

    server: servers.Postgres
    folder: Path
    superuser: psycopg.Connection[Any]

    def url(self, role: str = "postgres") -> str:
        if role == "postgres":
            return self.server.url(database="shop")
        return f"postgresql://{role}:secret@127.0.0.1:{self.server.port}/shop"

    def environment(self, **variables: str) -> dict[str, str]:
        """The terminal's variables, which have nothing of the tests' own installation."""
        inherited = {name: text for name, text in os.environ.items() if not name.startswith(("FENCEWATCH", "DJANGO"))}
        return inherited | variables

    def run(
        self,
        *words: str,
        status: int = 0,
        code: Path = ROOT,
        program: Sequence[str] = ("-m", "fencewatch"),
        **variables: str,
    ) -> str:
        done = subprocess.run(
            [sys.executable, *program, *words],
            cwd=self.folder,
            env=self.environment(PYTHONPATH=str(code / "deploy/package")) | variables,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
            check=False,
        )
        assert done.returncode == status, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        return done.stdout + done.stderr

    def adopt(self, *words: str, admin: str = "postgres", status: int = 0, **variables: str) -> str:
        """The output, in one line."""
        said = self.run("adopt", "--admin-url", self.url(admin), "--worker", "app", *words, status=status, **variables)
        return " ".join(said.split())

    def as_app(self, statement: str, *values: Any) -> list[Any]:
        with psycopg.connect(self.url("app"), autocommit=True) as app:
            cursor = app.execute(statement.encode(), values or None)
            return cursor.fetchall() if cursor.description else []

    def ask(self, query: str) -> list[Any]:
        return self.superuser.execute(query.encode()).fetchall()

    def dump(self, *what: str) -> list[str]:
        """The lines of pg_dump --schema-only."""
        command = [_postgres_binaries() / "pg_dump", "--schema-only", "--restrict-key=test", *what, self.url()]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()

    def everything(self) -> list[Any]:
        """The catalog, the roles, the rows and the folder."""
        read = "SELECT md5(string_agg(t::text, '' ORDER BY t::text)) FROM {} t"
        tables = [(name, self.superuser.execute(read.format(name).encode()).fetchone()) for name in CATALOGS.split()]
        return [*tables, *sorted(self.folder.iterdir())]


@contextmanager
def running_server() -> Iterator[servers.Postgres]:
    folder = FOLDER / f"adoption-{secrets.token_hex(4)}"
    # Autovacuum would change the statistics in pg_class, which `Shop.everything` compares.
    settings = {"fsync": "off", "autovacuum": "off", "shared_preload_libraries": "pg_stat_statements"}
    started = servers.start_postgres(folder=folder, settings=settings)
    try:
        yield started
    finally:
        started.stop()
        servers.erase_postgres(folder=folder)


@contextmanager
def shop_on(server: servers.Postgres, folder: Path) -> Iterator[Shop]:
    with psycopg.connect(server.url(), autocommit=True) as dba:
        dba.execute("CREATE ROLE dba LOGIN CREATEROLE PASSWORD 'secret'")
        dba.execute("SET ROLE dba; CREATE ROLE app LOGIN PASSWORD 'secret'; RESET ROLE")
        dba.execute("CREATE DATABASE shop OWNER app")
        with psycopg.connect(server.url(database="shop"), autocommit=True) as superuser:
            made = Shop(server=server, folder=folder, superuser=superuser)
            with psycopg.connect(made.url("app"), autocommit=True) as app:
                app.execute(TABLE.encode())
                fill(app, rows=40)
            yield made
        dba.execute("DROP DATABASE shop WITH (FORCE)")
        roles = dba.execute("SELECT rolname FROM pg_roles WHERE rolname !~ '^(pg_|postgres$)' ORDER BY oid DESC")
        for (role,) in roles.fetchall():
            dba.execute(f'DROP ROLE "{role}"'.encode())


def addresses(shop: Shop) -> dict[str, str]:
    roles = ("migrator", "web", "accounts", "worker", "reconciler", "keeper", "intake")
    return {
        "FENCEWATCH_SECRET_KEY": secrets.token_urlsafe(64),
        "FENCEWATCH_CONTEXT_KEY": secrets.token_hex(32),
        "FENCEWATCH_ALLOWED_HOSTS": "localhost",
        **{
            f"FENCEWATCH_{role.replace('migrator', 'owner').upper()}_DATABASE_URL": shop.url(f"fencewatch_{role}")
            for role in roles
        },
    }
