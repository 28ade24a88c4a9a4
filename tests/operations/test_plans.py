"""With many rows, verbs and the schedule find their item by an index. No statement scans the whole work table."""

from typing import Any

import pytest
from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.operations import actions
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ITEM_VERBS
from fencewatch.workitems.worker import payload_checker, reconciler
from tests.factories.actions import act, act_on, age_items, answer_waiting_run, check_payload_now, seen
from tests.factories.items import add_job_type, claim_one, enqueue, make_item
from tests.factories.many_items import fill
from tests.factories.people import add_person
from tests.factories.query_plans import count_scans
from tests.factories.readers import context
from tests.factories.second_person import decide, newest_request, send_request

ROWS = 40_000


@pytest.fixture
def many_items(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(settle_seconds=0)
    fill(superuser, rows=ROWS)


def test_actions_and_the_schedule_use_indexes(many_items: None, tenants: tuple[str, str], superuser: Any) -> None:
    ada = add_person("ada", tenants[0])
    add_job_type("plain.call", target="D", max_attempts=1, settle_seconds=0)
    claims = {name: make_item(State.UNKNOWN, tenants[0], name, job_type="plain.call") for name in ("told", "shown")}
    age_items(superuser, seconds=60)
    seen_items = {name: seen(tenants[0], name) for name in claims}
    before = count_scans(superuser)
    assert reconciler.schedule(limit=5) == 5
    answer_waiting_run("did_not_happen")
    act(ada, "verdict", claims["told"].op_digest, seen_items["told"], verdict="did_not_happen")
    act(ada, "abandon", claims["told"].op_digest, seen(tenants[0], "told"))
    act(ada, "reveal", claims["shown"].op_digest, seen_items["shown"])
    with operator_context(ada.pk):
        assert len(actions.offers(claims["shown"].op_digest)) == len(ITEM_VERBS)
        assert actions.revealed(seen_items["shown"].token) == "shown"
    pia, paul = (add_person(name, tenants[0], role="approver") for name in ("pia", "paul"))
    add_job_type("payload.call", second_person=["approve"])
    digest = make_item(State.QUARANTINED, tenants[0], "wrong", job_type="payload.call").op_digest
    check_payload_now(pia, digest, tenants[0], "wrong", job_type="payload.call")
    assert send_request(pia, "approve", digest, seen(tenants[0], "wrong")).outcome == "applied"
    assert decide(paul, newest_request(superuser)).outcome == "applied"
    payload_checker.schedule(limit=5)
    add_job_type("buggy", max_attempts=1, redrive_failed=True, hold_twins_seconds=60)
    failed = make_item(State.CLAIMED, tenants[0], "failed", job_type="buggy")
    protocol.release(failed)
    assert act_on(ada, "redrive", failed).state_now == "queued"
    assert act_on(ada, "abandon", claim_one(job_type="buggy")).state_now == "failed_terminal"
    assert count_scans(superuser) == before


def test_the_schedule_calls_no_function_for_each_item_that_is_not_due(many_items: None, superuser: Any) -> None:
    superuser.execute(
        "INSERT INTO reconcile_run (tenant_id, operation_id, item_id, tenant_digest, job_type, fence, owner,"
        " asked_at, expires_at,"
        " ended_at, ended_as, verdict) SELECT tenant_id, operation_id, item_id, tenant_digest, job_type,"
        " fence, 'host/9/rec',"
        " clock_timestamp(), clock_timestamp(), clock_timestamp(), 'answered', 'did_not_happen'"
        " FROM work_item WHERE state = 'unknown'"
    )
    with superuser.transaction():
        superuser.execute("SET LOCAL track_functions = 'all'")
        assert superuser.execute("SELECT fencewatch.schedule_reconciles(5)").fetchone() == (0,)
        often = superuser.execute("SELECT funcname FROM pg_stat_xact_user_functions WHERE calls > 100").fetchall()
    assert often == []


def test_a_preview_looks_at_each_item_once(tenants: tuple[str, str], superuser: Any) -> None:
    ada = add_person("ada", tenants[0])
    add_job_type()
    digests = [make_item(State.UNKNOWN, tenants[0], f"op-{number}").op_digest for number in range(30)]
    signed = context(superuser.info.backend_pid, user_id=ada.pk)
    with superuser.transaction():
        superuser.execute("SELECT set_config('fencewatch.context', %s, true)", [signed])
        superuser.execute("SET LOCAL track_functions = 'all'")
        (batch,) = superuser.execute("SELECT fencewatch.open_batch('redrive', '{}', '', false)").fetchone()
        superuser.execute("SELECT fencewatch.add_to_batch(%s, %s::bytea[], NULL)", [batch, digests])
        assert superuser.execute("SELECT fencewatch.examine_batch(%s, 1000)", [batch]).fetchone() == (30,)
        calls = "SELECT calls FROM pg_stat_xact_user_functions WHERE funcname = 'forecast'"
        assert superuser.execute(calls).fetchone() == (30,)


def test_a_sweep_does_not_read_queued_items(many_items: None, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type("held.first", approve_first_run=True)
    for number in range(3):
        enqueue(tenants[0], f"held-{number}", job_type="held.first")
    read = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'work_item'"
    with superuser.transaction():
        before = superuser.execute(read).fetchone()
        superuser.execute("SELECT fencewatch.hold_first_runs(1000)")
        assert superuser.execute(read).fetchone() == before


def test_the_count_notices_a_full_scan(many_items: None, superuser: Any) -> None:
    before = count_scans(superuser)
    with connections["worker"].cursor() as cursor:
        cursor.execute("SELECT count(*) FROM work_item WHERE payload_ref = 'nowhere'")
    assert count_scans(superuser) == before + 1
