"""Items and approval requests as JSON, for the HTTP API and `fencewatch work --json`. They hold no raw ids.

The API turns each `Fence` into a string when it sends them. The command prints it as a number.
"""

from collections.abc import Sequence
from typing import Annotated, Any, NotRequired, TypedDict

from pydantic import Field

from fencewatch.compat.commands import condition
from fencewatch.dashboard.services.ending_shapes import Change, PastDecline, change_as_json, decline_as_json
from fencewatch.dashboard.services.json_types import Digest, Fence, Time
from fencewatch.workitems.operations.actions import Offer
from fencewatch.workitems.queries.approvals.approval_requests import Request
from fencewatch.workitems.queries.common.rows import Row
from fencewatch.workitems.queries.common.stored import code_for_programs
from fencewatch.workitems.queries.status import mirror
from fencewatch.workitems.queries.work.history import EVENTS_SHOWN
from fencewatch.workitems.queries.work.item import Item as StoredItem

PayloadHash = Annotated[
    str,
    Field(
        description="The payload's plain SHA-256 in hex, or the hash that an existing table stores. It confirms a guess"
        " of the payload, so it is empty unless the caller may reveal that."
    ),
]


class Mirror(TypedDict):
    """How current and complete Fencewatch's copy of an attached table is."""

    read_at: Annotated[Time | None, Field(description="The time of the last scan, or null before the first.")]
    uncertain: Annotated[bool, Field(description="True if items that need a person may be missing.")]
    doubts: Annotated[list[str], Field(description=f"Why it is uncertain: {', '.join(mirror.DOUBTS)}.")]
    read_only: Annotated[bool, Field(description="True if no action can be sent to the table.")]
    unlisted: Annotated[dict[str, int], Field(description="Queued, failed and dead rows in no list, by state.")]
    absent: Annotated[list[str], Field(description="Columns that the table lacks. Their values are placeholders.")]


class OfMirror(TypedDict):
    """The member that an answer has only for an attached table."""

    mirror: NotRequired[Mirror]


def mirror_as_json(status: mirror.Status | None) -> OfMirror:
    """Return the member `mirror` of an answer, or no member if there is no mirror."""
    if status is None:
        return {}
    return {
        "mirror": {
            "read_at": status.at.isoformat() if status.at else None,
            "uncertain": status.is_uncertain,
            "doubts": status.doubts,
            "read_only": bool(status.read_only),
            "unlisted": status.unlisted,
            "absent": list(status.absent),
        }
    }


class ItemSummary(TypedDict):
    """An item as lists show it."""

    digest: Digest
    short: str
    tenant: Annotated[str, Field(description="The tenant's label, or its short digest.")]
    tenant_digest: Digest
    job_type: str
    state: Annotated[str, Field(description="Its state, or `gone` if its row has vanished from an attached table.")]
    condition: Annotated[str | None, Field(description="A qualifier of the state, such as `stalled`.")]
    priority: Annotated[int | None, Field(description="Higher runs first; the default is 0. Null once it is archived.")]
    fence: Fence
    attempts: int
    max_attempts: int
    since: Time
    age_seconds: float
    may_have_acted: Annotated[bool, Field(description="Also true if it did not happen, but a call may still arrive.")]
    outcome_code: Annotated[str | None, Field(description="Of an attached table: without free text and ids.")]
    error_kind: Annotated[
        str | None, Field(description="Such as an exception's class or an HTTP status. No free text.")
    ]
    pending_since: Time | None
    next_ask_at: Time | None
    next_owner: str
    reason: str


class ApprovalRequest(TypedDict):
    """A request for a second approver."""

    request: str
    verb: str
    digest: Digest
    job_type: str
    state: str
    fence: Fence
    payload_hash: PayloadHash
    why: str
    evidence: str | None
    shown: dict[str, Any]
    requested_by: int
    expires_at: Time
    yours: Annotated[bool, Field(description="True if the caller may decide it now.")]
    refusal: str | None
    status: str
    outdated_by: Change | None


class Availability(TypedDict):
    """An action's availability to the caller. `because` is the code with which it would be refused."""

    offered: bool
    because: str | None


class Run(TypedDict):
    """A reconcile, or a verdict that a user recorded."""

    fence: Fence
    status: str
    verdict: str | None
    outcome_code: str | None
    by_person: bool
    started_at: Time
    asked_at: Time | None
    valid_until: Time | None
    evidence: Any


class PayloadCheck(TypedDict):
    """The latest check of an item's payload."""

    status: str
    reason: str | None
    hash_found: PayloadHash | None
    size_bytes: int | None
    findings: dict[str, Any]
    valid_until: Time | None


class Event(TypedDict):
    """An event in an item's history."""

    at: Time
    verb: str
    state_before: str | None
    state_after: str
    fence: Fence
    outcome_code: str | None


class Item(ItemSummary, OfMirror):
    """An item with its history, and with the actions that the caller may perform."""

    at: Time
    duplicate_risk: str
    webhook_contradicts: bool
    double_effect_is_open: bool
    effects: Annotated[int | None, Field(description="If it happened more than once: how often.")]
    first_seen: Annotated[
        Time, Field(description="Of an attached table: the row's last change when a scan first met it.")
    ]
    revision: NotRequired[
        Annotated[int, Field(description="Only of an attached table, where a row can change and keep its fence.")]
    ]
    payload_hash: PayloadHash
    effect_fence: Fence | None
    effect_at: Time | None
    offers: dict[str, Availability]
    runs: list[Run]
    fault: str | None
    payload: PayloadCheck | None
    replaced_by: Digest | None
    replaces: Digest | None
    requests: list[ApprovalRequest]
    declines: list[PastDecline]
    events: list[Event]
    older_events: Annotated[
        int | None, Field(description="If there may be older events: the `before` that reads them.")
    ]


def row_as_json(row: Row) -> ItemSummary:
    """Return one row of an item list as a JSON object."""
    return {
        "digest": row.full,
        "short": row.short,
        "tenant": row.tenant_label,
        "tenant_digest": row.tenant_digest.hex(),
        "job_type": row.job_type,
        "state": str(row.state),
        "condition": condition(row.condition) or None,
        "priority": row.priority,
        "fence": row.fence,
        "attempts": row.attempts,
        "max_attempts": row.max_attempts,
        "since": row.since.isoformat(),
        "age_seconds": round(row.age_seconds, 3),
        "may_have_acted": row.may_have_acted,
        "outcome_code": row.stored.plain_code,
        "error_kind": row.stored.error_kind,
        "pending_since": row.since.isoformat() if row.is_pending else None,
        "next_ask_at": row.next_ask_at.isoformat() if row.next_ask_at else None,
        "next_owner": row.next_owner,
        "reason": row.reason,
    }


def request_as_json(request: Request) -> ApprovalRequest:
    """Return a two-person approval request as a JSON object."""
    return {
        "request": str(request.request_id),
        "verb": request.verb,
        "digest": request.full,
        "job_type": request.job_type,
        "state": request.state,
        "fence": request.fence,
        "payload_hash": request.payload_hash if request.may_see_hash else "",
        "why": request.why,
        "evidence": request.proof or None,
        "shown": {name: value for name, value in request.shown.items() if request.may_see_hash or name != "new_hash"},
        "requested_by": request.requested_by,
        "expires_at": request.expires_at.isoformat(),
        "yours": request.is_yours_to_decide,
        "refusal": request.refusal,
        "status": request.status,
        "outdated_by": change_as_json(request.change) if request.change else None,
    }


def item_as_json(item: StoredItem, offers: Sequence[Offer], status: mirror.Status | None = None) -> Item:
    """Return an item as a JSON object, with its history and the actions that the user may perform."""
    found: Item = {
        **row_as_json(item),
        **mirror_as_json(status),  # type: ignore[typeddict-item]  # mypy wants `revision` in it
        "at": item.at.isoformat(),
        "duplicate_risk": item.duplicate_risk,
        "webhook_contradicts": item.contradiction is not None,
        "double_effect_is_open": item.double is not None and item.double.is_open,
        "effects": item.double.effects if item.double else None,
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
        "requests": [request_as_json(request) for request in item.requests],
        "declines": [decline_as_json(decline) for decline in item.declines],
        "events": [
            {
                "at": event.at.isoformat(),
                "verb": event.verb,
                "state_before": event.state_before,
                "state_after": event.state_after,
                "fence": event.fence,
                "outcome_code": code_for_programs(event.outcome_code),
            }
            for event in item.events
        ],
        "older_events": item.events[-1].event_id if len(item.events) == EVENTS_SHOWN else None,
    }
    if item.revision is not None:
        found["revision"] = item.revision
    return found
