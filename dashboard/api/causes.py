"""Endpoints that list and read causes: the groups of items with one problem that the overview shows."""

import hashlib
from typing import Annotated, TypedDict

from ninja import Query
from pydantic import Field, WithJsonSchema

from fencewatch.dashboard.api.endpoints import ApiRequest, endpoint
from fencewatch.dashboard.api.fields import Listing, Paging
from fencewatch.dashboard.api.paging import page_of
from fencewatch.dashboard.api.problems import Problem, shard_down
from fencewatch.dashboard.people.access import Person, TooSlow
from fencewatch.dashboard.services.json_types import Digest, Time
from fencewatch.dashboard.services.shapes import OfMirror, mirror_as_json
from fencewatch.workitems.queries.common.cursors import Position
from fencewatch.workitems.queries.overview import overview
from fencewatch.workitems.queries.overview.causes import Waiting
from fencewatch.workitems.queries.status import mirror

CauseId = Annotated[str, WithJsonSchema({"type": "string", "pattern": "^[0-9a-f]{20}$"})]
_NOT_NEEDED = {"the rates", "queued items", "batches", "scheduled reconciles"}  # parts of the overview


class Assignment(TypedDict):
    """A user who handles a cause."""

    user_id: int
    at: Time
    note: str | None


class Cause(TypedDict):
    """A group of items of one job type with the same problem."""

    cause: Annotated[CauseId, Field(description="Its id, which stays the same for as long as it has items.")]
    shard: str | None
    job_type: str
    state: Annotated[str, Field(description="The state of its items, `stalled` or `retrying`.")]
    because: Annotated[str | None, Field(description="Their outcome code: `-` for none, null for any.")]
    fault: str | None
    error_kind: Annotated[str | None, Field(description="The kind of error that its items share, if they do.")]
    summary: str
    count: int
    count_capped: bool
    may_have_acted: Annotated[int, Field(description="The number of its items that the filter `begun=yes` lists.")]
    since: Time
    latest: Time
    tenants: list[Digest]
    oldest: Annotated[list[Digest], Field(description="Its oldest few items.")]
    next_owner: str
    verb: Annotated[str | None, Field(description="The action that suits its items.")]
    filters: Annotated[dict[str, str], Field(description="The query parameters with which /items lists its items.")]
    assignments: list[Assignment]


class CauseList(Listing, OfMirror):
    """A page of causes."""

    causes: list[Cause]


@endpoint("GET", "causes", name="causes", response=CauseList, tag="causes")
def list_causes(request: ApiRequest, query: Query[Paging]) -> CauseList:
    """List causes.

    The most urgent come first. A cause belongs to one shard. For an attached table, an empty list means that all is well
    only if `mirror.uncertain` is false.
    """
    found, missing, status = _causes(request)
    page, onward = page_of(found, query, place=_place, of_list="causes")
    return {
        "causes": [_as_json(cause) for cause in page],
        "next": onward,
        "missing_shards": missing,
        **mirror_as_json(status),
    }


@endpoint("GET", "causes/{cause}", name="cause", response=Cause, tag="causes")
def get_cause(request: ApiRequest, cause: CauseId) -> Cause:
    """Read a cause.

    It exists for as long as it has items.
    """
    found, missing, _ = _causes(request)
    for one in found:
        if _id(one) == cause:
            return _as_json(one)
    if missing:
        raise shard_down(missing)
    raise Problem(404, "no_such_cause", "No item that you may see has this cause.")


def _causes(request: ApiRequest) -> tuple[list[Waiting], list[str], mirror.Status | None]:
    def read(person: Person) -> tuple[tuple[Waiting, ...], mirror.Status | None]:
        found = overview.overview(person.scope)
        if set(found.left_out) - _NOT_NEEDED:
            raise TooSlow
        status = mirror.status_if_any()
        return (status.corrected(found) if status else found).causes, status

    found, missing = request.caller.query_each(read), [*request.caller.missing]
    of_shards, statuses = zip(*found.values(), strict=True)  # a mirror has no shards
    return [cause for causes in of_shards for cause in causes], missing, statuses[0]


def _id(cause: Waiting) -> str:
    return hashlib.sha256(f"{cause.database}?{cause.query}".encode()).hexdigest()[:20]


def _place(cause: Waiting) -> Position:
    return Position(key=cause.urgency, since=cause.since, digest=bytes.fromhex(_id(cause)))


def _as_json(cause: Waiting) -> Cause:
    return {
        "cause": _id(cause),
        "shard": cause.database or None,
        "job_type": cause.facts.name,
        "state": str(cause.state),
        "because": cause.because or None,
        "fault": cause.fault or None,
        "error_kind": cause.error_kind,
        "summary": cause.words,
        "count": cause.count,
        "count_capped": cause.is_cut,
        "may_have_acted": cause.may_have_acted,
        "since": cause.since.isoformat(),
        "latest": cause.latest.isoformat(),
        "tenants": sorted(tenant.hex() for tenant in cause.of_tenants),
        "oldest": [digest.hex() for digest in cause.oldest],
        "next_owner": cause.next_owner,
        "verb": cause.verb or None,
        "filters": dict(cause.filters),
        "assignments": [
            {"user_id": mark.person, "at": mark.at.isoformat(), "note": mark.note or None}
            for mark in cause.marks
            if not mark.is_replaced
        ],
    }
