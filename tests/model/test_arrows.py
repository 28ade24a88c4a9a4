"""The arrows of the state machine are the same in `states.py`, in the guard, in the documents and in the model."""

import json
import re
from collections.abc import Iterator
from typing import Any

import psycopg

from fencewatch.workitems.states import ARROWS, State
from tests.factories.items import add_job_type, guard_off, make_item
from tests.fixtures.processes import ROOT
from tests.model.variants import MODEL

type Arrow = tuple[str, str, str]

TABLE: set[Arrow] = {(str(before), verb, str(after)) for before, verb, after in ARROWS}
LEASED = "lease_owner = 'w', lease_expires_at = clock_timestamp() + interval '1 minute'"
NEXT_CLAIM = f"state = 'claimed', fence = fence + 1, stamping_fence = fence + 1, attempts = attempts + 1, {LEASED}"
CHANGE_OF_HOLDER = {
    "begin": "effect_fence = fence, effect_at = clock_timestamp()",
    "heartbeat": "progress = progress + 1",
}
OUTCOME = "outcome_code = 'tried', max_attempts = greatest(max_attempts, attempts + 1)"
WITHOUT_LOOKUP = "foreign_claimed = true, stamping_fence = NULL, outcome_code = 'ruled_out'"
PEOPLE = (
    "revoke",
    "reconcile",
    "redrive",
    "verdict",
    "abandon",
    "approve",
    "reject",
    "replace",
    "run_now",
    "confirm_exit",
    "run_elsewhere",
)

BEGUN = "effect_fence = fence, effect_at = now()"
LEASE_OVER = "lease_expires_at = now() - interval '1 second'"
FIRST_RUN = "fence = 0, attempts = 0, unspent_attempts = 0, stamping_fence = NULL, start_when_approved = now()"
# The situations that decide about an arrow: a state, and further columns.
SITUATIONS = (
    (State.QUEUED, ""),
    (State.QUEUED, BEGUN),
    (State.QUEUED, "failing_since = now(), failed_with = '-', available_at = now() + interval '1 hour'"),
    (State.QUEUED, "outcome_code = 'paid'"),  # the answer of a last lookup
    (State.QUEUED, FIRST_RUN),
    (State.QUEUED, f"{FIRST_RUN}, enqueue_timeline = 0"),  # a failover may have lost a claim
    (State.CLAIMED, ""),
    (State.CLAIMED, BEGUN),
    (State.CLAIMED, LEASE_OVER),
    (State.CLAIMED, f"{LEASE_OVER}, max_attempts = 1"),
    (State.UNKNOWN, ""),
    (State.UNKNOWN, "outcome_code = 'paid'"),  # the system's answer
    (State.UNKNOWN, "outcome_code = 'declined'"),
    (State.UNKNOWN, "outcome_code = 'rejected'"),
    (State.QUARANTINED, ""),
    (State.QUARANTINED, "outcome_code = 'paid'"),
    (State.QUARANTINED, BEGUN),
    (State.QUARANTINED, WITHOUT_LOOKUP),
    (State.FAILED_TERMINAL, ""),
    (State.FAILED_TERMINAL, "outcome_code = 'attempts_used_up', max_attempts = 1"),
    (State.SUCCEEDED, ""),
)


def test_the_model_has_the_arrows_of_the_table() -> None:
    models = (MODEL, MODEL.with_name("last_lookup.pml"), MODEL.with_name("approval_rule.pml"))
    marked = re.findall(r"\bmove\((\w+), (\w+), (\w+)\)", "".join(model.read_text() for model in models))
    assert {arrow for arrow in marked if arrow != ("from", "verb", "to")} == TABLE


def test_the_documents_name_the_actions_that_lead_out_of_each_state() -> None:
    rows = re.findall(
        r"^\| `(\w+)` \| [^|]* \| ([^|]*) \|", (ROOT / "docs/reference/states-and-actions.md").read_text(), re.MULTILINE
    )
    verbs = {verb for _, verb, _ in TABLE}
    named = {state: verbs & set(re.findall(r"\w+", leaves)) for state, leaves in rows if state in set(State)}
    assert named == {str(state): {verb for before, verb, _ in TABLE if before == state} for state in State}


def test_the_guard_allows_exactly_the_arrows_of_the_table(
    database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    """Try every change of state on an item in each situation, under every role that writes, and undo it."""
    items = make_items(superuser, tenants[0])
    with superuser.transaction(force_rollback=True):
        superuser.execute(
            "CREATE OR REPLACE FUNCTION fencewatch.second_person_refusal(of_verb text, of_item bytea) RETURNS text"
            " LANGUAGE sql AS 'SELECT NULL::text'"  # as if another person had agreed
        )
        superuser.execute(
            "CREATE POLICY every_tenant ON work_item TO fencewatch_actions USING (true) WITH CHECK (true)"
        )
        allowed = {arrow for item in items for arrow in allowed_arrows(superuser, item)}
    assert allowed == TABLE - {
        ("unknown", verb, "unknown") for verb in ("confirm_exit", "run_elsewhere")
    }  # attached only


def allowed_arrows(superuser: Any, item: str) -> Iterator[Arrow]:
    """The arrows by which this item may leave its state, or stay in it."""
    (before,) = superuser.execute("SELECT state FROM work_item WHERE operation_id = %s", [item]).fetchone()
    for role, verb, after, change in all_changes():
        try:
            with superuser.transaction() as tried:
                superuser.execute(
                    "SELECT set_config('fencewatch.worker', 'stamps', true), set_config('fencewatch.action',"
                    " %s, true), set_config('role', %s, true)",
                    [json.dumps({"verb": verb}) if verb in (*PEOPLE, "webhook", "void", "cancel") else "", role],
                )
                if superuser.execute(f"UPDATE work_item SET {change} WHERE operation_id = '{item}'").rowcount:
                    superuser.execute("RESET ROLE")
                    yield before, verb or verb_in_history(superuser, item), after
                raise psycopg.Rollback(tried)
        except psycopg.Error:
            continue


def verb_in_history(superuser: Any, item: str) -> str:
    """The verb that the history records for the change."""
    return superuser.execute(
        "SELECT e.verb FROM work_event e JOIN work_item w USING (item_id) WHERE w.operation_id = %s"
        " ORDER BY event_id DESC LIMIT 1",
        [item],
    ).fetchone()[0]


def all_changes() -> Iterator[tuple[str, str, str, str]]:
    """All changes to try: role, verb, next state, and columns. If the verb is empty, the history names it."""
    yield "fencewatch_worker", "", "claimed", NEXT_CLAIM
    for verb, change in CHANGE_OF_HOLDER.items():
        yield "fencewatch_worker", verb, "claimed", change
    for after in State:
        if after is not State.CLAIMED:
            yield "fencewatch_worker", "", after, f"state = '{after}', {OUTCOME}"
            yield "fencewatch_keeping", "sweep", after, f"state = '{after}', {OUTCOME}"
            for verb in PEOPLE:
                yield "fencewatch_actions", verb, after, f"state = '{after}', fence = fence + 1, {OUTCOME}"
            yield "fencewatch_owner", "webhook", after, f"state = '{after}', fence = fence + 1, {OUTCOME}"
            yield "fencewatch_owner", "cancel", after, f"state = '{after}', fence = fence + 1, outcome_code = 'tried'"
            yield "fencewatch_owner", "void", after, f"state = '{after}', fence = fence + 1, outcome_code = 'tried'"
            for verb in ("reconcile", "redrive"):
                yield "fencewatch_reconciling", verb, after, f"state = '{after}', fence = fence + 1, {OUTCOME}"


def make_items(superuser: Any, tenant: str) -> list[str]:
    """Make an item for each situation, with the reconcile's answer and the payload check that people's verbs need."""
    for number, (state, columns) in enumerate(SITUATIONS):
        lookup = {"reconciles": False, "no_reconciler_because": "it has none"} if columns == WITHOUT_LOOKUP else {}
        job_type = add_job_type(f"test.{number}", settle_seconds=0, redrive_failed=True, **lookup)
        make_item(state, tenant, f"op-{number}", job_type=job_type)
        with guard_off(superuser):
            superuser.execute(f"UPDATE work_item SET {columns or 'progress = 0'} WHERE operation_id = 'op-{number}'")
    superuser.execute(
        "INSERT INTO reconcile_run (tenant_id, operation_id, item_id, tenant_digest, job_type, fence, owner,"
        " expires_at, asked_at, ended_at, ended_as, outcome_code, verdict)"
        " SELECT tenant_id, operation_id, item_id, tenant_digest, job_type, fence, 'host/9/rec', now(),"
        " now(), now(), 'answered', CASE WHEN outcome_code IN ('paid', 'declined') THEN outcome_code END,"
        " CASE outcome_code WHEN 'paid' THEN 'happened' ELSE 'did_not_happen' END FROM work_item"
        " WHERE state = 'unknown' OR outcome_code IN ('paid', 'ruled_out')"
    )
    superuser.execute(
        "INSERT INTO work_event (item_id, tenant_digest, verb, state_after, fence, attempts)"
        " SELECT item_id, tenant_digest, 'reject', state, fence, attempts FROM work_item WHERE outcome_code = 'rejected'"
    )
    superuser.execute(
        "INSERT INTO payload_check (tenant_id, operation_id, item_id, tenant_digest, job_type, fence, owner,"
        " expires_at, checked_at, ended_at, ended_as, hash_found)"
        " SELECT tenant_id, operation_id, item_id, tenant_digest, job_type, fence, 'host/9/chk', now(),"
        " now(), now(), 'checked', payload_hash FROM work_item"
    )
    return [f"op-{number}" for number in range(len(SITUATIONS))]
