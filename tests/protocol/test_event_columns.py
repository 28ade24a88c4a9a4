"""History events: the rows and columns that the work table's triggers write to `work_event`."""

from typing import Any

import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import State
from tests.factories.actions import act_on
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, let_leases_run_out, make_item
from tests.factories.people import add_person


def test_events_go_to_the_open_partition(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    superuser.execute("UPDATE history_part SET closed_at = now() WHERE opened_at IS NOT NULL")
    enqueue(tenants[0], "while none is open")
    superuser.execute("UPDATE history_part SET opened_at = now() WHERE part = 5")
    enqueue(tenants[0], "afterwards")
    assert superuser.execute("SELECT part FROM work_event ORDER BY event_id").fetchall() == [(0,), (5,)]


def test_events_record_how_long_an_item_waited_and_ran(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(tenants[0])
    superuser.execute("UPDATE work_item SET available_at = now() - interval '2 hours'")
    claim = claim_one()
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET claimed_at = now() - interval '1 hour'")
    protocol.begin(claim)
    protocol.complete(claim, outcome_code="done")
    hours = dict(superuser.execute("SELECT verb, round(seconds / 3600) FROM work_event").fetchall())
    assert hours == {"enqueue": None, "claim": 2, "begin": None, "complete": 1}


def test_a_withdrawn_stamp_gets_no_event_and_a_sweep_does(
    tenants: tuple[str, str], superuser: Any, verbs_of: Any
) -> None:
    add_job_type(max_attempts=1)
    claim = make_item(State.CLAIMED, tenants[0])
    protocol.begin(claim)
    protocol.write(Write(Verb.WITHDRAW, claim))
    let_leases_run_out(superuser)
    assert protocol.sweep().failed_terminal == 1
    assert verbs_of(tenants[0]) == ["enqueue", "claim", "begin", "sweep"]


def test_the_event_of_an_action_names_its_user(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    ada = add_person("ada", tenants[0])
    assert act_on(ada, "abandon", make_item(State.QUEUED, tenants[0])).outcome == "applied"
    assert superuser.execute("SELECT detail -> 'by' FROM work_event WHERE verb = 'abandon'").fetchall() == [(ada.pk,)]


def test_a_takeover_beside_a_completion_is_not_audited_as_an_action(
    claims: list[protocol.Claim], superuser: Any, verbs_of: Any
) -> None:
    let_leases_run_out(superuser)
    with transaction.atomic(using="worker"), connections["worker"].cursor() as cursor:
        cursor.execute("""SET LOCAL fencewatch.action = '{"verb": "revoke"}'""")
        cursor.execute(
            "UPDATE work_item SET state = CASE operation_id WHEN 'op-1' THEN state ELSE 'succeeded' END,"
            " fence = fence + (operation_id = 'op-1')::int, attempts = attempts + (operation_id = 'op-1')::int"
        )
    assert [verbs_of(one.tenant_id, one.operation_id)[-1] for one in claims] == ["takeover", "takeover", "complete"]
    assert superuser.execute("SELECT FROM audit_entry WHERE verb = 'revoke'").fetchall() == []


@pytest.mark.parametrize(("is_moved", "events"), [(False, ["enqueue"]), (True, [])])
def test_an_item_that_arrives_with_its_tenant_gets_no_second_enqueue_event(
    tenants: tuple[str, str], superuser: Any, verbs_of: Any, is_moved: bool, events: list[str]
) -> None:
    add_job_type()
    enqueue(tenants[0])
    copied = (
        "tenant_id, tenant_digest, digest_key_version, payload_hash, payload_ref, job_type, max_attempts,"
        " enqueued_at, available_at, enqueue_timeline"
    )
    with superuser.transaction():
        superuser.execute("SET LOCAL ROLE fencewatch_owner")
        superuser.execute("SELECT set_config('fencewatch.moves', %s, true)", [tenants[0] if is_moved else ""])
        superuser.execute(
            f"INSERT INTO work_item (operation_id, op_digest, {copied})"
            f" SELECT 'copy', sha256('copy'), {copied} FROM work_item"
        )
    assert verbs_of(tenants[0], "copy") == events
