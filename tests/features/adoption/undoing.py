"""Shared steps of the tests of the undo."""

import subprocess
from typing import Any

from psycopg.conninfo import make_conninfo

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from fencewatch.workitems.features import adoption
from fencewatch.workitems.features.adoption import undo as undoing
from fencewatch.workitems.features.project import environment_file
from tests.factories.old_database import Old

COLUMNS = (
    "tenant_id, operation_id, payload_hash, payload_ref, state, fence, lease_owner, lease_expires_at, attempts,"
    " max_attempts, outcome_code, updated_at"
)


def admin_url(old: Old) -> str:
    return make_conninfo(old.cluster.superuser_url, dbname=old.name)


def adopt(old: Old) -> None:
    old.run_printed_scripts()
    adoption.adopt(workers=[old.role], say=lambda line: None)


def undo(old: Old, **options: Any) -> str:
    """Undo the adoption as a superuser, and return what was said."""
    lines: list[str] = []
    with old.superuser() as superuser:
        undoing.undo(
            **{"administrator": superuser, "folder": environment_file.path().parent, "say": lines.append, **options}
        )
    return "\n".join(lines)


def dump(old: Old, *what: str) -> str:
    """The output of pg_dump --schema-only, by default for all tables and sequences in the schema public."""
    chosen = what or ("--table", "public.*")
    command = [_postgres_binaries() / "pg_dump", "--schema-only", "--restrict-key=test", *chosen, admin_url(old)]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def rows(old: Old, table: str = "public.work_item") -> list[Any]:
    with old.superuser() as superuser:
        return superuser.execute(f"SELECT {COLUMNS} FROM {table} ORDER BY 1, 2".encode()).fetchall()


def archive(superuser: Any) -> int:
    """Let the keeper move all succeeded rows to the archive, and return how many are there."""
    superuser.execute("UPDATE fencewatch.work_item SET updated_at = '2000-01-01' WHERE state = 'succeeded'")
    superuser.execute("SELECT fencewatch.set_retention('work_table', '', '', 7, '')")
    for _ in range(2):
        superuser.execute("UPDATE fencewatch.tombstone SET written_at = '2000-01-01', xid = '3'")
        superuser.execute("UPDATE fencewatch.archive_round SET began_at = '-infinity'")
        superuser.execute("SELECT FROM fencewatch.archive(1000000)")
    return int(superuser.execute("SELECT FROM fencewatch.archived_item").rowcount)


def archive_despite_obstacles(superuser: Any) -> int:
    """Archive as earlier releases did, without the table's own columns."""
    (real,) = superuser.execute("SELECT pg_get_functiondef('fencewatch.archive_obstacles'::regproc)").fetchone()
    superuser.execute("CREATE OR REPLACE FUNCTION fencewatch.archive_obstacles() RETURNS text[] RETURN '{}'::text[]")
    archived = archive(superuser)
    superuser.execute(real)
    return archived
