"""Reading a team's table with SELECT only."""

import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg
import pytest

from fencewatch.workitems.onboarding.watch import reader
from fencewatch.workitems.onboarding.watch.reader import LIMITS, Group, Reader, Scan
from fencewatch.workitems.onboarding.watch.source import CannotWatch, Source, parse_url
from fencewatch.workitems.onboarding.watch.table import Names, inspect, names_of
from tests.factories.plain_table import INDEX, KEY, TABLE
from tests.fixtures.cluster import Database
from tests.fixtures.poolers import Pooler
from tests.fixtures.processes import wait_until
from tests.fixtures.standby import replicated
from tests.onboarding.watch.team import Team

both_ways = pytest.mark.parametrize("has_index", [False, True], ids=["page by page", "along the index"])


@pytest.fixture(autouse=True)
def small_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reader, "FIRST", 1)
    monkeypatch.setattr(reader, "LARGEST", 2)


def states(scan: Scan) -> dict[str, str]:
    return {row.operation_id: row.state for row in scan.rows.values()}


@both_ways
def test_it_finds_each_unfinished_row_once_and_no_succeeded_one(team: Team, source: Source, has_index: bool) -> None:
    for state in ("claimed", "succeeded", "unknown", "quarantined", "failed_terminal", "queued"):
        team.add(state, 500 if state == "succeeded" else 30)
    team.add("unknown", 30, tenant="other")
    if has_index:
        team.run(INDEX)
    slices: list[Scan] = []
    scan = Reader(source, Names()).read(meanwhile=slices.append)
    assert (scan.has_index, scan.table.index) == (has_index, INDEX)
    assert len(slices) > 3
    assert set(scan.rows) == set(team.run("SELECT tenant_id, operation_id FROM work_item WHERE state <> 'succeeded'"))
    assert [items for items, _ in scan.counts.values()] == [30] * 6


def test_the_index_stands_in_the_documents_and_leaves_heartbeats_hot(team: Team) -> None:
    assert INDEX in (Path(__file__).parents[3] / "docs/migrate/watch.md").read_text()
    team.add("claimed")
    team.run(INDEX)
    with team.superuser.transaction():
        team.run("UPDATE work_item SET lease_expires_at = now(), updated_at = now()")
        assert team.run("SELECT pg_stat_get_xact_tuples_hot_updated('work_item'::regclass)").fetchone() == (1,)


@both_ways
def test_it_sees_changes_that_leave_updated_at_alone_and_late_commits(
    team: Team, source: Source, has_index: bool
) -> None:
    team.add("claimed", 3)
    team.add("succeeded")
    if has_index:
        team.run(INDEX)
    watcher = Reader(source, Names())
    with team.superuser.transaction():
        team.add("quarantined")
        assert states(watcher.read()) == dict.fromkeys(["claimed-1", "claimed-2", "claimed-3"], "claimed")
    team.run("UPDATE work_item SET state = 'unknown' WHERE operation_id IN ('claimed-1', 'succeeded-1')")
    team.run("UPDATE work_item SET state = 'succeeded' WHERE operation_id = 'claimed-2'")
    team.run("DELETE FROM work_item WHERE operation_id = 'claimed-3'")
    assert states(watcher.read()) == {
        "claimed-1": "unknown",
        "succeeded-1": "unknown",
        "claimed-2": "succeeded",
        "quarantined-1": "quarantined",
    }


def test_a_row_that_moves_to_a_page_that_was_read_stays_listed(team: Team, source: Source) -> None:
    team.add("succeeded", 500)
    team.add("unknown")
    watcher = Reader(source, Names())
    watcher.read()
    moves = ["DELETE FROM work_item WHERE ctid < '(1,0)' OR state = 'unknown'", "VACUUM (INDEX_CLEANUP ON) work_item"]

    def move(_: Scan) -> None:
        if moves:
            while moves:
                team.run(moves.pop(0))
            team.run("ALTER TABLE work_item SET (fillfactor = 100)")  # so that this session forgets its last page
            team.add("unknown")

    scan = watcher.read(meanwhile=move)
    assert scan.counts == {}, "no slice has seen it"
    assert states(scan) == {"unknown-1": "unknown"}


@both_ways
def test_beyond_a_limit_it_lists_the_most_urgent_rows_and_counts_all(
    team: Team, source: Source, has_index: bool
) -> None:
    for state in ("queued", "failed_terminal"):
        team.add(state, 300)
    team.add("claimed", 300, lease="1 hour")
    team.add("claimed", 2, name="stalled")
    if has_index:
        team.run(INDEX)
    scan = Reader(source, Names(), limits=dict.fromkeys(LIMITS, 2)).read()
    listed = {"queued-299", "queued-300", "failed_terminal-1", "failed_terminal-2", "stalled-1", "stalled-2"}
    assert set(states(scan)) == listed
    assert scan.counts[Group("acme", "queued", "")][0] == 300


def test_older_failures_are_listed_again_when_the_newer_ones_are_deleted(team: Team, source: Source) -> None:
    team.add("failed_terminal", 5)
    watcher = Reader(source, Names(), limits=dict.fromkeys(LIMITS, 2))
    assert set(states(watcher.read())) == set(states(watcher.read())) == {"failed_terminal-1", "failed_terminal-2"}
    team.run("DELETE FROM work_item WHERE operation_id < 'failed_terminal-3'")
    assert "failed_terminal" in watcher.read().bounds, "the pages say that rows are not listed"
    assert set(states(watcher.read())) == {"failed_terminal-3", "failed_terminal-4"}


def test_a_backlog_that_fills_the_table_is_read_page_by_page(team: Team, source: Source) -> None:
    team.add("queued", 200)
    team.run(INDEX)
    watcher = Reader(source, Names())
    assert [(one.has_index, one.share, len(one.rows)) for one in (watcher.read(), watcher.read())] == [
        (True, None, 200),
        (True, 1, 200),
    ]


def test_of_the_rows_that_succeed_the_troubled_ones_stay_longest(team: Team, source: Source) -> None:
    team.add("claimed", 3, lease="1 hour")
    team.add("unknown", 1)
    watcher = Reader(source, Names(), limits={**LIMITS, "succeeded": 1})
    watcher.read()
    team.run(
        "UPDATE work_item SET state = 'succeeded', updated_at = CASE state WHEN 'claimed' THEN now() ELSE updated_at END"
    )
    assert states(watcher.read()) == states(watcher.read()) == {"unknown-1": "succeeded"}


@both_ways
def test_other_names_and_types_can_be_mapped(team: Team, source: Source, has_index: bool) -> None:
    team.run("""
        DROP SCHEMA IF EXISTS "Our.Jobs" CASCADE; CREATE SCHEMA "Our.Jobs";
        CREATE TYPE phase AS ENUM ('new', 'running', 'it''s done', 'skipped', 'unknown', 'paused');
        CREATE TABLE "Our.Jobs"."100% ""Work"" $1" (
            id uuid PRIMARY KEY DEFAULT gen_random_uuid(), "Phase %s" phase, "until" timestamp, updated_at timestamp);
        INSERT INTO "Our.Jobs"."100% ""Work"" $1" ("Phase %s", "until", updated_at)
        SELECT phase, '2030-01-01 09:00', 'infinity' FROM unnest(enum_range(NULL::phase) || NULL::phase) phase,
               generate_series(1, 10)""")
    names = names_of(
        '"Our.Jobs"."100% ""Work"" $1"',
        columns=["operation_id=id", "state=Phase %s", "lease_expires_at=until"],
        states=["queued=new", "claimed=running", "succeeded=it's done", "succeeded=skipped"],
        time_zone="Asia/Tokyo",
    )
    if has_index:
        team.run(inspect(source, names).index)
    watcher = Reader(source, names)
    scan = watcher.read()
    assert scan.has_index == has_index
    assert {group: items for group, (items, _) in scan.counts.items()} == {
        **{Group("main", state, ""): 10 for state in ("queued", "claimed", "unknown")},
        **{Group("main", state, "unmapped"): 10 for state in ("paused", "NULL")},
    }
    assert {row.lease_expires_at for row in scan.rows.values()} == {1_893_456_000}  # midnight in UTC
    team.run(f"""UPDATE {names.table} SET "Phase %s" = 'skipped'""")
    assert list(states(watcher.read()).values()) == ["succeeded"] * 30


@both_ways
def test_it_reads_all_partitions_with_numbers_as_keys_and_states(team: Team, source: Source, has_index: bool) -> None:
    team.run("""
        CREATE TABLE "Job" (tenant_id int, operation_id bigint, state smallint NOT NULL, lease_expires_at timestamptz,
                            updated_at timestamptz, PRIMARY KEY (tenant_id, operation_id)) PARTITION BY LIST (tenant_id);
        CREATE TABLE small PARTITION OF "Job" FOR VALUES IN (0); CREATE TABLE large PARTITION OF "Job" DEFAULT;
        INSERT INTO "Job" SELECT n % 7, n, (n % 10 = 0)::int FROM generate_series(1, 2000) n""")
    names = names_of("Job", states=["succeeded=0", "unknown=1"])
    if has_index:
        team.run(inspect(source, names).index.replace("CONCURRENTLY", ""))
    scan = Reader(source, names).read()
    assert (scan.has_index, len(scan.rows)) == (has_index, 200)


@pytest.mark.parametrize(
    ("change", "options", "cause"),
    [
        ("", {"table": "no.such"}, "there is no table no.such in the database team_"),
        ("", {"table": 'a"; DROP TABLE work_item; --'}, "there is no table"),
        ("CREATE VIEW v AS SELECT * FROM work_item", {"table": "v"}, "base table"),
        ("REVOKE SELECT ON work_item FROM {role}", {}, "It needs SELECT"),
        ("ALTER TABLE work_item RENAME state TO status", {}, "--column state=NAME. It has these: .* status"),
        ("ALTER TABLE work_item RENAME tenant_id TO shop", {}, r"no primary key or unique index on \(operation_id\)"),
        ("", {"columns": ["fence=version"]}, "has no column version"),
        ("", {"columns": ["updated_at=fence"]}, "has the type bigint, but updated_at is a timestamp"),
        ("", {"columns": ["id"]}, "write NAME=YOURS"),
        ("", {"columns": ["state=fence"]}, "--state succeeded=VALUE"),
        ("", {"states": ["queued=new", "claimed=new"]}, "gives new two meanings"),
        ("", {"time_zone": "Middle/Earth"}, "--time-zone Middle/Earth is not known"),
        ("", {"columns": ["state=payload_ref"]}, "has over 100 different values"),
    ],
)
def test_what_cannot_be_watched_is_refused_with_its_cause(
    team: Team, source: Source, change: str, options: dict[str, Any], cause: str
) -> None:
    team.add("queued", 200)
    team.run(change.format(role=team.role))
    with pytest.raises(CannotWatch, match=cause):
        Reader(source, names_of(**{"table": "work_item"} | options)).read()


@pytest.mark.parametrize("url", ["hunter2", "postgresql://u:x@hunter2@db/shop", "postgresql://u:hunter2/x@db/shop"])
def test_a_bad_url_is_refused_without_quoting_it(url: str) -> None:
    with pytest.raises(CannotWatch, match="must have the form") as refused:
        parse_url(url)
    assert "hunter2" not in str(refused.value)


def test_a_parameter_of_another_driver_is_named() -> None:
    with pytest.raises(CannotWatch, match=r"no parameter schema.*--table"):
        parse_url("postgresql://u:p@db/shop?schema=public")


def test_each_statement_is_read_only_and_leaves_no_snapshot_and_no_setting(team: Team, source: Source) -> None:
    assert source.read("SHOW transaction_read_only", (), {"enable_seqscan": "off"}) == [("on",)]
    assert source.read("SHOW enable_seqscan") == [("on",)]
    sessions = f"SELECT DISTINCT state, backend_xmin FROM pg_stat_activity WHERE usename = '{team.role}'"
    wait_until(lambda: team.run(sessions).fetchall() == [("idle", None)], what="the session rests")


def test_a_statement_is_followed_by_a_pause_of_twenty_times_its_length(team: Team) -> None:
    ends_at: list[float] = []

    class Noting(threading.Event):
        def wait(self, timeout: float | None = None) -> bool:
            ends_at.append(time.monotonic() + (timeout or 0))
            return False

    with closing(Source(parse_url(team.url), ends=Noting())) as source:
        began = time.monotonic()
        source.read("SELECT pg_sleep(0.05)")
        source.read("SELECT")
    assert ends_at[-1] - began >= 21 * 0.05


def test_a_slice_that_is_cancelled_is_read_again(team: Team, source: Source, monkeypatch: pytest.MonkeyPatch) -> None:
    team.add("unknown", 200)
    read, faults = source.read, [psycopg.errors.QueryCanceled(), psycopg.errors.SerializationFailure()]

    def failing(statement: str, *rest: Any) -> list[Any]:
        if "ctid" in statement and faults:
            raise faults.pop()
        return read(statement, *rest)

    monkeypatch.setattr(source, "read", failing)
    assert [items for items, _ in Reader(source, Names()).read().counts.values()] == [200]


def test_it_reads_through_a_pooler_in_transaction_mode(
    database: Database, pooler: Pooler, source_at: Callable[[str], Source]
) -> None:
    database.superuser.execute(f"CREATE SCHEMA theirs; SET LOCAL search_path = theirs; {TABLE}; {KEY}".encode())
    database.superuser.execute(
        "INSERT INTO theirs.work_item VALUES ('acme', 'op', '', ''); GRANT USAGE ON SCHEMA theirs TO fencewatch_web;"
        " GRANT SELECT ON theirs.work_item TO fencewatch_web"
    )
    url = pooler.urls(database)["FENCEWATCH_WEB_DATABASE_URL"]
    readers = [Reader(source_at(url), Names(table="theirs.work_item")) for _ in range(3)]  # more than it has sessions
    assert [states(one.read()) for one in readers * 6] == [{"op": "queued"}] * 18


@pytest.mark.long
@pytest.mark.programs
def test_a_replica_is_judged_by_its_clock_until_it_falls_behind(
    backup: Path, source_at: Callable[[str], Source]
) -> None:
    with replicated(backup) as pair:
        pair.superuser.execute("CREATE ROLE looker LOGIN PASSWORD 'looker'")
        with psycopg.connect(pair.primary.url(), autocommit=True) as superuser:
            team = Team(superuser=superuser, role="looker", url=pair.standby.url(role="looker", password="looker"))
            team.run(f"{TABLE}; {KEY}; GRANT SELECT ON work_item TO looker")
            team.add("claimed")
            ((written,),) = team.run("SELECT pg_current_wal_lsn()")
            replayed = f"SELECT pg_last_wal_replay_lsn() >= '{written}'".encode()
            wait_until(lambda: pair.on_standby.execute(replayed).fetchall() == [(True,)], what="it has caught up")
            watcher = Reader(source_at(team.url), Names())
            wait_until(lambda: watcher.read().lag_seconds < 0.001, what="an idle replica counts as up to date")
            last = watcher.read()
            assert states(last) == {"claimed-1": "claimed"}
            pair.cut_off_standby()
            one, other = watcher.read(), watcher.read()
            assert one.at == other.at
            assert other.lag_seconds > one.lag_seconds > 0
