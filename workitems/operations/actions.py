"""The verbs, as Python calls them inside a signed context that may write. The database decides and answers.

Each verb acts on the state and the fence that the person saw. It needs a reason and the token of a form or of a
command. The same token with the same input gets the first answer again, and changes nothing.
See docs/reference/states-and-actions.md, "Operator actions".
"""

from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from uuid import UUID

import psycopg
from django.db import connections
from psycopg.rows import class_row

from fencewatch.workitems.models import WorkItem
from fencewatch.workitems.telemetry import traces


@dataclass(frozen=True, kw_only=True, slots=True)
class ActionResult:
    """The answer to a verb: `applied`, `changed`, `refused` or `busy`, the reason, and the item's state and fence now.

    `state_now` and `fence_now` are None if the person may not see the item, or if the verb is about something else.
    `repeated`: the form was sent before, and this is its first answer.
    """

    outcome: str
    because: str | None = None
    state_now: str | None = None
    fence_now: int | None = None
    repeated: bool = False


@dataclass(frozen=True, kw_only=True, slots=True)
class Offer:
    """Whether a verb can be used on an item now: `because` is None, or the reason why not.

    `settles_at`: of an unknown item, from when on nothing that was sent can still be under way.
    """

    verb: str
    because: str | None
    settles_at: datetime | None


@dataclass(frozen=True, kw_only=True, slots=True)
class ExpectedState:
    """What a person saw of an item when the form was made, the person's reason, and the form's token."""

    state: str
    fence: int
    reason: str
    token: UUID | None  # None: no form was made for this person; the database refuses and records it


def reveal(op_digest: bytes, *, field: str, reason: str, token: UUID | None, using: str = "default") -> ActionResult:
    """Ask to see one field of an item. After this transaction has committed, `revealed` returns it for a minute."""
    return press("reveal", item=op_digest, subject=field, reason=reason, token=token, using=using)


def revealed(token: UUID, *, using: str = "default") -> str | None:
    """The value that a reveal of this person allowed.

    Call this in a later transaction; after a minute it returns None.
    """
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT fencewatch.revealed(%s)", [token])
        value = cursor.fetchone()[0]
    return None if value is None else str(value)


@dataclass(frozen=True, kw_only=True, slots=True)
class RevealedPayload:
    """A payload that a reveal allowed: its bytes, or where another store has them."""

    tenant_id: str
    payload_ref: str
    body: bytes | None


def revealed_payload(token: UUID, *, using: str = "default") -> RevealedPayload | None:
    """The payload that a reveal of this person allowed.

    Call this in a later transaction; after a minute it returns None.
    """
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT tenant_id, payload_ref, body FROM fencewatch.revealed_payload(%s)", [token])
        row = cursor.fetchone()
    if row is None:
        return None
    return RevealedPayload(tenant_id=row[0], payload_ref=row[1], body=None if row[2] is None else bytes(row[2]))


def hold(
    job_type: str, *, seen_until: datetime | None, hours: int, reason: str, token: UUID | None, using: str = "default"
) -> ActionResult:
    """Put a job type on hold for some hours, at most 720. Running claims go on."""
    given = {"seen_until": seen_until, "hours": hours}
    return press("hold", subject=job_type, given=given, reason=reason, token=token, using=using)


def release_hold(
    job_type: str, *, seen_until: datetime | None, reason: str, token: UUID | None, using: str = "default"
) -> ActionResult:
    """End the hold that the page showed."""
    given = {"seen_until": seen_until}
    return press("release_hold", subject=job_type, given=given, reason=reason, token=token, using=using)


def offers(op_digest: bytes, *, using: str = "default") -> tuple[Offer, ...]:
    """For each verb, why this person cannot use it on an item now. Empty if the person may not see the item."""
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT verb, because, settles_at FROM fencewatch.offers(%s)", [op_digest])
        return tuple(Offer(verb=verb, because=because, settles_at=at) for verb, because, at in cursor.fetchall())


def press_on_item(verb: str, op_digest: bytes, seen: ExpectedState, **more: Any) -> ActionResult:
    """Use a verb on the item that a person saw. `more` takes the other arguments of `press`."""
    return press(verb, item=op_digest, state=seen.state, fence=seen.fence, reason=seen.reason, token=seen.token, **more)


def press(
    verb: str,
    *,
    item: bytes | None = None,
    state: str | None = None,
    fence: int | None = None,
    subject: str | None = None,
    given: Mapping[str, Any] | None = None,
    body: bytes | None = None,
    reason: str | None,
    evidence: str | None = None,
    token: UUID | None,
    using: str,
) -> ActionResult:
    """Use a verb through the database function `fencewatch.act`. The file act.sql says what each value means."""
    inputs = [None if text is None else str(text) for pair in (given or {}).items() for text in pair]
    values = [verb, item, state, fence, subject, inputs, body, reason, evidence, token]
    # Django writes parameters into the text of a statement. Then pg_stat_activity would show a new operation's id or
    # payload.
    database = connections[using]
    database.ensure_connection()
    with (
        _span(verb, item, using=using) as span,
        database.wrap_database_errors,
        psycopg.Cursor(database.connection, row_factory=class_row(ActionResult)) as cursor,
    ):
        (answer,) = cursor.execute(_ACT, values).fetchall()
        traces.note(span, answer=answer.outcome, because=answer.because)
    return answer


def _span(verb: str, item: bytes | None, *, using: str) -> AbstractContextManager[Any]:
    """The span of a verb, in a process that is traced. Only there it asks for the item's trace."""
    found = None
    if item is not None and traces.tracer() is not None:
        found = WorkItem.objects.using(using).for_all().by_digest(item).values_list("job_type", "traceparent").first()
    if item is None or found is None:
        return traces.verb(verb)
    job_type, traceparent = found
    return traces.verb(verb, op_digest=item, job_type=job_type, given=traceparent)


_ACT = """
SELECT outcome, because, state_now, fence_now, repeated
  FROM fencewatch.act(%s, %s::bytea, %s, %s::bigint, %s, jsonb_object(%s::text[]), %s::bytea, %s, %s, %s::uuid,
                      NULL)
"""
