"""Batches as JSON, for the HTTP API and `fencewatch batch --json`. They hold no raw ids."""

import datetime
from typing import Annotated, TypedDict

from pydantic import Field

from fencewatch.dashboard.services.ending_shapes import PastDecline, decline_as_json
from fencewatch.dashboard.services.json_types import Digest, Fence, Time
from fencewatch.dashboard.templatetags.batches import STAGES, stage_of
from fencewatch.workitems.models import Batch
from fencewatch.workitems.queries.batches.batches import KINDS, Member, Progress, kind_of


class BatchSummary(TypedDict):
    """A batch as lists show it."""

    batch: str
    verb: str
    stage: Annotated[str, Field(description=f"One of {', '.join(STAGES)}.")]
    items: int
    hash: Annotated[str, Field(description="Stands for the items with their states and fences. Send it to start.")]
    needs_second_person: bool
    first: int
    speed: int
    reason: str | None
    evidence: str | None
    verdict: str | None
    made_by: int
    agreed_by: int | None
    made_at: Time
    started_at: Time | None
    ended_at: Time | None
    stopped_for: Annotated[str | None, Field(description="The cause, if it stopped by itself.")]


class BatchProgress(BatchSummary):
    """A batch with its forecast and its results."""

    not_examined: Annotated[int, Field(description="Items without a forecast yet. It can start once this is 0.")]
    forecast: Annotated[
        dict[str, int], Field(description="Items by forecast: `acts`, `asks` (reconcile or check first) or a refusal.")
    ]
    results: Annotated[dict[str, int], Field(description=f"Items by result: {', '.join(KINDS)}.")]
    cautions: list[str]
    declines: Annotated[
        list[PastDecline], Field(description="Its own, or before it runs the earlier ones of its items.")
    ]


class BatchMember(TypedDict):
    """An item of a batch, with the state and fence that it had when the batch was made."""

    digest: Digest
    tenant: str
    job_type: str
    state: str
    fence: Fence
    forecast: str | None
    result: str
    because: str | None
    acted_at: Time | None


def batch_as_json(batch: Batch) -> BatchSummary:
    """Return a batch as a JSON object, without the figures that need a count of its items."""
    return {
        "batch": str(batch.batch_id),
        "verb": batch.verb,
        "stage": stage_of(batch),
        "items": batch.items,
        "hash": bytes(batch.items_hash).hex(),
        "needs_second_person": batch.takes_two,
        "first": batch.first_items,
        "speed": batch.per_second,
        "reason": batch.why or None,
        "evidence": batch.proof or None,
        "verdict": batch.given.get("verdict"),
        "made_by": batch.made_by,
        "agreed_by": batch.agreed_by,
        "made_at": batch.made_at.isoformat(),
        "started_at": _time(batch.started_at),
        "ended_at": _time(batch.ended_at),
        "stopped_for": batch.stopped_for,
    }


def progress_as_json(found: Progress) -> BatchProgress:
    """Return a batch as a JSON object, with its forecast and its results."""
    return {
        **batch_as_json(found.batch),
        "not_examined": found.unexamined,
        "forecast": {part.key: part.count for part in found.expected if part.key},
        "results": {part.key: part.count for part in found.kinds},
        "cautions": list(found.cautions),
        "declines": [decline_as_json(decline) for decline in found.declines],
    }


def member_as_json(member: Member) -> BatchMember:
    """Return an item of a batch as a JSON object."""
    return {
        "digest": member.full,
        "tenant": member.tenant,
        "job_type": member.job_type,
        "state": member.state,
        "fence": member.fence,
        "forecast": member.forecast,
        "result": kind_of(member.result),
        "because": member.because,
        "acted_at": _time(member.acted_at),
    }


def _time(at: datetime.datetime | None) -> str | None:
    return at.isoformat() if at else None
