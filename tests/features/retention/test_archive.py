"""What moves to the archive and when, and what producers and workers notice of it."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import psycopg
import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State
from tests.factories.actions import act_on
from tests.factories.archive import archive_items, archive_round, make_ready
from tests.factories.items import HASH, add_job_type, claim_one, enqueue, guard_off, let_leases_run_out, make_item
from tests.factories.messages import message, take_in
from tests.factories.people import add_person
from tests.factories.tombstones import age_items, hour_goes_by
from tests.features.retention.rounds import found, keep, pay
from tests.fixtures.threads import AtOnce, start_until_it_waits


@pytest.fixture(autouse=True)
def _job_type(tenants: tuple[str, str]) -> None:
    add_job_type()


def archived(superuser: Any) -> set[tuple[str, str]]:
    return found(superuser, "archived_item", "operation_id")


def step(maximum: int = 100) -> tuple[int, int, bool]:
    """One step of the keeper: tombstones, moved items, and whether the round is over."""
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.archive(%s)", [maximum])
        tombstones, moved, is_over = cursor.fetchone()
    return tombstones, moved, is_over


@contextmanager
def open_step() -> Iterator[tuple[int, int, bool]]:
    """A step that is not committed before the end of this block."""
    with transaction.atomic(using="keeper"):
        yield step()


def plain_insert(tenant: str) -> int:
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref)"
            " VALUES (%s, 'op-1', %s, 'op-1') ON CONFLICT DO NOTHING",
            [tenant, HASH],
        )
        return int(cursor.rowcount)


def test_only_what_no_action_can_change_moves_and_it_keeps_every_column(
    tenants: tuple[str, str], superuser: Any
) -> None:
    north, south = tenants
    paula = add_person("paula", north, role="approver")
    for state in (State.SUCCEEDED, State.FAILED_TERMINAL, State.UNKNOWN, State.QUARANTINED, State.CLAIMED):
        make_item(state, north, state.value)
    make_item(State.UNKNOWN, south, "succeeded")
    enqueue(south, "replaced")
    protocol.fail(claim_one(), outcome_code="superseded")  # a worker may use any code
    rejected, replaced = (make_item(State.QUARANTINED, north, name) for name in ("rejected", "replaced"))
    assert act_on(paula, "reject", rejected).outcome == act_on(paula, "replace", replaced).outcome == "applied"
    make_ready(superuser)
    before = set(superuser.execute("SELECT to_jsonb(w)::text FROM work_item w"))
    assert archive_round(superuser, maximum=1) == (0, 2)
    assert archived(superuser) == {(north, "succeeded"), (north, "replaced")}
    after = superuser.execute(
        "SELECT to_jsonb(w)::text FROM work_item w UNION ALL SELECT (to_jsonb(a) - 'archived_at')::text FROM archived_item a"
    )
    assert sorted(after) == sorted(before)
    assert act_on(paula, "replace", rejected).outcome == "applied"


def test_an_item_moves_after_the_days_of_the_rule_and_an_hour_after_its_tombstone(
    tenants: tuple[str, str], superuser: Any
) -> None:
    pay(tenants[0], "op-1")
    age_items(superuser, days=6)
    pay(tenants[1], "op-1")
    assert archive_round(superuser) == (0, 0)
    keep("work_table", None)
    assert archive_round(superuser) == (0, 0)
    keep("work_table", 5)
    assert step() == (0, 0, True), "it rests for an hour"
    assert [archive_round(superuser), archive_round(superuser)] == [(1, 0), (0, 0)]
    hour_goes_by(superuser)
    with transaction.atomic(using="worker"):
        enqueue(tenants[0], "slow")
        superuser.execute("UPDATE tombstone SET xid = pg_current_xact_id()")
        assert archive_round(superuser) == (0, 0), "a transaction from before the tombstone is still open"
    superuser.execute("UPDATE tombstone SET xid = '3'")
    assert archive_round(superuser) == (0, 1)
    assert archived(superuser) == {(tenants[0], "op-1")}


def test_the_keeper_goes_on_in_steps_also_if_all_items_ended_at_the_same_moment(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(7):
        pay(tenants[number % 2], f"op-{number // 2}")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET updated_at = now()")
    make_ready(superuser)
    monkeypatch.setattr(tasks, "ARCHIVE_ROWS", 2)
    for seconds, moved in ((0, 2), (60, 7)):
        monkeypatch.setattr(tasks, "ARCHIVE_SECONDS", seconds)
        tasks.archive()
        assert len(archived(superuser)) == moved


def test_a_tenant_that_is_being_erased_gets_no_new_tombstones(tenants: tuple[str, str], superuser: Any) -> None:
    for tenant in tenants:
        pay(tenant, "op-1")
    superuser.execute("UPDATE tenant SET erased_since = now() WHERE tenant_id = %s", [tenants[0]])
    age_items(superuser)
    assert archive_round(superuser) == (1, 0)


def test_an_archived_operation_that_comes_again_does_not_run_again(tenants: tuple[str, str], superuser: Any) -> None:
    north, south = tenants
    paid = pay(north, "op-1")
    take_in(message(north, "op-2"))
    protocol.complete(claim_one(), outcome_code="done")
    assert archive_items(superuser) == 2
    again = enqueue(north, payload_ref="op-1")
    assert (again.outcome, again.state, again.outcome_code) == (Answer.REPLAY, State.SUCCEEDED, "done")
    assert enqueue(north, payload_ref="op-1", payload_hash=bytes(32)).outcome == Answer.CONFLICT
    assert superuser.execute("SELECT op_digest FROM enqueue_conflict").fetchall() == [(paid.op_digest,)]
    assert take_in(message(north, "op-2"))[0].outcome == "replay"
    assert [plain_insert(north), plain_insert(south)] == [0, 1]
    assert found(superuser, "work_item", "operation_id") == {(south, "op-1")}
    assert found(superuser, "payload_leftover", "payload_ref") == set(), "its payload stays"


def test_an_enqueue_that_races_with_the_move_is_a_replay(
    tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    names = [f"op-{number}" for number in range(10)]
    for name in names:
        pay(tenants[0], name)
    make_ready(superuser)
    for name in names:
        moved, again = at_once(partial(step, 1), partial(enqueue, tenants[0], name))
        assert (moved[1], again.outcome, again.state) == (1, Answer.REPLAY, State.SUCCEEDED)
    assert found(superuser, "work_item", "operation_id") == set()


def test_an_enqueue_with_a_snapshot_from_before_the_move_is_a_replay(tenants: tuple[str, str], superuser: Any) -> None:
    pay(tenants[0], "op-1")
    make_ready(superuser)
    with transaction.atomic(using="worker"):
        connections["worker"].cursor().execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM work_item")
        assert step()[1] == 1
        assert enqueue(tenants[0]).outcome == Answer.REPLAY
        assert plain_insert(tenants[0]) == 0


@pytest.mark.parametrize("moves", [False, True], ids=["tombstone", "move"])
def test_workers_and_producers_do_not_wait_for_an_open_step(
    tenants: tuple[str, str], superuser: Any, moves: bool
) -> None:
    north, south = tenants
    old = pay(north, "op-1")
    (make_ready if moves else age_items)(superuser)
    connections["worker"].cursor().execute("SET lock_timeout = '1s'")
    with open_step() as done:
        assert done == (not moves, moves, True)
        assert enqueue(north).outcome == Answer.REPLAY
        assert enqueue(north, payload_hash=bytes(32)).outcome == Answer.CONFLICT
        assert plain_insert(north) == 0
        for tenant, name in ((north, "op-2"), (south, "op-1")):
            enqueue(tenant, name)
            claim = claim_one()
            protocol.begin(claim)
            protocol.heartbeat(claim, progress=1)
            protocol.refer(claim, reference="re_1")
            protocol.complete(claim, outcome_code="done")
        with pytest.raises(OwnershipLost):
            protocol.complete(old, outcome_code="late")
        assert protocol.note_rejected(old, tried="complete", outcome_code="late")


def test_what_a_worker_reports_days_too_late_is_kept(tenants: tuple[str, str], superuser: Any) -> None:
    """Its reference is the only write that waits for a move: for the step that moves this very item."""
    pay(tenants[1], "op-1")
    enqueue(tenants[0])
    frozen = claim_one("frozen")
    let_leases_run_out(superuser)
    protocol.complete(claim_one(), outcome_code="done")
    make_ready(superuser)
    with open_step():
        late = start_until_it_waits(lambda: protocol.refer(frozen, reference="re_late"), superuser)
    late.result()
    assert protocol.note_rejected(frozen, tried="complete", outcome_code="paid")
    kept = superuser.execute(
        "SELECT a.tenant_id, p.reference, e.outcome_code FROM archived_item a"
        " JOIN provider_reference p USING (item_id) JOIN work_event e USING (item_id) WHERE e.verb = 'late_outcome'"
    )
    assert kept.fetchall() == [(tenants[0], "re_late", "paid")]


def test_a_locked_item_is_left_for_the_next_round(tenants: tuple[str, str], superuser: Any) -> None:
    locked, _ = (pay(tenant, "op-1") for tenant in tenants)
    make_ready(superuser)
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item WHERE op_digest = %s FOR KEY SHARE", [locked.op_digest])
        assert step() == (0, 1, True)
    assert archive_round(superuser) == (0, 1)


def test_a_rotation_of_keys_waits_for_a_step_and_finds_its_tombstones(tenants: tuple[str, str], superuser: Any) -> None:
    pay(tenants[0], "op-1")
    age_items(superuser)
    rotate_tenant_key(tenant_id=tenants[0])
    with open_step():
        rotation = start_until_it_waits(lambda: list(redigest(tenant_id=tenants[0])), superuser)
    rotation.result()
    assert superuser.execute("SELECT digest_key_version FROM tombstone").fetchall() == [(2,)]


def test_nobody_changes_or_removes_an_archived_item_by_hand(tenants: tuple[str, str], superuser: Any) -> None:
    pay(tenants[0], "op-1")
    archive_items(superuser)
    with pytest.raises(psycopg.Error, match="never changes"):
        superuser.execute("UPDATE archived_item SET op_digest = 'x'")
    superuser.execute("SET ROLE fencewatch_owner")
    for statement in ("UPDATE archived_item SET fence = 0", "DELETE FROM archived_item", "TRUNCATE archived_item"):
        with pytest.raises(psycopg.Error, match="never"):
            superuser.execute(statement)


def test_tombstones_from_the_dump_of_an_older_server_are_written_again(
    tenants: tuple[str, str], superuser: Any
) -> None:
    make_item(State.SUCCEEDED, tenants[0])
    make_ready(superuser)
    for item_stays in (True, False):
        superuser.execute("UPDATE tombstone SET xid = '999999999999', item_stays = %s", [item_stays])
        assert archive_round(superuser) == (1, 0)
