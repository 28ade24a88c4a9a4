"""Endpoints that list, read and control batches. new_batches.py creates them."""

from dataclasses import replace
from typing import Annotated, Any, Literal, TypedDict
from uuid import UUID

from ninja import Query
from pydantic import Field

from fencewatch.dashboard.api.actions import KEY, absent, action_token, applied
from fencewatch.dashboard.api.endpoints import ApiRequest, endpoint
from fencewatch.dashboard.api.fields import Body, Listing, Paging
from fencewatch.dashboard.api.newest_first import newest_first
from fencewatch.dashboard.api.problems import invalid
from fencewatch.dashboard.services import batches as service
from fencewatch.dashboard.services.batch_shapes import (
    BatchMember,
    BatchProgress,
    BatchSummary,
    batch_as_json,
    member_as_json,
    progress_as_json,
)
from fencewatch.workitems.models import Batch
from fencewatch.workitems.queries.batches import batches
from fencewatch.workitems.queries.common import cursors
from fencewatch.workitems.verbs import ON_BATCHES, Verb

_OF_VERDICT = {"verdict", "evidence", "outcome_code"}


class BatchQuery(Paging):
    """The query parameters of the list of batches."""

    stage: Literal["preview", "asked", "running", "paused", "stopped", "ending", "ended"] | None = Field(
        None, description="`ended` is finished, cancelled or expired."
    )


class MemberQuery(Paging):
    """The query parameters of the list of a batch's items."""

    result: Literal["done", "under_way", "waiting", "changed", "refused", "failed"] | None = None


class Batches(Listing):
    """A page of batches."""

    batches: list[BatchSummary]


class BatchMembers(Listing):
    """A page of a batch's items."""

    items: list[BatchMember]


class BatchResult(TypedDict):
    """An action on a batch that was applied."""

    outcome: str
    stage: Annotated[str, Field(description="The batch's stage after the action.")]
    repeated: bool


class Nothing(Body):
    """An empty object."""


class Agreement(Body):
    """The batch as the caller saw it, and the reason."""

    hash: str = Field(pattern=r"^[0-9a-f]{64}$", description="The batch's `hash`.")
    reason: str


class Start(Agreement):
    """The batch as the caller saw it, the reason, and its pace."""

    first: int = Field(3, ge=1, le=1000, description="The number of canary items, which must end before the rest run.")
    speed: int = Field(20, ge=1, le=10_000, description="The items a second after that.")
    verdict: str = Field(
        "",
        description="For a batch of verdicts: `happened`, `did_not_happen` or `cannot_tell`. A batch of"
        " approvals needs `did_not_happen` if any of its items may have acted.",
    )
    evidence: str = Field("", description="For a batch with a verdict.")
    outcome_code: str = Field("", description="For a batch of verdicts `happened`.")


@endpoint("GET", "batches", name="batches", response=Batches, tag="batches")
def list_batches(request: ApiRequest, query: Query[BatchQuery]) -> Batches:
    """List batches, newest first.

    A batch that has not started is visible only to the user who made it.
    """
    found, listing = newest_first(
        request,
        query,
        lambda before, take: batches.newest(stage=query.stage, before=before, take=take),
        lambda batch: (batch.made_at, batch.batch_id),
    )
    return {"batches": [batch_as_json(batch) for batch in found], **listing}


@endpoint("GET", "batches/{uuid:batch_id}", name="batch", response=BatchProgress, tag="batches")
def get_batch(request: ApiRequest, batch_id: UUID) -> BatchProgress:
    """Read a batch: its preview, its progress or its results."""
    found = service.progress(request.caller, batch_id)
    if found is None:
        raise absent("no_such_batch")
    return progress_as_json(found)


@endpoint("GET", "batches/{uuid:batch_id}/items", name="batch-items", response=BatchMembers, tag="batches")
def list_batch_items(request: ApiRequest, batch_id: UUID, query: Query[MemberQuery]) -> BatchMembers:
    """List the items of a batch, in the order in which it processes them."""
    name = f"batch {batch_id} {query.result}"
    after = int(cursors.unseal(query.cursor, of_list=name).key) if query.cursor else 0
    with request.caller.on_shard_of(service.of_batch(batch_id)), request.caller.context():
        batch = Batch.objects.filter(batch_id=batch_id).first()
        if batch is None:
            raise absent("no_such_batch")
        found = batches.members(batch, show_only=query.result or "", after=after, take=query.limit + 1)
    page, cursor = found[: query.limit], None
    if len(found) > len(page):
        cursor = cursors.seal(cursors.Position(key=page[-1].place, since=batch.made_at, digest=b""), of_list=name)
    return {"items": [member_as_json(member) for member in page], "next": cursor, "missing_shards": []}


def _add_decision(verb: Verb) -> None:
    """Add the endpoint of one action on a batch."""
    word = verb.code.partition("_")[0]
    model = Start if word == "start" else Agreement if verb.takes_reason else Nothing

    def decide(request: ApiRequest, batch_id: UUID, body: Any, key: str | None = KEY) -> BatchResult:
        is_start = isinstance(body, Start)
        answer = service.decide(
            request.caller,
            verb.code,
            batch_id,
            reason=getattr(body, "reason", None),
            token=action_token(request.caller, key),
            items_hash=getattr(body, "hash", ""),
            texts=_texts(request, body, batch_id) if is_start else {},
            pace={"first": body.first, "speed": body.speed} if is_start else {},
        )
        applied(replace(answer, state_now=None))  # that is the batch's stage, and no item's state
        return BatchResult(outcome=answer.outcome, stage=answer.state_now or "", repeated=answer.repeated)

    decide.__annotations__["body"] = model
    endpoint(
        "POST",
        f"batches/{{uuid:batch_id}}/{word}",
        name=f"batch-{word}",
        response=BatchResult,
        tag="batches",
        errors=[409],
        operation_id=verb.code,
        summary=verb.command.capitalize(),
        description=f"{verb.effect} {verb.condition}",
    )(decide)


def _texts(request: ApiRequest, body: Start, batch_id: UUID) -> dict[str, str]:
    """Return the inputs of a batch's action. Raise a problem for one that the action does not take."""
    texts = {name: text for name in _OF_VERDICT if (text := getattr(body, name))}
    found = service.progress(request.caller, batch_id) if texts else None
    if found and (unused := sorted(texts.keys() - {one.name for one in service.start_inputs(found.batch, texts)})):
        raise invalid(*((f"body.{name}", "Only a batch of verdicts takes this.") for name in unused))
    return texts


for _verb in ON_BATCHES:
    _add_decision(_verb)
