"""Text and JSON output of items and approval requests for `fencewatch work`. It shows digests, never raw ids."""

from collections.abc import Sequence
from typing import Any

from fencewatch.compat.commands import condition
from fencewatch.workitems.identifiers import show, show_fence
from fencewatch.workitems.operations.actions import Offer
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.approval_requests import Request
from fencewatch.workitems.queries.overview import Item, Row
from fencewatch.workitems.queries.rows import spell
from fencewatch.workitems.text.control_characters import one_line


def row_as_json(row: Row) -> dict[str, Any]:
    """Return one row of an item list as a JSON object."""
    return {
        "digest": row.full,
        "short": row.short,
        "tenant": row.tenant_label,
        "job_type": row.job_type,
        "state": str(row.state),
        "condition": condition(row.condition) or None,
        "fence": row.fence,
        "attempts": row.attempts,
        "max_attempts": row.max_attempts,
        "since": row.since.isoformat(),
        "age_seconds": round(row.age_seconds, 3),
        "may_have_acted": row.begun,
        "outcome_code": row.outcome_code,
        "pending_since": row.since.isoformat() if row.is_pending else None,
        "next_ask_at": row.next_ask_at.isoformat() if row.next_ask_at else None,
        "next_owner": row.next_owner,
        "reason": row.reason,
    }


def row_as_line(row: Row) -> str:
    """Format one row of an item list as a single line."""
    state = f"{row.state}{f' ({row.condition})' if row.condition else ''}"
    return one_line(
        f"{row.full}  {row.short}  {state:<18} fence {show_fence(row.fence)}  {spell(row.age_seconds):>10}"
        f"  {row.job_type}  {row.tenant_label}"
    )


def request_as_json(request: Request) -> dict[str, Any]:
    """Return a two-person approval request as a JSON object."""
    return {
        "request": str(request.request_id),
        "verb": request.verb,
        "digest": request.full,
        "job_type": request.job_type,
        "state": request.state,
        "fence": request.fence,
        "payload_hash": request.payload_hash,
        "why": request.why,
        "evidence": request.proof or None,
        "shown": dict(request.shown),
        "requested_by": request.requested_by,
        "expires_at": request.expires_at.isoformat(),
        "yours": request.is_yours_to_decide,
        "refusal": request.refusal,
    }


def request_as_line(request: Request) -> str:
    """Format a two-person approval request as a single line."""
    note = "for you to decide" if request.is_yours_to_decide else refusal_message(request.refusal)
    return one_line(
        f"{request.request_id}  {request.verb} {request.full}  {show(bytes.fromhex(request.full))},"
        f" fence {show_fence(request.fence)}: {request.why}  ({note})"
    )


def item_as_json(item: Item, offers: Sequence[Offer]) -> dict[str, Any]:
    """Return an item as a JSON object, with its history and the actions that the user may perform."""
    return row_as_json(item) | {
        "at": item.at.isoformat(),
        "duplicate_risk": item.duplicate_risk,
        "webhook_contradicts": item.contradiction is not None,
        "double_effect_is_open": item.double is not None and item.double.is_open,
        "first_seen": item.enqueued_at.isoformat(),
        "payload_hash": item.payload_hash,
        "effect_fence": item.effect_fence,
        "effect_at": item.effect_at.isoformat() if item.effect_at else None,
        "offers": {offer.verb: {"offered": offer.because is None, "because": offer.because} for offer in offers},
        "runs": [
            {
                "fence": run.fence,
                "status": run.status,
                "verdict": run.verdict,
                "outcome_code": run.outcome_code,
                "by_person": run.by_person,
                "started_at": run.started_at.isoformat(),
                "asked_at": run.asked_at.isoformat() if run.asked_at else None,
                "valid_until": run.valid_until.isoformat() if run.valid_until else None,
                "evidence": run.evidence,
            }
            for run in item.runs
        ],
        "fault": item.fault or None,
        "payload": None
        if item.payload_check is None
        else {
            "status": item.payload_check.status,
            "reason": item.payload_check.reason,
            "hash_found": item.payload_check.hash_found or None,
            "size_bytes": item.payload_check.size_bytes,
            "findings": dict(item.payload_check.findings),
            "valid_until": item.payload_check.valid_until.isoformat() if item.payload_check.valid_until else None,
        },
        "replaced_by": item.replaced_by or None,
        "replaces": item.replaces or None,
        "requests": [request_as_json(request) | {"status": request.status} for request in item.requests],
        "events": [
            {
                "at": event.at.isoformat(),
                "verb": event.verb,
                "state_before": event.state_before,
                "state_after": event.state_after,
                "fence": event.fence,
                "outcome_code": event.outcome_code,
            }
            for event in item.events
        ],
    }


def item_as_text(item: Item, offers: Sequence[Offer]) -> str:
    """Format an item as text: its state, the next step, and the actions that the user may perform."""
    attempt = "" if item.is_pending else f", attempt {item.attempts} of {item.max_attempts}"
    lines = [
        f"{item.full}  {item.short}  {item.job_type}  {item.tenant_label}",
        f"{item.state}{' (pending)' if item.is_pending else ''}, fence {show_fence(item.fence)}{attempt}",
        item.reason,
        *([f"Cause: {item.cause}"] if item.cause else []),
        *([f"{item.contradiction_words} Ask the provider which is true."] if item.contradiction else []),
        *([f"{item.double.title}. Close this on the item's page."] if item.double and item.double.is_open else []),
        *(f"The earlier worker {one.name} may be alive. Stop it before a verdict." for one in item.earlier_workers),
        f"Next step: {item.next_owner}",
        f"Duplicate risk: {item.duplicate_risk}",
    ]
    if item.newest_run:
        run = item.newest_run
        until = f", valid until {run.valid_until:%H:%M:%S} UTC" if run.valid_until else ""
        lines.append(f"Reconcile with fence {show_fence(run.fence)}: {run.verdict or run.status}{until}")
    lines += [f"  {offer.verb}: {refusal_message(offer.because) or 'available'}" for offer in offers]
    return "\n".join(map(one_line, lines))
