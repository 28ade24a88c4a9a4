"""An item that is unknown because its payload was rejected: what it allows, also under a profile and after an erasure."""

import json

import pytest

from fencewatch.workitems.states import State
from tests.factories.actions import act_on
from tests.factories.items import add_job_type, guard_off, make_item
from tests.factories.people import add_person

REFUSAL = (
    "SELECT item_refusal(v.verb, v.states, v.wrong_state, jsonb_populate_record(w, %s), is_attached())"
    " FROM work_item w, verbs() v WHERE w.operation_id = %s AND v.verb = %s"
)


@pytest.fixture
def refusal(tenants, superuser):
    """Returns why an action is refused on the item `rejected` or `parked`, after changing these of its values."""
    add_job_type(target="D", max_attempts=1, settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0], "parked")
    claim = make_item(State.QUARANTINED, tenants[0], "rejected")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET foreign_claimed = true")
    assert act_on(add_person("pia", tenants[0], role="approver"), "reject", claim).state_now == "unknown"
    return lambda verb, item, **values: superuser.execute(REFUSAL, [json.dumps(values), item, verb]).fetchone()[0]


def test_a_rejection_bars_the_redrive_of_its_own_item_only(refusal):
    assert [refusal("redrive", item) for item in ("rejected", "parked")] == ["payload_rejected", "no_fresh_verdict"]


def test_a_rejected_payload_can_be_checked_but_neither_replaced_nor_rejected_again(refusal):
    found = [refusal(verb, "rejected") for verb in ("check", "replace", "reject")]
    assert found == [None, "not_quarantined", "not_quarantined"]


def test_a_profile_is_the_reason_only_for_an_action_that_suits_the_items_state(refusal, superuser):
    wrong_state = refusal("revoke", "rejected")
    superuser.execute("""INSERT INTO attachment (names, is_temporary) VALUES ('{"key": [], "write": {}}', false)""")
    superuser.execute(
        "INSERT INTO mirrored_row (item_id, tenant_id, operation_id, fence, is_open, is_shared, is_kept, written_at)"
        " SELECT item_id, tenant_id, operation_id, fence, true, false, true, now() FROM work_item"
    )
    assert [refusal("redrive", "parked"), refusal("approve", "rejected")] == ["not_in_profile"] * 2
    assert [refusal("approve", "parked"), refusal("revoke", "rejected")] == ["not_quarantined", wrong_state]
    assert wrong_state not in (None, "not_in_profile")


def test_a_closed_item_has_ended_once_an_erasure_has_cleared_its_history(refusal, superuser):
    def ends(item, **values):
        return refusal("reconcile", item, **values) == "ended"

    with superuser.transaction():
        superuser.execute("SET LOCAL session_replication_role = replica")  # the erasure's own row is not needed
        superuser.execute(
            "INSERT INTO erasure_item (erasure_id, item_id, op_digest, result) SELECT gen_random_uuid(), item_id, op_digest,"
            " CASE operation_id WHEN 'parked' THEN 'cleared' ELSE 'held' END FROM work_item"
        )
    assert [ends("parked", closed=True), ends("parked"), ends("rejected", closed=True)] == [True, False, False]
    assert refusal("reconcile", "parked", closed=True, state="queued") == "not_unknown"
