"""The result of an action when something else changes its item, or stands in its way."""

import json

import pytest
from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.operations.actions import submit_item_action
from fencewatch.workitems.states import State
from tests.factories.actions import WHY, act, act_on, check_payload_now, seen
from tests.factories.archive import archive_items
from tests.factories.items import add_job_type, claim_one, guard_off, make_item, parked, row
from tests.factories.kept_webhooks import keep
from tests.factories.late_outcomes import let_run_again
from tests.factories.pauses import digest_of_tenant
from tests.factories.people import add_person
from tests.fixtures.threads import start_until_it_waits


def test_an_archived_item_does_not_stand_in_for_a_missing_one(ada, tenants, superuser):
    add_job_type()
    digest, expected = make_item(State.SUCCEEDED, tenants[0]).op_digest, [seen(tenants[0]) for _ in range(2)]
    assert archive_items(superuser) == 1
    archived, missing = act(ada, "revoke", digest, expected[0]), act(ada, "revoke", bytes(32), expected[1])
    assert (archived.because, archived.state_now) == ("archived", "succeeded")
    assert (missing.because, missing.state_now) == ("no_such_item", None)


def test_an_action_on_an_item_ignores_a_tenant_among_its_inputs(ada, claim, tenants):
    inputs = {"tenant": digest_of_tenant(tenants[1]).hex()}
    with operator_context(ada.pk, writes=True):
        answer = submit_item_action("reconcile", claim.op_digest, seen(tenants[0]), inputs=inputs, using="default")
    assert answer.outcome == "applied"


@pytest.mark.parametrize(
    ("change", "outcome"),
    [("effect_fence = fence", "changed"), ("waiting_in_worker = false", "changed"), ("progress = 1", "applied")],
)
def test_a_revoke_that_waited_for_the_handlers_start_or_stamp_is_not_applied(ada, tenants, superuser, change, outcome):
    add_job_type(target="A")
    claim = make_item(State.CLAIMED, tenants[0])
    superuser.execute("UPDATE work_item SET waiting_in_worker = true")
    with superuser.transaction():
        superuser.execute(f"UPDATE work_item SET {change}")
        revoke = start_until_it_waits(lambda: act_on(ada, "revoke", claim), superuser)
    assert revoke.result().outcome == outcome


def test_a_revoke_reports_its_own_change_although_a_kept_webhook_then_ends_the_item(ada, tenants, superuser):
    add_job_type()
    claim = make_item(State.CLAIMED, tenants[0])
    protocol.begin(claim)
    keep(claim, State.SUCCEEDED)
    assert act_on(ada, "revoke", claim).state_now == "unknown"
    assert row(tenants[0])["state"] == "succeeded"


@pytest.mark.parametrize(
    ("obstacle", "outcomes"),
    [
        ("locked", ["busy", "applied"]),
        ("unreachable", ["busy", "applied"]),
        ("changed_meanwhile", ["changed", "changed"]),
        ("read_only", ["refused", "refused"]),
    ],
)
def test_a_form_can_be_sent_again_only_if_the_attached_table_was_busy(ada, claim, superuser, obstacle, outcomes):
    item, form = row(claim.tenant_id), seen(claim.tenant_id)
    superuser.execute("INSERT INTO attachment (names, is_temporary) VALUES ('{}', false)")
    superuser.execute(
        "INSERT INTO mirrored_row (item_id, tenant_id, operation_id, fence, is_open, is_shared, is_kept, written_at)"
        " SELECT item_id, tenant_id, operation_id, fence, true, false, true, now() FROM work_item"
    )

    def send(obstacles):
        with operator_context(ada.pk, writes=True), connections["default"].cursor() as cursor:
            cursor.execute("SELECT set_config('fencewatch.obstacles', %s, true)", [json.dumps(obstacles)])
            cursor.execute(
                "SELECT outcome FROM fencewatch.act('reconcile', %s, %s, %s, NULL, NULL, NULL, %s, NULL, %s, NULL)",
                [claim.op_digest, form.state, form.fence, WHY, form.token],
            )
            return cursor.fetchone()[0]

    assert [send({item["item_id"]: obstacle}), send({})] == outcomes


@pytest.mark.parametrize(
    ("drops_repeats", "acted_in", "is_cleared"), [(True, "bank", False), (False, "bank", True), (True, "other", True)]
)
def test_a_manual_verdict_spares_the_next_lookup_only_if_no_lookup_could_settle_it(
    ada, tenants, superuser, drops_repeats, acted_in, is_cleared
):
    claim = parked(tenants[0], system="bank", drops_repeats=drops_repeats)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET effect_system = %s", [acted_in])
    let_run_again(ada, add_person("bob", tenants[0]), claim)
    assert claim_one().cleared == is_cleared


def test_an_item_that_is_past_its_attempts_is_approved_for_one_more(ada, tenants, superuser):
    """A team's own table may have no limit of attempts, which reads as 0, or may count beyond its limit."""
    add_job_type(attempts_ceiling=10)
    claim = make_item(State.QUARANTINED, tenants[0])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET attempts = 5, max_attempts = 3")
    add_membership(user_id=ada.pk, tenant_id=tenants[0], role="approver")
    check_payload_now(ada, claim.op_digest, tenants[0])
    assert act_on(ada, "approve", claim).outcome == "applied"
    assert (row(tenants[0])["state"], row(tenants[0])["max_attempts"]) == ("queued", 6)
