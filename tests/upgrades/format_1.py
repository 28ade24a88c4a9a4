"""An installation of format 1 on a server of its own, since the roles belong to the whole server."""

import json
import os
import secrets
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg

from fencewatch.compat.variables import RENAMED
from fencewatch.demo import servers
from tests.fixtures.cluster import FOLDER, ROLES
from tests.fixtures.processes import WAIT_SECONDS
from tests.upgrades.releases import FORMATS, code_of

HERE = Path(__file__).parent
_TABLES = (
    "SELECT relname, oid::regclass::text FROM pg_class WHERE relkind IN ('r', 'p') AND NOT relispartition"
    " AND relnamespace::regnamespace::text IN ('public', 'fencewatch')"
)
_OF_SERVER = (
    "SELECT to_jsonb(r)::text FROM pg_authid r UNION ALL SELECT to_jsonb(s)::text FROM pg_db_role_setting s"
    " UNION ALL SELECT to_jsonb(m)::text FROM pg_auth_members m"
    " UNION ALL SELECT concat(oid::regclass, relacl, relnatts) FROM pg_class WHERE oid >= 16384"
    " UNION ALL SELECT concat(oid, proname, proacl) FROM pg_proc WHERE oid >= 16384 OR proacl IS NOT NULL"
    " UNION ALL SELECT concat(nspname, nspacl) FROM pg_namespace ORDER BY 1"
)


@dataclass(frozen=True, kw_only=True)
class Installation:
    """One database. `variables` are those of format 1. Today's commands run in `folder`."""

    server: servers.Postgres
    name: str
    folder: Path
    variables: dict[str, str]

    @property
    def admin_url(self) -> str:
        return self.server.url(database=self.name)

    @property
    def secrets(self) -> dict[str, Any]:
        """The session, the tokens and the producer that format_1_fill.py made."""
        return json.loads((self.folder / "secrets.json").read_text())

    def password_of(self, variable: str) -> str:
        return str(urlsplit(self.variables[variable]).password)

    def connect(self, **more: str) -> psycopg.Connection[Any]:
        return psycopg.connect(self.admin_url, autocommit=True, **more)

    def ask(self, statement: str, *values: Any) -> list[Any]:
        """Run a statement as a superuser, who finds the tables of both formats by their plain names."""
        with self.connect(options="-c search_path=fencewatch,public") as connection:
            cursor = connection.execute(statement.encode(), values or None)
            return cursor.fetchall() if cursor.description else []

    def rows(self) -> dict[str, list[dict[str, Any]]]:
        """All rows, by the name of their table."""
        with self.connect() as connection:
            return {
                name: [row for (row,) in connection.execute(f"SELECT to_jsonb(t) FROM {table} t ORDER BY 1".encode())]
                for name, table in connection.execute(_TABLES).fetchall()
            }

    def everything(self) -> Any:
        """Rows, catalog, roles with their passwords and settings, and fencewatch.env."""
        return self.rows(), self.ask(_OF_SERVER), [path.read_text() for path in self.folder.glob("fencewatch.env*")]

    def old(self, *command: str, **more: str) -> str:
        """Run Python in the checkout of format 1."""
        variables = {"DJANGO_SETTINGS_MODULE": "dashboard.settings", "JOBS_PACKAGE": "workitems.jobs"}
        code = code_of(FORMATS[1])
        variables |= {"PYTHONPATH": f"{code}:{HERE}", "FILLED": str(self.folder)}
        variables |= {"FENCEWATCH_SUPERUSER_URL": self.admin_url, **self.variables, **more}
        return _run([sys.executable, *command], folder=code, variables=variables, status=0)

    def new(self, *command: str, status: int = 0, **variables: str) -> str:
        """Run one of today's commands. It has only fencewatch.env and these variables."""
        return self.python("-m", "fencewatch", *command, status=status, **variables)

    def python(self, *command: str, status: int = 0, **variables: str) -> str:
        return _run([sys.executable, *command], folder=self.folder, variables=variables, status=status)

    @contextmanager
    def started(self, *command: str, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
        """One of today's commands, which runs meanwhile."""
        process = servers.spawn(
            [sys.executable, "-m", "fencewatch", *command],
            log=self.folder / f"{command[0]}.log",
            environment=environment(variables),
            folder=self.folder,
        )
        try:
            yield process
        finally:
            servers.end(process)

    def set_up(self, *options: str, status: int = 0, **more: str) -> str:
        """Run `fencewatch setup` as the superuser, with the variables of format 1."""
        return self.new("setup", "--admin-url", self.admin_url, *options, status=status, **self.variables | more)

    def require_old_release_works(self) -> None:
        """Its commands work under each role, and an item runs."""
        operation = secrets.token_hex(4)
        self.old(str(HERE / "format_1_check.py"), operation)
        assert self.ask("SELECT count(*) FROM effect WHERE operation_id = %s", operation) == [(1,)]

    def require_upgraded(self) -> None:
        """The database is like a new one, and has the items."""
        assert "no differences" in self.new("drift")
        assert self.ask("SELECT count(DISTINCT state) FROM fencewatch.work_item") == [(6,)]

    def beside(self, name: str) -> Installation:
        """A copy of this database on the same server."""
        with psycopg.connect(self.server.url(), autocommit=True) as connection:
            connection.execute(f"CREATE DATABASE {name} TEMPLATE {self.name}".encode())
            connection.execute(f"REVOKE TEMPORARY ON DATABASE {name} FROM PUBLIC".encode())
            connection.execute(f"GRANT CREATE ON DATABASE {name} TO fencewatch_owner".encode())
        folder = self.folder / name
        folder.mkdir()
        (folder / "secrets.json").write_text(json.dumps(self.secrets))
        variables = {
            variable: value.removesuffix(self.name) + name if variable.endswith("DATABASE_URL") else value
            for variable, value in self.variables.items()
        }
        return Installation(server=self.server, name=name, folder=folder, variables=variables)


def new_variables(admin_url: str) -> dict[str, str]:
    """The variables without which format 1 does not run, for the database of this address."""
    place = admin_url.rpartition("@")[2]
    return {
        **{
            old: f"postgresql://{ROLES[new][1]}:{secrets.token_hex(8)}@{place}"
            for old, new in RENAMED.items()
            if new in ROLES
        },
        "FENCEWATCH_SECRET_KEY": secrets.token_urlsafe(64),
        "FENCEWATCH_CONTEXT_KEY": secrets.token_hex(32),
        "FENCEWATCH_ALLOWED_HOSTS": "127.0.0.1, localhost, ops.example",
        "FENCEWATCH_INSECURE_HTTP": "1",
    }


def environment(variables: dict[str, str]) -> dict[str, str]:
    """These variables, and none of the tests' own database."""
    ours = ("FENCEWATCH_", "DJANGO_", "CELERY_", "PYTEST_", "PG", *RENAMED)
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    return inherited | {"PYTHONPATH": str(HERE), "JOBS_PACKAGE": "fencewatch.workitems.jobs"} | variables


def _run(command: list[str], *, folder: Path, variables: dict[str, str], status: int) -> str:
    done = subprocess.run(
        command,
        cwd=folder,
        env=environment(variables),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=WAIT_SECONDS,
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + (done.stderr if status else "")


@contextmanager
def empty_installation(folder: Path, *, on_disk: bool = False) -> Iterator[Installation]:
    """A server with an empty database, and the variables for it. Only `on_disk` does a commit wait for a disk."""
    code_of(FORMATS[1])  # without it, the test is skipped before a server starts
    data = Path(tempfile.mkdtemp(dir=None if on_disk else FOLDER))
    data.chmod(0o711)
    server = servers.start_postgres(folder=data, settings={"fsync": "on" if on_disk else "off"})
    try:
        with psycopg.connect(server.url(), autocommit=True) as connection:
            connection.execute("CREATE DATABASE shop TEMPLATE template0 ENCODING 'UTF8'")
        (folder / "published").mkdir()
        variables = new_variables(server.url(database="shop")) | {
            "FENCEWATCH_POOL_SIZE": "0",
            "FENCEWATCH_LOG_LEVEL": "WARNING",
            "FENCEWATCH_JOB_MODULES": "format_1_jobs",
            "FENCEWATCH_AUDIT_PUBLISH": str(folder / "published"),
            "FENCEWATCH_AUDIT_KEY_FILE": str(folder / "audit.key"),
            "FENCEWATCH_STATIC_ROOT": str(folder / "static"),
        }
        yield Installation(server=server, name="shop", folder=folder, variables=variables)
    finally:
        server.stop()
        servers.erase_postgres(folder=data)


@contextmanager
def filled_installation(folder: Path, *, on_disk: bool = False) -> Iterator[Installation]:
    """A database that format 1's own code has made and filled."""
    with empty_installation(folder, on_disk=on_disk) as installation:
        installation.old(str(HERE / "format_1_fill.py"))
        yield installation
