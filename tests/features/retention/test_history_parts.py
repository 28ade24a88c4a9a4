"""The history is partitioned by time: old events go with their part, those that must stay do, and no worker waits."""

from typing import Any

import psycopg
import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.db.guards import drift
from fencewatch.workitems.features.retention import tasks
from tests.factories.history import lay_out_parts, old_snapshot
from tests.factories.items import add_job_type, claim_one, enqueue
from tests.factories.tombstones import days_go_by, grace_goes_by
from tests.features.retention.erasing import agree, keeper_works, preview, start
from tests.features.retention.rounds import hold, keep, pay, run_round
from tests.fixtures.cluster import Cluster, Database, signed_in_as
from tests.fixtures.threads import start_until_it_waits

pytestmark = pytest.mark.usefixtures("olga")

STEP = "SELECT fencewatch.turn_history(2)"  # an item that succeeded has three events


def turn() -> None:
    tasks.turn_history(seconds=60)


def age_parts(superuser: Any, days: int) -> None:
    superuser.execute(
        "UPDATE history_part SET opened_at = opened_at - d, closed_at = closed_at - d, due_at = due_at - d"
        " FROM make_interval(days => %s) d",
        [days],
    )


def close_part(superuser: Any, *, days_ago: int) -> None:
    """All items ended 400 days ago, and retention has removed those that it may."""
    age_parts(superuser, 40)
    turn()
    age_parts(superuser, days_ago)
    days_go_by(superuser, 400)
    run_round(superuser, times=2)


def step_until(superuser: Any, condition: str) -> None:
    while not superuser.execute(f"SELECT FROM history_round WHERE part = 1 AND {condition}").rowcount:
        assert connections["keeper"].cursor().execute(STEP).fetchone() == (True,)


def events(session: Any) -> dict[int, int]:
    """How many events each part has."""
    return dict(session.execute("SELECT part, count(*) FROM work_event GROUP BY part").fetchall())


@pytest.mark.parametrize(("history_days", "tenth"), [(365, 36), (3655, 365), (1, 9)])
def test_a_part_is_open_for_a_tenth_of_the_time_for_which_history_or_work_is_kept(
    tenants: tuple[str, str], superuser: Any, history_days: int, tenth: int
) -> None:
    keep("history", history_days)
    for days in (tenth - 1, 2):
        age_parts(superuser, days)
        tasks.retain()
        pay(tenants[0], f"after {days}")
    assert events(superuser) == {1: 3, 2: 3}


def test_old_history_goes_with_its_part_and_what_must_stay_is_moved_unchanged(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type("test.long")
    keep("history", 3650, job_type="test.long")
    pay(tenants[0], "goes")
    pay(tenants[0], "has a longer rule", job_type="test.long")
    pay(tenants[1], "its tenant is on hold")
    hold(olga, superuser, tenants[0], pay(tenants[0], "is on hold"))
    enqueue(tenants[0], "is open")
    whole = "SELECT to_jsonb(e) - 'part' FROM work_event e ORDER BY event_id"
    before = superuser.execute(whole).fetchall()
    close_part(superuser, days_ago=366)
    hold(olga, superuser, tenants[1])
    step_until(superuser, "next_item IS NULL")
    assert events(superuser) == {0: 10, 1: 3}, "nothing is deleted row by row"
    turn()
    assert superuser.execute(whole).fetchall() == before[3:]
    assert superuser.execute("SELECT pg_relation_size('work_event_1')").fetchone() == (0,)
    assert [found for found in drift.differences() if "work_event" in found.object] == []
    keep("history", 30, job_type="test.long")
    tasks.forget()
    assert events(superuser) == {0: 7}


@pytest.mark.parametrize(("days_ago", "left"), [(320, {}), (340, {1: 3})])
def test_history_waits_for_its_part_at_most_a_tenth_of_its_time(
    tenants: tuple[str, str], superuser: Any, days_ago: int, left: dict[int, int]
) -> None:
    pay(tenants[0], "goes")
    close_part(superuser, days_ago=days_ago)
    turn()
    tasks.forget()
    assert events(superuser) == left
    keep("history", None)  # too late for this item
    age_parts(superuser, 30)
    turn()
    assert events(superuser) == {}


@pytest.mark.parametrize("operations", [["goes"], None])
def test_an_erasure_does_not_wait_for_the_part(
    olga: Any, otto: Any, north: bytes, tenants: tuple[str, str], superuser: Any, operations: list[str] | None
) -> None:
    for tenant in tenants:
        pay(tenant, "goes")
    close_part(superuser, days_ago=340)
    turn()
    tasks.forget()
    erasure = preview(olga, north, operations)
    start(olga, erasure)
    if operations is None:
        agree(otto, erasure)
    keeper_works(superuser)
    assert superuser.execute("SELECT DISTINCT tenant_digest = %s FROM work_event", [north]).fetchall() == [(False,)]


def test_an_erasure_reaches_events_that_are_being_moved(
    olga: Any, north: bytes, tenants: tuple[str, str], superuser: Any, database: Database
) -> None:
    keep("history", None, job_type="test.job")
    pay(tenants[0], "stays")
    close_part(superuser, days_ago=366)
    step_until(superuser, "waits_for IS NULL")
    start(olga, preview(olga, north, ["stays"]))
    grace_goes_by()
    with signed_in_as("keeper", database) as keeper, keeper.transaction():
        keeper.execute(STEP)
        erasing = start_until_it_waits(tasks.erase, superuser)
    erasing.result()
    keeper_works(superuser)
    assert events(superuser) == {}


def test_history_whose_time_ends_while_it_is_being_moved_is_not_left_behind(
    tenants: tuple[str, str], superuser: Any, database: Database
) -> None:
    keep("history", None, job_type="test.job")
    pay(tenants[0], "stays")
    close_part(superuser, days_ago=366)
    step_until(superuser, "waits_for IS NULL")
    with signed_in_as("keeper", database) as keeper, keeper.transaction():
        keeper.execute(STEP)
        keep("history", 30, job_type="test.job")
        forgetting = start_until_it_waits(tasks.forget, superuser)
    forgetting.result()
    assert events(superuser) == {}


def test_workers_write_while_a_part_is_opened_and_another_one_is_emptied(
    tenants: tuple[str, str], superuser: Any, database: Database
) -> None:
    pay(tenants[0], "goes")
    close_part(superuser, days_ago=366)
    step_until(superuser, "next_item IS NULL AND waits_for IS NULL")
    superuser.execute("UPDATE history_part SET opened_at = opened_at - interval '40 days' WHERE part = 3")
    connections["worker"].cursor().execute("SET lock_timeout = '1ms'")
    with signed_in_as("keeper", database) as keeper, keeper.transaction():
        keeper.execute(STEP)
        enqueue(tenants[0], "meanwhile")
        claim = claim_one()
        protocol.begin(claim)
        protocol.refer(claim, reference="re_1")
        protocol.note_error(claim, kind="ValueError", text="once")
        protocol.complete(claim, outcome_code="done")
    enqueue(tenants[0], "afterwards")
    assert events(superuser) == {3: 5, 4: 1}


def test_the_keeper_does_not_queue_behind_a_dump(
    tenants: tuple[str, str], superuser: Any, cluster: Cluster, database: Database
) -> None:
    pay(tenants[0], "goes")
    close_part(superuser, days_ago=366)
    step_until(superuser, "next_item IS NULL AND waits_for IS NULL")
    connections["keeper"].cursor().execute("SET statement_timeout = '20s'")
    with old_snapshot(cluster, database) as dump:
        dump.execute("LOCK TABLE work_event, history_part, history_round IN ACCESS SHARE MODE")
        age_parts(superuser, 40)
        turn()
        enqueue(tenants[0], "meanwhile")
        assert events(superuser) == {1: 3, 4: 1}
    turn()
    assert events(superuser) == {4: 1}


def test_a_report_from_before_the_move_still_finds_the_events(
    tenants: tuple[str, str], superuser: Any, cluster: Cluster, database: Database
) -> None:
    enqueue(tenants[0], "is open")
    close_part(superuser, days_ago=366)
    step_until(superuser, "waits_for IS NULL")
    with old_snapshot(cluster, database) as report:
        turn()
        assert (events(report), events(superuser)) == ({1: 1}, {0: 1})


@pytest.mark.parametrize("has_snapshot", [True, False])
def test_an_event_that_commits_late_is_not_lost_when_the_clock_jumps(
    superuser: Any, cluster: Cluster, database: Database, has_snapshot: bool
) -> None:
    with old_snapshot(cluster, database) as writer:
        if not has_snapshot:
            writer.execute("COMMIT; BEGIN; LOCK TABLE work_event_1 IN ROW EXCLUSIVE MODE")
        close_part(superuser, days_ago=366)
        turn()
        writer.execute(
            "INSERT INTO work_event (item_id, tenant_digest, verb, state_after, fence, attempts, part)"
            " VALUES (1, '', 'enqueue', 'queued', 0, 0, 1)"
        )
    turn()
    assert events(superuser) == {0: 1}


def test_without_a_free_part_the_open_one_stays_open_until_one_is_emptied(
    tenants: tuple[str, str], superuser: Any
) -> None:
    lay_out_parts(superuser, days=11)
    for days in (40, 41, 400):
        age_parts(superuser, days)
        turn()
        enqueue(tenants[0], f"after {days}")
    assert events(superuser) == {12: 2, 1: 1}


def test_times_of_a_wrong_clock_and_numbers_of_another_server_stop_nothing(
    tenants: tuple[str, str], superuser: Any
) -> None:
    enqueue(tenants[0], "is open")
    close_part(superuser, days_ago=-9000)
    turn()
    age_parts(superuser, 366)
    step_until(superuser, "true")
    superuser.execute("UPDATE history_round SET waits_for = '9000000000'")
    turn()
    enqueue(tenants[0], "afterwards")
    assert events(superuser) == {0: 1, 3: 1}


@pytest.mark.parametrize("statement", ["TRUNCATE {}", "DELETE FROM {}", "UPDATE {} SET verb = 'x'"])
def test_a_part_is_no_way_to_change_the_history(tenants: tuple[str, str], superuser: Any, statement: str) -> None:
    enqueue(tenants[0])
    with pytest.raises(psycopg.Error, match="never removed"):
        superuser.execute(statement.format("work_event_1"))
