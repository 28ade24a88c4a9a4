"""A team's own table, and the changes that its programs make."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg

from tests.fixtures.cluster import ADDRESS, Cluster
from tests.fixtures.processes import wait_until


@dataclass(frozen=True, kw_only=True)
class Team:
    """The team's database. `url` connects as `role`, which starts with SELECT only."""

    superuser: psycopg.Connection[Any]
    role: str
    url: str

    def run(self, statement: str) -> Any:
        return self.superuser.execute(statement.encode())

    def add(self, state: str, rows: int = 1, *, tenant: str = "acme", name: str = "", lease: str = "-1 hour") -> None:
        """Add rows named `state-1` and so on. Each is a minute older than the one before."""
        self.superuser.execute(
            "INSERT INTO work_item SELECT %(tenant)s, %(name)s || '-' || n, sha256('p'), 'ref-' || n, %(state)s, tried,"
            " CASE WHEN leased THEN 'node-1' END, CASE WHEN leased THEN now() + %(lease)s::interval END, tried, 5, NULL,"
            " now() - n * interval '1 minute' FROM generate_series(1, %(rows)s) n,"
            " (SELECT (%(state)s <> 'queued')::int, %(state)s IN ('claimed', 'unknown')) s (tried, leased)",
            {"tenant": tenant, "name": name or state, "state": state, "rows": rows, "lease": lease},
        )

    def await_older_transactions(self) -> None:
        """Wait for other tests' transactions on this server. While one is open, scans read all newer rows in full."""
        ((now,),) = self.run("SELECT pg_current_xact_id()::text")
        is_oldest = f"SELECT pg_snapshot_xmin(pg_current_snapshot()) > '{now}'"
        wait_until(lambda: self.run(is_oldest).fetchone()[0], what="older transactions end")


@contextmanager
def team_database(cluster: Cluster) -> Iterator[Team]:
    """A new database, and a role that may read each table that is created in it."""
    name = f"team_{secrets.token_hex(4)}"
    cluster.dba.execute(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING 'UTF8'".encode())
    cluster.dba.execute(f"CREATE ROLE {name} LOGIN PASSWORD 'sesame-open'".encode())
    with psycopg.connect(cluster.superuser_url, dbname=name, autocommit=True) as superuser:
        superuser.execute(f"ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {name}".encode())
        superuser.execute(f"ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO {name}".encode())
        yield Team(superuser=superuser, role=name, url=f"postgresql://{name}:sesame-open@{ADDRESS}/{name}")
    cluster.dba.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())
    cluster.dba.execute(f"DROP ROLE {name}".encode())
