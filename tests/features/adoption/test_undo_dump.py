"""After `fencewatch adopt --undo` the team's own pg_dump works again, and Fencewatch's data is in a file."""

import csv
import io
import json
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from tests.factories.plain_shop import Shop

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("dump after undo")]
CLAIM = (
    "UPDATE work_item SET state = 'claimed', fence = fence + 1, attempts = attempts + 1, lease_owner = 'w',"
    " lease_expires_at = now() + interval '1 minute' WHERE operation_id = 'op-1' RETURNING state"
)


def run(*command: str | Path, given: str | None = None) -> str:
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def own_dump(shop: Shop) -> str:
    """The whole database, dumped by the role that owns it."""
    return run(_postgres_binaries() / "pg_dump", shop.url("app"))


def saved_table(file: Path, name: str) -> list[dict[str, str]]:
    with zipfile.ZipFile(file) as saved:
        return list(csv.DictReader(io.StringIO(saved.read(f"tables/{name}.csv").decode())))


@pytest.mark.parametrize("admin", ["dba", "postgres"])
def test_the_owner_dumps_and_restores_its_database_after_an_undo(shop: Shop, admin: str) -> None:
    own_dump(shop)
    shop.adopt(admin=admin)
    shop.run("adopt", "--undo", "--admin-url", shop.url(admin))

    dumped = own_dump(shop)
    assert "fencewatch" not in dumped
    rows = shop.as_app("TABLE work_item ORDER BY 1, 2")
    shop.as_app("DROP TABLE work_item")
    run(_postgres_binaries() / "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", shop.url("app"), given=dumped)
    assert (len(rows), shop.as_app("TABLE work_item ORDER BY 1, 2")) == (40, rows)


def test_the_owner_dumps_its_database_before_a_dba_has_finished_the_undo(shop: Shop) -> None:
    shop.adopt(admin="dba")
    assert "let a DBA run this" in shop.run("adopt", "--undo")
    assert "op-39" in own_dump(shop)


@pytest.mark.long
def test_the_audit_log_and_all_other_tables_are_saved_in_a_file(shop: Shop, tmp_path: Path) -> None:
    shop.adopt("--person", "ann")
    shop.as_app("DELETE FROM work_item WHERE operation_id = 'op-0'")
    entries = [str(number) for (number,) in shop.ask("SELECT entry_id FROM fencewatch.audit_entry ORDER BY 1")]
    tables = shop.ask(
        "SELECT relname FROM pg_class"
        " WHERE relnamespace = 'fencewatch'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition"
    )
    assert "fencewatch-undo-" in shop.run("adopt", "--undo", "--dry-run")
    assert list(shop.folder.glob("fencewatch-undo-*")) == []
    said = shop.run("adopt", "--undo", "--admin-url", shop.url())

    (file,) = shop.folder.glob("fencewatch-undo-*")
    assert file.name in said
    assert file.stat().st_mode & 0o777 == 0o600
    with zipfile.ZipFile(file) as saved:
        assert {f"tables/{name}.csv" for (name,) in tables} <= set(saved.namelist())
        *earlier, last = (json.loads(line)["entry"] for line in saved.read("entries.jsonl").splitlines())
        checker = saved.extract("check_audit.py", tmp_path / "unpacked")
    assert ([entry["entry_id"] for entry in earlier], last["verb"]) == (entries, "adopt_undo")
    assert f"{len(entries) + 1} entries are as they were sealed" in run(
        sys.executable, checker, file, "--without-signature"
    )
    assert len(saved_table(file, "audit_entry")) == len(entries) + 1
    assert [user["username"] for user in saved_table(file, "auth_user")] == ["ann"]
    assert (len(saved_table(file, "tombstone")), len(saved_table(file, "tenant_key"))) == (1, 2)

    assert file.name in shop.run("adopt", "--undo")
    shop.adopt()
    assert shop.as_app(CLAIM) == [("claimed",)]
    shop.run("adopt", "--undo", "--admin-url", shop.url())
    assert len(list(shop.folder.glob("fencewatch-undo-*"))) == 2
    assert len(saved_table(file, "audit_entry")) == len(entries) + 1
