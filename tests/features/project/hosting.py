"""Servers as services host them: the administrator may make roles and databases, and is no superuser."""

import os
import re
import secrets
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import psycopg

from fencewatch.dashboard.embedded.postgres import _can_access, _copy_for, _postgres_binaries, _unprivileged_user
from fencewatch.dashboard.embedded.processes import as_user, await_answer
from fencewatch.demo import servers
from tests.features.project.shop import Server, Shop
from tests.fixtures.processes import ROOT

JOBS = """
from django.db import connection

from fencewatch import drill, job


@job(same_database=True, owner="billing")
def count(work):
    connection.cursor().execute("INSERT INTO counted VALUES (%s)", [work.identity_key])


@drill(count, arguments={})
def counted(operation):
    with connection.cursor() as cursor:
        cursor.execute("SELECT FROM counted WHERE key = %s", [operation.identity_key])
        return cursor.rowcount
"""
COUNTED = """

class Counted(models.Model):
    class Meta:
        db_table, managed = "counted", False
"""


@dataclass(frozen=True, kw_only=True)
class Service(Server):
    """A server with the administrator `dba`, who has made the role `shop`. Both have the password `secret`."""

    programs: Path
    folder: Path  # has the socket and the log

    def address(self, role: str, database: str = "shop") -> str:
        if role == "postgres":
            return f"{self.url.rpartition('/')[0]}/{database}"
        return f"postgresql://{role}:secret@127.0.0.1:{self.port}/{database}"

    def ask(self, statement: str, *, role: str = "postgres", database: str = "shop") -> list[Any]:
        with psycopg.connect(self.address(role, database), autocommit=True) as connection:
            cursor = connection.execute(statement.encode())
            return cursor.fetchall() if cursor.description else []

    def make_database(self, name: str) -> None:
        """An empty database of the shop. The administrator keeps no rights on it."""
        steps = ("GRANT shop TO dba WITH INHERIT FALSE", f"CREATE DATABASE {name} OWNER shop", "REVOKE shop FROM dba")
        for statement in steps:
            self.ask(statement, role="dba", database="postgres")

    def our_roles(self) -> list[Any]:
        return self.ask("SELECT rolname FROM pg_roles WHERE rolname ~ 'fencewatch'", database="postgres")

    def contents(self, database: str = "shop") -> dict[str, Any]:
        """The rows of each table and the value of each sequence, as a superuser reads them."""
        with self.connect(database) as connection:
            tables = "SELECT format('%I.%I', schemaname, tablename) FROM pg_tables WHERE schemaname !~ '^(pg_|inform)'"
            return {
                name: connection.execute(f"SELECT t::text FROM {name} t ORDER BY 1".encode()).fetchall()
                for (name,) in [*connection.execute(tables.encode()), ("pg_sequences",)]
            }


@contextmanager
def service(
    programs: Path | None = None, *, tls: bool = False, upgrades: Service | None = None, **settings: str
) -> Iterator[Service]:
    """A new server with an empty database `shop`, from the embedded programs or others.

    `upgrades`: stop that server, and take its databases and roles by pg_upgrade.
    """
    user, programs = _unprivileged_user(), programs or _postgres_binaries()
    if user and not _can_access(user, programs):
        programs = _copy_for(programs)
    password = (upgrades.folder / "password").read_text() if upgrades else secrets.token_hex(16)
    port = servers.free_port()
    with TemporaryDirectory(prefix="fencewatch-service-") as name:
        folder = Path(name)
        data, secret, log = folder / "data", folder / "password", folder / "log"
        secret.write_text(password)
        for path in (folder, secret) if user else ():
            shutil.chown(path, user)

        def run(*command: str | Path) -> None:
            given = {**os.environ, "PGPASSWORD": password}
            done = subprocess.run(command, cwd=folder, env=given, check=False, capture_output=True, **as_user(user))
            assert done.returncode == 0, (done.stdout + done.stderr).decode()

        options = ("--username=postgres", f"--pwfile={secret}", "--auth=scram-sha-256", "--locale=C.UTF-8", "--no-sync")
        run(programs / "initdb", *options, "--data-checksums", data)
        if upgrades:
            run(upgrades.programs / "pg_ctl", "stop", "--pgdata", upgrades.folder / "data")
            former = ("-b", upgrades.programs, "-d", upgrades.folder / "data", "-p", str(upgrades.port))
            run(programs / "pg_upgrade", *former, "-D", data, "-P", str(port), "--username=postgres", "--no-sync")
        if tls:
            files = ("-keyout", data / "server.key", "-out", data / "server.crt")
            run(programs / "openssl", "req", "-x509", "-nodes", "-subj", "/CN=localhost", *files)
        settings |= {"listen_addresses": "127.0.0.1", "port": str(port), "unix_socket_directories": name}
        settings |= {"fsync": "off", "ssl": "on" if tls else "off"}
        command = [programs / "postgres", "-D", data, *(f"--{key}={value}" for key, value in settings.items())]
        server = servers.spawn(command, log=log, folder=Path("/"), os_user=user)
        try:
            await_answer(server, lambda: "ready to accept" in log.read_text(), name="PostgreSQL", log=log)
            url = f"postgresql://postgres:{password}@127.0.0.1:{port}/postgres"
            made = Service(url=url, port=port, programs=programs, folder=folder)
            if not upgrades:
                made.ask("CREATE ROLE dba LOGIN CREATEROLE CREATEDB PASSWORD 'secret'", database="postgres")
                made.ask("CREATE ROLE shop LOGIN PASSWORD 'secret'", role="dba", database="postgres")
                made.ask("CREATE DATABASE shop OWNER shop", database="postgres")
            yield made
        finally:
            servers.end(server)


def project_on(server: Service, folder: Path, *, database: str = "shop", role: str = "shop") -> Shop:
    """The project of tests/host_project with one job, and the programs of this checkout and of the server."""
    shutil.copytree(ROOT / "tests/host_project", folder)
    (folder / "billing/jobs.py").write_text(JOBS)
    server.ask("CREATE TABLE counted (key text)", role=role, database=database)
    with (folder / "billing/models.py").open("a") as models:  # so that set-up gives the table to workers
        models.write(COUNTED)
    ours = ("FENCEWATCH_", "DJANGO_", "CELERY_", "PYTEST_", "PG")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    environment["PATH"] = f"{Path(sys.executable).parent}:{server.programs}:/usr/bin:/bin"
    environment |= {"SHOP_USER": role, "SHOP_PASSWORD": "secret", "SHOP_HOST": "127.0.0.1"}
    return moved(Shop(folder=folder, server=server, environment=environment), server, database=database)


def moved(shop: Shop, server: Service, *, database: str = "shop") -> Shop:
    """Let the project and fencewatch.env lead to this database."""
    file = shop.folder / "fencewatch.env"
    if file.exists():
        file.write_text(re.sub(r"@127\.0\.0\.1:\d+/\w+", f"@127.0.0.1:{server.port}/{database}", file.read_text()))
    place = {
        "SHOP_DATABASE": database,
        "SHOP_PORT": str(server.port),
        "PGHOST": "127.0.0.1",
        "PGPORT": str(server.port),
    }
    return replace(shop, server=server, environment=shop.environment | place)


def enqueue(shop: Shop, key: str) -> None:
    shop.run("python", "manage.py", "shell", "-c", f"from billing.jobs import count; count.enqueue(key={key!r})")


def dump_as_told(shop: Shop, said: str) -> list[str]:
    """Run the pg_dump command that `fencewatch backup allow` has printed. Returns its words."""
    (command,) = re.findall(r"^  (pg_dump .*)", said, re.MULTILINE)
    (password,) = re.findall(r"with the password (\S+)", said) or ["secret"]
    shop.run(*shlex.split(command), PGPASSWORD=password)
    return shlex.split(command)
