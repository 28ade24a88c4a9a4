"""What was released stays: migrations never change, and today's schema serves the code of each earlier one."""

import hashlib
import os
import re
from pathlib import Path

import pytest

from fencewatch.workitems.db.guards import drift, install, versions
from fencewatch.workitems.features.cluster.moving import tables as move_tables
from tests.fixtures.processes import ROOT
from tests.upgrades.catalogs import breaches, catalog_of
from tests.upgrades.releases import HARMLESS, SCHEMAS, code_of

CHECKSUMS = Path(__file__).with_name("checksums.txt")


def checksums_of_migrations(code: Path) -> dict[str, str]:
    files = [path for pattern in ("0*.py", "0*/**/*.sql") for path in (code / "workitems/migrations").glob(pattern)]
    return {str(path.relative_to(code)): hashlib.sha256(path.read_bytes()).hexdigest() for path in sorted(files)}


def test_migrations_and_the_sql_of_each_schema_have_their_pinned_checksums() -> None:
    """`make manifest` adds lines. It changes none: remove your own, if you rework something that has not landed."""
    pinned = {name: checksum for checksum, name in (line.split("  ") for line in CHECKSUMS.read_text().splitlines())}
    schema = f"schema {versions.SCHEMA}"
    # Processes compare this fingerprint with the database's, so two releases that differ in it need two numbers.
    today = checksums_of_migrations(ROOT) | {schema: install.fingerprint()}
    changed = [name for name in pinned if name.startswith("workitems/") and pinned[name] != today.get(name)]
    assert changed == [], "these were released: write a new migration"
    assert pinned.get(schema, today[schema]) == today[schema], "changed SQL: see docs/internals/migrations.md"
    new = "".join(f"{today[name]}  {name}\n" for name in today if name not in pinned)
    if os.environ.get("FENCEWATCH_TEST_WRITE_MANIFEST"):
        CHECKSUMS.write_text(CHECKSUMS.read_text() + new)
    else:
        assert new == "", "run `make manifest`"


@pytest.mark.programs
@pytest.mark.parametrize("schema", sorted({*range(1, versions.SCHEMA), *SCHEMAS}))
def test_the_schema_keeps_what_each_earlier_release_may_use(schema: int) -> None:
    assert schema in SCHEMAS, "name a commit of main with this schema in tests/upgrades/releases.py"
    release = code_of(SCHEMAS[schema])
    assert checksums_of_migrations(release).items() <= checksums_of_migrations(ROOT).items()
    assert "workitems/migrations/0001/work_item.sql" in checksums_of_migrations(release)
    found = breaches(catalog_of(release), drift.manifest().objects)
    assert [f"{name} {why}" for name, why in found if name not in HARMLESS] == [], "see docs/internals/migrations.md"
    assert schema >= versions.SERVES_FROM


@pytest.mark.parametrize(
    ("name", "detail", "is_allowed"),
    [
        ("column work_item.colour", "text", True),
        ("column work_item.colour", "text not null default 'red'::text", True),
        ("column work_item.colour", "text not null", False),
        ("column twin.colour", "text", False),
        ("column job_type.colour", "text", True),
        ("column job_type.colour", "text not null default 'red'::text", False),
        ("column work_item.attempts", None, False),
        ("column work_item.attempts", "bigint not null default 0", False),
        ("constraint few on work_item", "CHECK ((attempts < 3))", False),
        ("constraint hold_lifted_whole on legal_hold", None, True),
        ("constraint hold_lifted_whole on legal_hold", "CHECK (false)", False),
        ("index payload_pkey on payload", None, False),
        ("index work_item_done on work_item", None, True),
        ("function timeline()", "sql, returns bigint, body 1", True),
        ("function timeline()", "sql, returns text, body 1", False),
        ("rights of fencewatch_worker on function timeline()", None, False),
        ("rights of fencewatch_web on worker_presence", "SELECT", True),
        ("rights of fencewatch_web on worker_presence", "SELECT (worker)", False),
    ],
)
def test_the_comparison_tells_what_is_allowed(name: str, detail: str | None, is_allowed: bool) -> None:
    old = drift.manifest().objects
    new = {key: value for key, value in (old | {name: detail}).items() if value is not None}
    assert new != old
    assert set(dict(breaches(old, new))) == (set() if is_allowed else {name})


def test_each_table_is_named_in_the_plan_of_a_tenants_move() -> None:
    objects = drift.manifest().objects
    tables = {name[6:] for name in objects if name.startswith("table ") and "a partition" not in objects[name]}
    lists = (move_tables.DERIVED, move_tables.IN_EVERY_DATABASE, move_tables.STAYING, move_tables.OF_NO_TENANT)
    named = [*(table.name for table in move_tables.MOVED), *(name for names in lists for name in names)]
    assert sorted(named) == sorted(tables), "say in features/cluster/moving/tables.py what becomes of it"


def test_the_archive_has_each_column_of_the_work_table() -> None:
    def columns(table: str) -> set[str]:
        return {name.partition(".")[2] for name in drift.manifest().objects if name.startswith(f"column {table}.")}

    assert columns("archived_item") == columns("work_item") | {"archived_at"}


def test_no_process_asks_a_function_for_all_columns_of_a_table() -> None:
    """PostgreSQL refuses a prepared statement whose result has gained a column."""
    objects = drift.manifest().objects
    returned = {name[9:].partition("(")[0]: re.search(r"returns (?:SETOF )?(\w+),", objects[name]) for name in objects}
    of_rows = "|".join(name for name, result in returned.items() if result and f"table {result[1]}" in objects)
    calls = [
        call[0]
        for folder in ("workitems", "dashboard")
        for path in (ROOT / folder).rglob("*.py")
        for call in re.finditer(
            rf"SELECT(?:(?!SELECT).){{0,300}}?fencewatch\.(?:{of_rows})\(", path.read_text(), re.DOTALL
        )
    ]
    assert any("drill_results" in call for call in calls)
    assert [call for call in calls if re.search(r"[ .]\*", call)] == []


def test_no_page_reads_all_columns_of_a_table() -> None:
    """Pages have rights on single columns, so a new one would be denied to them."""
    objects = drift.manifest().objects
    files = [path for path in (ROOT / "workitems").rglob("*.sql") if "-- name:" in path.read_text()]
    files += [path for folder in ("workitems", "dashboard") for path in (ROOT / folder).rglob("*.py")]
    read = {
        table for path in files for table in re.findall(r"SELECT \*[^()]*? FROM fencewatch\.(\w+)", path.read_text())
    }
    assert "waiting_count" in read
    assert [table for table in read if "(" in objects.get(f"rights of fencewatch_web on {table}", "")] == []
