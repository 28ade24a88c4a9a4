"""
The writes that the guard allows to one writer only: the owner's functions, an adopted table's programs, or old workers.

As in test_guard_conditions.py, the writers have every right on the table, so only the guard can refuse.
"""

from dataclasses import replace

import psycopg
import pytest

from fencewatch.workitems.states import State
from tests.protocol.writes import (
    ABANDON,
    APPROVE,
    CLAIM,
    HEARTBEAT,
    PARK,
    PUT_OFF,
    REDRIVE,
    RELEASE,
    REVOKE,
    REVOKE_TO_QUEUE,
    STARTED_UNSTAMPED,
    SUPERUSER,
    TAKEOVER,
    VERDICT,
    Write,
    write_row,
)

OWNER, OTHER_ROLE = "fencewatch_owner", "fencewatch_actions"


def adopted(write):
    """The same write to a row of an adopted table's own programs."""
    adoption = "INSERT INTO adoption (most_attempts, workers) VALUES (5, '{}')"
    return replace(write, prepare=adoption).with_changes(
        role=OTHER_ROLE, before={"job_type": "'legacy'", "stamping_fence": "NULL"}
    )


REASSIGN = Write(
    role=OWNER,
    item=State.QUEUED,
    prepare="UPDATE job_type SET declared_at = now() WHERE name = 'of.type.d'",
    before={"job_type": "'of.type.d'"},
    changes={"job_type": "'legacy'"},
)
LIMIT_KEY = Write(role=OWNER, item=State.QUEUED, changes={"claim_limit_key": "'7'"})
HASTEN = PUT_OFF.with_changes(
    before={"outcome_code": "'away:release'"}, available_at="available_at - interval '1 hour'"
)
MORE_ATTEMPTS = adopted(Write(item=State.QUEUED, changes={"max_attempts": "max_attempts + 2"}))
WITHDRAW_STAMP = Write(role=OWNER, item=State.CLAIMED, before={"effect_fence": "fence"}, changes={"effect_fence": "1"})
RETRY = RELEASE.with_changes(role=OWNER, before={"effect_fence": "fence"}, outcome_code="'retry'")
COMPLETE = PARK.with_changes(
    state="'succeeded'",
    outcome_code="'paid'",
    lease_owner="NULL",
    lease_expires_at="NULL",
    updated_at="clock_timestamp()",
)
VOID = replace(REVOKE, role=OWNER, verb="void")
VOID_FAILURE = replace(VOID, item=State.FAILED_TERMINAL).with_changes(state="'failed_terminal'")
WEBHOOK = replace(REVOKE, role=OWNER, verb="webhook").with_changes(state="'succeeded'")
CANCEL, SWEEP = replace(ABANDON, role=OWNER, verb="cancel"), replace(REVOKE, role=OWNER, verb="sweep")
OWNER_ABANDONS = ABANDON.with_changes(role=OWNER)
WITHOUT_CODE = OWNER_ABANDONS.with_changes(before={"job_type": "'not.registered'"})
NOT_BEGUN = {"effect_fence": "NULL", "effect_at": "NULL"}

ALLOWED = {
    "assign a foreign row another job type": REASSIGN,
    "set an identifying column to its value": HEARTBEAT.with_changes(tenant_id="tenant_id"),
    "assign a limit's key": LIMIT_KEY,
    "end the wait for another release": HASTEN,
    "adopted: more attempts while queued": MORE_ATTEMPTS,
    "adopted: more attempts while claimed": replace(MORE_ATTEMPTS, item=State.CLAIMED),
    "adopted: more attempts at the end of a claim": adopted(PARK.with_changes(max_attempts="max_attempts + 2")),
    "withdraw the claim's own stamp": WITHDRAW_STAMP,
    "retry after the effect began": RETRY,
    "complete": COMPLETE,
    "void": VOID,
    "webhook": WEBHOOK,
    "cancel": CANCEL.with_changes(before=NOT_BEGUN),
    "abandon an item of no job type": WITHOUT_CODE,
    "abandon an item of a retired job type": replace(
        OWNER_ABANDONS, prepare="UPDATE job_type SET retired_at = now() WHERE name = 'test.job'"
    ),
}
REFUSED = {
    "identity, payload and first-seen time": [REASSIGN.with_changes(role=SUPERUSER)],
    "the priority of an item": [HEARTBEAT.with_changes(claim_priority="7")],
    "changes by a verb only": [
        LIMIT_KEY.with_changes(role=OTHER_ROLE),
        LIMIT_KEY.with_changes(claim_limit_key="claim_limit_key"),
        LIMIT_KEY.with_changes(progress="progress + 1"),
        HASTEN.with_changes(before={"outcome_code": "'retry'"}),
        MORE_ATTEMPTS.with_changes(progress="progress + 1"),
    ],
    "stamped with the fence of its claim": [
        WITHDRAW_STAMP.with_changes(before={"effect_fence": "2"}),
        WITHDRAW_STAMP.with_changes(effect_fence="fence + 1"),
    ],
    "neither released nor quarantined": [RETRY.with_changes(outcome_code="'other'")],
    "one back at most": [COMPLETE.with_changes(unspent_attempts="unspent_attempts + 1")],
    "leaves attempts, stamps and identity alone": [
        replace(APPROVE, item=State.UNKNOWN).with_changes(unspent_attempts="unspent_attempts + 1")
    ],
    "by a late outcome": [
        VOID.with_changes(attempts="attempts + 1"),
        VOID.with_changes(state="'queued'"),
        replace(VOID, item=State.SUCCEEDED),
    ],
    "by a webhook": [WEBHOOK.with_changes(state="'unknown'"), replace(WEBHOOK, item=State.QUARANTINED)],
    "ends an item that has never begun": [CANCEL, CANCEL.with_changes(before=NOT_BEGUN, state="'succeeded'")],
    "only a claim moves the fence": [
        *(write.with_changes(role=SUPERUSER) for write in (VOID, WEBHOOK, CANCEL, SWEEP, WITHOUT_CODE)),
        *(write.with_changes(fence="fence - 1") for write in (WEBHOOK, CANCEL)),
        REVOKE.with_changes(role="fencewatch_reconciling"),
        OWNER_ABANDONS,
        REDRIVE.with_changes(role=OWNER, before={"job_type": "'not.registered'"}),
    ],
}


@pytest.mark.parametrize("name", ALLOWED)
def test_the_guard_allows_each_of_these_writes_to_its_writer(name, unprotected_items):
    assert write_row(ALLOWED[name], unprotected_items)


@pytest.mark.parametrize(("answer", "write"), [(answer, write) for answer in REFUSED for write in REFUSED[answer]])
def test_the_guard_refuses_them_to_other_writers_or_with_one_more_change(answer, write, unprotected_items):
    with pytest.raises(psycopg.Error, match=answer):
        write_row(write, unprotected_items)


WITH_KEY = {"idempotency_key": "gen_random_uuid()"}
OLD_CLAIM = CLAIM.with_changes(before={"effect_system": "'bank'", "idempotency_key": "NULL"})
OF_TYPE_A = {"job_type": "'of.type.a'"}


@pytest.mark.parametrize(
    ("claim", "system", "has_key"),
    [
        (OLD_CLAIM, "bank", False),
        (OLD_CLAIM.with_changes(before=WITH_KEY), "?", True),
        (OLD_CLAIM.with_changes(before={"pending_since": "now()"}), "?", False),
        (OLD_CLAIM.with_changes(before=WITH_KEY | NOT_BEGUN), "bank", False),
        (OLD_CLAIM.with_changes(before=WITH_KEY | NOT_BEGUN | {"enqueue_timeline": "0"}), "?", True),
        (OLD_CLAIM.with_changes(before=WITH_KEY | OF_TYPE_A), "bank", False),
        (OLD_CLAIM.with_changes(before=WITH_KEY, outcome_code="'knows_pending'"), "bank", True),
        (OLD_CLAIM.with_changes(before=WITH_KEY | OF_TYPE_A, stamping_fence="stamping_fence"), "bank", True),
    ],
    ids=["old key", "begun", "pending", "not begun", "failover", "same database", "new worker", "foreign worker"],
)
def test_an_old_worker_sends_its_own_key_only_if_no_other_key_may_have_been_sent(
    claim, system, has_key, unprotected_items
):
    row = write_row(claim, unprotected_items)
    assert (row["effect_system"], row["idempotency_key"] is not None) == (system, has_key)


BESIDE_OTHERS = TAKEOVER.with_changes(before={"runs_alone": "false", "unspent_attempts": "0"})
CLEARED = OF_TYPE_A | {"cleared_for_attempt": "attempts"}
FIRST_CLAIM = CLAIM.with_changes(
    before={"effect_system": "''", "max_attempts": "1", "attempts": "0", "unspent_attempts": "0"}
)
WAITED = {"waiting_in_worker": "true"}
LAST_ATTEMPT = {"max_attempts": "attempts"}


@pytest.mark.parametrize(
    ("write", "column", "value"),
    [
        # A claim that ran beside others is not held against the item, unless its worker stamps nothing.
        (BESIDE_OTHERS, "unspent_attempts", 1),
        (BESIDE_OTHERS.with_changes(before={"stamping_fence": "NULL"}), "unspent_attempts", 0),
        # An item that was enqueued before its job type was registered gets that job type's attempts, once.
        (FIRST_CLAIM, "max_attempts", 3),
        (FIRST_CLAIM.with_changes(before={"effect_system": "'bank'"}), "max_attempts", 1),
        (
            TAKEOVER.with_changes(
                before=WAITED | LAST_ATTEMPT | {"job_type": "'of.type.d'", "effect_system": "''"},
                max_attempts="attempts + 1",
            ),
            "max_attempts",
            2,
        ),
        (CLAIM.with_changes(lease_owner="''"), "lease_owner", "?"),
        (CLAIM.with_changes(lease_owner="repeat('w', 201)"), "lease_owner", "w" * 200),
        # A clearance moves on only with an attempt that is given back.
        (TAKEOVER.with_changes(before=CLEARED | WAITED), "cleared_for_attempt", 2),
        (RELEASE.with_changes(before=CLEARED), "cleared_for_attempt", 1),
        (APPROVE.with_changes(before=CLEARED), "cleared_for_attempt", 1),
        # It ends with the timeline of its fence.
        (CLAIM.with_changes(before=CLEARED | {"fence": "2", "stamping_fence": "2"}), "cleared_for_attempt", None),
        # A program's row that is queued without an attempt left would never be seen again.
        (adopted(RELEASE), "state", "queued"),
        (adopted(RELEASE).with_changes(before=LAST_ATTEMPT), "state", "unknown"),
        (adopted(PARK).with_changes(before=LAST_ATTEMPT, state="'succeeded'"), "state", "succeeded"),
        # A failure that no person has decided still needs its owner.
        (ABANDON, "closed", True),
        (WEBHOOK.with_changes(state="'failed_terminal'"), "closed", False),
        # A late outcome reopens no failed item, and stamps a handler of type D that has started.
        (VOID_FAILURE.with_changes(before={"closed": "true"}), "closed", True),
        (VOID.with_changes(before=STARTED_UNSTAMPED), "effect_system", "desk"),
    ],
)
def test_the_guard_fills_in_what_the_writer_left_out(write, column, value, unprotected_items):
    assert write_row(write, unprotected_items)[column] == value


def test_only_an_adopted_tables_programs_may_delay_a_row_by_its_time_of_change(unprotected_items):
    delayed = RELEASE.with_changes(updated_at="'2999-01-01'")
    theirs, ours = (write_row(write, unprotected_items)["updated_at"].year for write in (adopted(delayed), delayed))
    assert theirs == 2999 > ours


def test_an_item_stays_pending_unless_it_is_redriven(unprotected_items):
    pending = {"pending_since": "now()"}
    writes = (REVOKE_TO_QUEUE, VERDICT, REDRIVE)
    rows = [write_row(write.with_changes(before=pending), unprotected_items) for write in writes]
    assert [row["pending_since"] is None for row in rows] == [False, False, True]
