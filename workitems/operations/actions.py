"""Python wrappers for operator actions. The database validates and applies each one, and returns its result.

Call them inside `operator_context(writes=True)`. An action on an item applies only if the item still has the state and
fence that the user saw. Each request carries an idempotency token: repeating it with the same input returns the first
result and changes nothing. See docs/reference/states-and-actions.md, "Operator actions".
"""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any
from uuid import UUID

import psycopg
from django.db import connections
from psycopg.rows import class_row

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row, fetch_value
from fencewatch.workitems.mirror.writing.writes import Asked, Unconfirmed, write_through
from fencewatch.workitems.models import WorkItem
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.verbs import ITEM_VERBS, REQUEST

_ON_ROW = {*ITEM_VERBS, REQUEST.code} - {"reveal"}  # these rest on the item as it is now


@dataclass(frozen=True, kw_only=True, slots=True)
class ActionResult:
    """The result of an operator action, with a reason code in `because`.

    `outcome` is `applied`, `refused`, `changed` (the user's page was out of date) or `busy` (locked; try again).
    `state_now` and `fence_now` are None if the user may not see the item, or if the action is not on an item.
    `repeated` is true if the request's idempotency token was used before and this is the stored first result.
    """

    outcome: str
    because: str | None = None
    state_now: str | None = None
    fence_now: int | None = None
    repeated: bool = False


@dataclass(frozen=True, kw_only=True, slots=True)
class Offer:
    """The result of checking if a user may perform one action on an item."""

    verb: str
    because: str | None  # the refusal code, or None if the action is allowed
    settles_at: datetime | None  # for an unknown item, the time after which no earlier call can still be in flight


@dataclass(frozen=True, kw_only=True, slots=True)
class ExpectedState:
    """The item's state and fence as the user saw them, with the user's reason and the form's idempotency token."""

    state: str
    fence: int
    reason: str
    token: UUID | None  # None if no form was issued to this user; the database then refuses and audits
    revision: int | None = None  # of a mirrored item, whose row can move and keep its fence


def reveal(op_digest: bytes, *, field: str, reason: str, token: UUID | None, using: str = DASHBOARD) -> ActionResult:
    """Request audited access to an item's hidden `field`. After commit, `revealed(token)` returns it for a minute."""
    return submit_action("reveal", item=op_digest, subject=field, reason=reason, token=token, using=using)


def reveal_together(op_digest: bytes, *, fields: Sequence[str], reason: str, token: UUID | None) -> ActionResult:
    """Request access to several hidden fields, with one audit entry. After commit, `reveals.granted` returns them."""
    subject, inputs = ",".join(fields), {"together": True}
    return submit_action(
        "reveal", item=op_digest, subject=subject, inputs=inputs, reason=reason, token=token, using=DASHBOARD
    )


def revealed(token: UUID, *, using: str = DASHBOARD) -> str | None:
    """Return the hidden item field that this user unlocked by calling `reveal` with `token`. None after a minute."""
    value = fetch_value("SELECT fencewatch.revealed(%s)", [token], using=using)
    return None if value is None else str(value)


@dataclass(frozen=True, kw_only=True, slots=True)
class RevealedPayload:
    """An item's payload, as revealed to a user. `body` is None if it is in an external store, under `payload_ref`."""

    tenant_id: str
    payload_ref: str
    body: bytes | None


def revealed_payload(token: UUID, *, using: str = DASHBOARD) -> RevealedPayload | None:
    """Return the item payload that this user unlocked by calling `reveal` with `token`. None after a minute."""
    row = fetch_row("SELECT tenant_id, payload_ref, body FROM fencewatch.revealed_payload(%s)", [token], using=using)
    if row is None:
        return None
    return RevealedPayload(tenant_id=row[0], payload_ref=row[1], body=None if row[2] is None else bytes(row[2]))


def hold(
    job_type: str,
    *,
    seen_until: datetime | None,
    hours: int,
    reason: str,
    token: UUID | None,
    tenant: bytes | None = None,
    using: str = DASHBOARD,
) -> ActionResult:
    """Pause a job type: workers claim none of its items for `hours` (up to 720). Claimed items keep running.

    `seen_until` is the end of the current pause as the user saw it, or None. If that has changed, nothing happens.
    With the digest of a `tenant`, only that tenant's items wait.
    """
    inputs = {"seen_until": seen_until, "hours": hours} | ({} if tenant is None else {"tenant": tenant.hex()})
    return submit_action("hold", subject=job_type, inputs=inputs, reason=reason, token=token, using=using)


def release_hold(
    job_type: str,
    *,
    seen_until: datetime | None,
    reason: str,
    token: UUID | None,
    tenant: bytes | None = None,
    using: str = DASHBOARD,
) -> ActionResult:
    """End a job type's pause, or that of one `tenant`. If its end is no longer `seen_until`, nothing happens."""
    inputs = {"seen_until": seen_until} | ({} if tenant is None else {"tenant": tenant.hex()})
    return submit_action("release_hold", subject=job_type, inputs=inputs, reason=reason, token=token, using=using)


def offers(op_digest: bytes, *, using: str = DASHBOARD) -> tuple[Offer, ...]:
    """Return the availability of each action on an item for this user. Empty if the user may not see the item."""
    sql = "SELECT verb, because, settles_at FROM fencewatch.offers_of(%s, %s::text[])"
    rows = fetch_all(sql, [op_digest, list(ITEM_VERBS)], using=using)
    return tuple(Offer(verb=verb, because=because, settles_at=at) for verb, because, at in rows)


def submit_item_action(verb: str, op_digest: bytes, expected: ExpectedState, **more: Any) -> ActionResult:
    """Perform the action `verb` on an item, if the item still has the state and fence that the user saw (`expected`)."""
    return submit_action(
        verb,
        item=op_digest,
        state=expected.state,
        fence=expected.fence,
        revision=expected.revision,
        reason=expected.reason,
        token=expected.token,
        **more,
    )


def submit_action(
    verb: str,
    *,
    item: bytes | None = None,
    state: str | None = None,
    fence: int | None = None,
    revision: int | None = None,
    subject: str | None = None,
    inputs: Mapping[str, Any] | None = None,
    body: bytes | None = None,
    reason: str | None,
    evidence: str | None = None,
    token: UUID | None,
    using: str,
) -> ActionResult:
    """Perform the operator action `verb` through the SQL function `fencewatch.act`. act.sql explains the arguments."""
    pairs = [None if text is None else str(text) for pair in (inputs or {}).items() for text in pair]
    values = [verb, item, state, fence, subject, pairs, body, reason, evidence, token]
    with _span(verb, item, using=using) as span:
        try:
            answer: ActionResult = write_through(
                partial(_act, values, using=using),
                using=using,
                items=[item] if item and verb in _ON_ROW else [],
                revision=None if verb == "check" else revision or 0,  # a check decides nothing
                asks=partial(_asked, verb, item, subject, inputs or {}, using=using),
            )
        except Unconfirmed:
            answer = ActionResult(outcome="busy", because="unconfirmed")
        traces.note(span, answer=answer.outcome, because=answer.because)
    return answer


def _asked(
    verb: str, item: bytes | None, subject: str | None, inputs: Mapping[str, Any], result: ActionResult, *, using: str
) -> list[Asked]:
    """Return what now waits for a second approver: the action of a request, or those on a batch's first items."""
    if result.outcome != "applied" or result.repeated:
        return []
    if verb == "start_batch" and result.state_now == "asked":
        firsts = fetch_all(_FIRSTS_OF_BATCH, [inputs["batch"]], using=using)
        return [Asked(bytes(digest), inputs.get("then") or of_batch, inputs) for digest, of_batch in firsts]
    return [Asked(item, subject, inputs)] if verb == REQUEST.code and item and subject else []


def _act(values: list[Any], *, using: str) -> ActionResult:
    # Bind parameters on the server. Django interpolates them into the SQL text, where pg_stat_activity would expose a
    # new operation's id or payload.
    database = connections[using]
    database.ensure_connection()
    with (
        database.wrap_database_errors,
        psycopg.Cursor(database.connection, row_factory=class_row(ActionResult)) as cursor,
    ):
        (answer,) = cursor.execute(_ACT, values).fetchall()
    return answer


def _span(verb: str, item: bytes | None, *, using: str) -> AbstractContextManager[Any]:
    """Return a tracing span for an operator action. It queries the item's trace context only if tracing is enabled."""
    found = None
    if item is not None and traces.tracer() is not None:
        found = WorkItem.objects.using(using).for_all().by_digest(item).values_list("job_type", "traceparent").first()
    if item is None or found is None:
        return traces.verb(verb)
    job_type, traceparent = found
    return traces.verb(verb, op_digest=item, job_type=job_type, given=traceparent)


_FIRSTS_OF_BATCH = """
SELECT i.op_digest, b.verb FROM fencewatch.batch_item i JOIN fencewatch.batch b USING (batch_id)
 WHERE i.batch_id = %s::uuid AND i.result = 'waiting' ORDER BY i.place LIMIT 3
"""
_ACT = """
SELECT outcome, because, state_now, fence_now, repeated
  FROM fencewatch.act(%s, %s::bytea, %s, %s::bigint, %s, jsonb_object(%s::text[]), %s::bytea, %s, %s, %s::uuid,
                      NULL)
"""
