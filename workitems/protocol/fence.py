"""Fence: whose write counts. Each verb is one write, with a condition on its item, fence, state and lease owner.

If a write finds no row, a newer claim exists or the item has moved on. Such a write is never tried again.
"""

import json
import time
from collections.abc import Mapping
from typing import Any

from django.db import connections, transaction

from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol.lease import PROTOCOL, Claim
from fencewatch.workitems.protocol.writes import Verb, Write, keys_of, send
from fencewatch.workitems.states import QuarantineReason, State, Verdict


def write(write: Write, *, using: str = "worker") -> State:
    """Write this one thing, and return the new state. The functions below say what each verb means.

    Raises: OwnershipLost if the claim is over. RuntimeError for `begin` inside a transaction, because a stamp that is
    not committed is lost if the worker dies.
    """
    if write.verb == Verb.BEGIN and connections[using].in_atomic_block:
        raise RuntimeError("begin() was called inside a transaction; the stamp must commit before the effect starts.")
    if write.verb == Verb.QUARANTINE and write.detail:
        with transaction.atomic(using=using):
            _note(write.claim, verb="check", code=str(write.outcome_code), detail=write.detail, using=using)
            return _expect(send([write], using=using))
    return _expect(send([write], using=using))


def _expect(states: list[State | None]) -> State:
    (state,) = states
    if state is None:
        raise OwnershipLost
    return state


def begin(claim: Claim, *, using: str = "worker") -> None:
    """Stamp that an outside effect may start now. The stamp is committed before anything is sent.

    Raises: OwnershipLost if the claim is over, or if it is not certain that the stamp was replicated: do not act.
    RuntimeError inside a transaction.
    """
    write(Write(Verb.BEGIN, claim), using=using)


def heartbeat(claim: Claim, *, progress: int, using: str = "worker") -> float:
    """Extend the lease because work moved on. `progress` starts at 1 and has to rise with each heartbeat.

    Returns the new deadline on this host's monotonic clock.
    Raises: OwnershipLost if the claim is over: stop at once.
    """
    before = time.monotonic()
    write(Write(Verb.HEARTBEAT, claim, progress=progress), using=using)
    return before + claim.lease_seconds


def lock(*claims: Claim, silence: float = 60, using: str = "worker") -> list[bool]:
    """Lock items inside the caller's transaction, for business writes in the same database (type A).

    From now on a statement of this transaction may take as long as the lease. `silence`: after so many seconds without
    a statement, the server ends the transaction.
    Returns for each claim whether it still holds.
    Raises: OwnershipLost if none of them does: roll back. RuntimeError outside a transaction, where the locks would end
    with the statement.
    """
    if not connections[using].in_atomic_block:
        raise RuntimeError("lock() was called outside a transaction, where a row lock ends with the statement.")
    order = sorted(claims, key=lambda claim: (claim.tenant_id, claim.operation_id))
    limits = {"statement": f"{claims[0].lease_seconds}s", "silence": f"{round(silence)}s"}
    held = {order[place - 1] for place, *_ in fetch_all(PROTOCOL["lock"], {**keys_of(order), **limits}, using=using)}
    if not held:
        raise OwnershipLost
    return [claim in held for claim in claims]


def complete(claim: Claim, *, outcome_code: str, using: str = "worker") -> None:
    """Report a confirmed success. Raises: OwnershipLost."""
    write(Write(Verb.COMPLETE, claim, outcome_code), using=using)


def fail(claim: Claim, *, outcome_code: str, using: str = "worker") -> None:
    """Report a confirmed failure that no retry can fix. Raises: OwnershipLost."""
    write(Write(Verb.FAIL, claim, outcome_code), using=using)


def park(claim: Claim, *, outcome_code: str, using: str = "worker") -> None:
    """Report that the outcome is not known. The item becomes unknown, and is reconciled. Raises: OwnershipLost."""
    write(Write(Verb.PARK, claim, outcome_code), using=using)


def quarantine(
    claim: Claim, *, reason: QuarantineReason, detail: Mapping[str, Any] | None = None, using: str = "worker"
) -> None:
    """Report that the input was not understood. The producer team decides about it. Only possible before `begin`.

    `detail` says where and by which rule, never a value of the payload. It is written in the same transaction.
    Raises: OwnershipLost, also after `begin`: then the outcome is in doubt, and the claim has to be parked.
    """
    write(Write(Verb.QUARANTINE, claim, reason, detail=detail or {}), using=using)


def release(claim: Claim, *, waiting: bool = False, away: str | None = None, using: str = "worker") -> State:
    """Give an item back that has not begun, and return its new state.

    The item is queued again after a pause. If no attempt is left, it has failed; or it is unknown, if an earlier claim
    may have acted. Two kinds of claims do not count as an attempt, and their items are always queued: `waiting`, if the
    handler never started; and `away`, if something on our side was missing, which it names in one word. Then the item
    waits five minutes at most.

    Raises: OwnershipLost, also after `begin`.
    """
    return write(Write(Verb.RELEASE, claim, waiting=waiting, away=away), using=using)


def refer(claim: Claim, *, reference: str, using: str = "worker") -> None:
    """Keep what the provider calls the effect, such as `re_3PqX`: 1 to 200 printable characters.

    This also works after the claim is over. The same reference again changes nothing.
    Raises: OwnershipLost if this worker never had the claim, or if the item has ten references.
    """
    write(Write(Verb.REFER, claim, reference=reference), using=using)


def references(claim: Claim, *, using: str = "worker") -> tuple[str, ...]:
    """What the provider has called the effects of the claimed item, under any of its claims. The newest is first."""
    rows = fetch_all("SELECT fencewatch.references_of(%s, %s)", [claim.tenant_id, claim.operation_id], using=using)
    return tuple(reference for (reference,) in rows)


def note_reconcile(claim: Claim, *, verdict: Verdict, evidence: Mapping[str, Any], using: str = "worker") -> None:
    """Write a reconcile's verdict into the history, with what was asked and answered: no identifiers and no payload.

    Raises: OwnershipLost.
    """
    _note(claim, verb="reconcile", code=verdict, detail=evidence, using=using)


def note_error(claim: Claim, *, kind: str, text: str, using: str = "worker") -> bool:
    """Keep an error of a handler or a reconciler. Everybody sees its kind; only a reveal shows its text.

    Returns whether it was kept. It is not if the claim is over.
    """
    return _report("note_error", claim, kind, text, using=using)


def note_rejected(claim: Claim, *, tried: str, outcome_code: str | None = None, using: str = "worker") -> bool:
    """Keep the report of a worker whose claim is over.

    `tried` is the verb whose write found no row, and `outcome_code` the outcome that it would have written. The report
    changes nothing. Reconcilers see it as a statement of that worker, not as a proof. It is kept once for each fence
    and verb, and at most 20 times an hour for one item.
    Returns whether it was kept.
    """
    return _report("note_rejected", claim, tried, outcome_code, using=using)


def _note(claim: Claim, *, verb: str, code: str, detail: Mapping[str, Any], using: str) -> None:
    if not _report("note", claim, verb, str(code), json.dumps(detail), using=using):
        raise OwnershipLost


def _report(function: str, claim: Claim, *details: str | None, using: str) -> bool:
    """Call a function of notes.sql for a claim, and return whether it recorded the details."""
    sql = f"SELECT fencewatch.{function}(%s, %s, %s::bigint, %s{', %s' * len(details)})"
    return bool(
        fetch_value(sql, [claim.tenant_id, claim.operation_id, claim.fence, claim.worker, *details], using=using)
    )
