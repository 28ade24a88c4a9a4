"""A worker's fenced writes, each conditional on the item's key, fencing token, state and lease owner.

A write that matches no row means that a newer claim exists or the item has changed state. It is never retried.
"""

import json
import time
from collections.abc import Mapping
from contextlib import nullcontext
from typing import Any

from django.db import connections, transaction

from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol.lease import PROTOCOL, Claim
from fencewatch.workitems.protocol.writes import Verb, Write, keys_of, send
from fencewatch.workitems.states import QuarantineReason, State, Verdict


def write(write: Write, *, using: str = "worker") -> State:
    """Send one fenced write, and return the item's new state.

    Raises: OwnershipLost if the claim is lost. RuntimeError for a `begin` write inside a transaction, because a crash
    would roll it back and hide that the effect may have happened.
    """
    if write.verb == Verb.BEGIN and connections[using].in_atomic_block:
        raise RuntimeError("begin() was called inside a transaction; the stamp must commit before the effect starts.")
    has_note = write.verb == Verb.QUARANTINE and bool(write.detail)
    with transaction.atomic(using=using) if has_note else nullcontext():
        if has_note:
            _note(write.claim, verb="check", code=str(write.outcome_code), detail=write.detail, using=using)
        (state,) = send([write], using=using)
        if state is None:
            raise OwnershipLost
    return state


def begin(claim: Claim, *, using: str = "worker") -> None:
    """Commit the `begin` stamp, which records that an external effect may start now.

    Raises: OwnershipLost if the claim is lost, or if the stamp may not have reached the synchronous standby; the caller
    must then not act. RuntimeError inside a transaction.
    """
    write(Write(Verb.BEGIN, claim), using=using)


def heartbeat(claim: Claim, *, progress: int, using: str = "worker") -> float:
    """Extend the lease, and return the new deadline on this host's monotonic clock.

    `progress` starts at 1 and must increase. Raises: OwnershipLost if the claim is lost; stop at once.
    """
    before = time.monotonic()
    write(Write(Verb.HEARTBEAT, claim, progress=progress), using=using)
    return before + claim.lease_seconds


def lock(*claims: Claim, silence: float = 60, using: str = "worker") -> list[bool]:
    """Lock claimed items in the caller's transaction (target A), and return for each claim whether it still holds.

    The transaction's statement timeout becomes the lease, and its idle timeout `silence` seconds.

    Raises: OwnershipLost if no claim holds; roll back then. RuntimeError outside a transaction.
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
    """Mark the item as succeeded. Raise OwnershipLost if the claim is lost."""
    write(Write(Verb.COMPLETE, claim, outcome_code), using=using)


def fail(claim: Claim, *, outcome_code: str, using: str = "worker") -> None:
    """Mark the item as permanently failed. Raise OwnershipLost if the claim is lost."""
    write(Write(Verb.FAIL, claim, outcome_code), using=using)


def park(claim: Claim, *, outcome_code: str, using: str = "worker") -> None:
    """Mark the item's outcome as unknown, so that it is reconciled. Raise OwnershipLost if the claim is lost."""
    write(Write(Verb.PARK, claim, outcome_code), using=using)


def quarantine(
    claim: Claim, *, reason: QuarantineReason, detail: Mapping[str, Any] | None = None, using: str = "worker"
) -> None:
    """Quarantine an item with an invalid payload, for the producer team to decide on.

    `detail` names the path and the broken rule, never a payload value. It is written in the same transaction.
    Raises: OwnershipLost if the claim is lost, and also after `begin`. After `begin`, call `park` instead.
    """
    write(Write(Verb.QUARANTINE, claim, reason, detail=detail or {}), using=using)


def release(claim: Claim, *, waiting: bool = False, away: str | None = None, using: str = "worker") -> State:
    """Release an item whose effect has not begun, and return its new state.

    The item is queued again after a backoff. Without attempts left it fails, or becomes unknown if an earlier claim may
    have acted. With `waiting` or `away`, the release costs no attempt and always queues the item.
    `waiting`: the handler never started.
    `away`: one word that names the worker's unavailable dependency. The backoff is then five minutes at most.
    Raises: OwnershipLost if the claim is lost, and also after `begin`.
    """
    return write(Write(Verb.RELEASE, claim, waiting=waiting, away=away), using=using)


def refer(claim: Claim, *, reference: str, using: str = "worker") -> None:
    """Record the provider's id for a claimed item's effect, such as `re_3PqX`: 1 to 200 printable characters.

    The call is idempotent, and also works after the claim is lost.

    Raises: OwnershipLost if this worker never held the claim, or if the item already has ten references.
    """
    write(Write(Verb.REFER, claim, reference=reference), using=using)


def references(claim: Claim, *, using: str = "worker") -> tuple[str, ...]:
    """Return the provider's ids for the item's effects, from all its claims, newest first."""
    rows = fetch_all("SELECT fencewatch.references_of(%s, %s)", [claim.tenant_id, claim.operation_id], using=using)
    return tuple(reference for (reference,) in rows)


def note_reconcile(claim: Claim, *, verdict: Verdict, evidence: Mapping[str, Any], using: str = "worker") -> None:
    """Record a reconcile verdict, whose `evidence` must hold no identifier or payload. May raise OwnershipLost."""
    _note(claim, verb="reconcile", code=verdict, detail=evidence, using=using)


def note_error(claim: Claim, *, kind: str, text: str, using: str = "worker") -> bool:
    """Record a handler's or reconciler's error, and return False if the claim is lost and nothing was stored.

    `kind` is the error's class, which all users see. `text` is its message, shown only when a user reveals it.
    """
    return _report("note_error", claim, kind, text, using=using)


def note_rejected(claim: Claim, *, tried: str, outcome_code: str | None = None, using: str = "worker") -> bool:
    """Record what a stale worker tried to write after losing its claim, and return whether that was stored.

    `tried` names the rejected write, such as `complete`, and `outcome_code` is the outcome that it carried. The record
    is only evidence, and never finishes the item. It is stored once per fence and `tried`, at most 20 times an hour per
    item.
    """
    return _report("note_rejected", claim, tried, outcome_code, using=using)


def _note(claim: Claim, *, verb: str, code: str, detail: Mapping[str, Any], using: str) -> None:
    if not _report("note", claim, verb, str(code), json.dumps(detail), using=using):
        raise OwnershipLost


def _report(function: str, claim: Claim, *details: str | None, using: str) -> bool:
    """Store `details` about a claim by calling `function` in notes.sql. Return whether they were stored."""
    sql = f"SELECT fencewatch.{function}(%s, %s, %s::bigint, %s{', %s' * len(details)})"
    return bool(
        fetch_value(sql, [claim.tenant_id, claim.operation_id, claim.fence, claim.worker, *details], using=using)
    )
