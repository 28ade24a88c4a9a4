"""Endpoints that send, list, read and decide requests for a second approver."""

from typing import Annotated, Any, TypedDict
from uuid import UUID

from ninja import Query
from pydantic import Field

from fencewatch.dashboard.api.actions import KEY, Result, absent, action_token, applied
from fencewatch.dashboard.api.endpoints import ApiRequest, endpoint
from fencewatch.dashboard.api.fields import Body, Listing, Paging, PathDigest
from fencewatch.dashboard.api.item_actions import body_of, expected, given_of
from fencewatch.dashboard.api.newest_first import newest_first
from fencewatch.dashboard.services import actions
from fencewatch.dashboard.services.ending_shapes import PastDecline, decline_as_json
from fencewatch.dashboard.services.json_types import Time
from fencewatch.dashboard.services.ownership import of_request
from fencewatch.dashboard.services.shapes import ApprovalRequest, request_as_json
from fencewatch.workitems.queries.approvals import approval_requests
from fencewatch.workitems.queries.approvals.endings import declines_of
from fencewatch.workitems.verbs import ON_REQUESTS, REQUEST, TAKES_TWO, VERBS, Verb


class RequestQuery(Paging):
    """The query parameters of the list of requests."""

    waiting: bool = Field(False, description="Only requests that have not ended, and whose item has not changed.")


class Requests(Listing):
    """A page of requests for a second approver."""

    requests: list[ApprovalRequest]


class Finding(TypedDict):
    """A verdict about the item. `person` is null if the target system gave it."""

    person: int | None
    verdict: str
    at: Time
    words: str | None


class RequestDetails(ApprovalRequest):
    """A request for a second approver, with the verdicts that the approver should know, and with its decision."""

    requested_at: Time
    verdicts: list[Finding]
    declines: Annotated[list[PastDecline], Field(description="Those of its item that still stand.")]
    ended_at: Time | None
    ended_by: int | None
    ended_why: str | None


class Sent(Result):
    """A request that was sent."""

    request: Annotated[str | None, Field(description="Its id. Null if a repeat finds that it is no longer kept.")]


@endpoint("GET", "requests", name="requests", response=Requests, tag="requests")
def list_requests(request: ApiRequest, query: Query[RequestQuery]) -> Requests:
    """List requests for a second approver, newest first."""
    found, listing = newest_first(
        request,
        query,
        lambda before, take: approval_requests.newest(waiting=query.waiting, before=before, take=take),
        lambda one: (one.requested_at, one.request_id),
    )
    return {"requests": [request_as_json(one) for one in found], **listing}


@endpoint("GET", "requests/{uuid:request_id}", name="request", response=RequestDetails, tag="requests")
def get_request(request: ApiRequest, request_id: UUID) -> RequestDetails:
    """Read a request for a second approver."""
    with request.caller.on_shard_of(of_request(request_id)), request.caller.context():
        found = approval_requests.by_id(request_id)
        if found is None:
            raise absent("no_such_request")
        answers = approval_requests.answers_to([found])[request_id]
        digest = bytes.fromhex(found.full)
        declines = declines_of([digest]).get(digest, ())
    return {
        **request_as_json(found),
        "requested_at": found.requested_at.isoformat(),
        "verdicts": [
            {"person": one.person, "verdict": one.verdict, "at": one.at.isoformat(), "words": one.words}
            for one in answers
        ],
        "declines": [decline_as_json(one) for one in declines],
        "ended_at": found.ended_at.isoformat() if found.ended_at else None,
        "ended_by": found.ended_by,
        "ended_why": found.ended_why,
    }


def _add_request(verb: Verb) -> None:
    """Add the endpoint that requests a second approver for this action on an item."""

    def send(request: ApiRequest, digest: PathDigest, body: Any, key: str | None = KEY) -> Sent:
        seen = expected(request.caller, body, key)
        acted = actions.request_approval(request.caller, verb.code, digest, seen, given_of(verb, body))
        sent = str(acted.request_id) if acted.request_id else None
        return {**applied(acted.answer, message=acted.message), "request": sent}

    send.__annotations__["body"] = body_of(verb, prefix="Request")
    endpoint(
        "POST",
        f"items/{{digest:digest}}/{verb.code.replace('_', '-')}/request",
        name=f"request-{verb.code}",
        response=Sent,
        tag="requests",
        errors=[409],
        operation_id=f"request_{verb.code}",
        summary=f"{REQUEST.button}: {verb.button.lower()}",
        description=f"{REQUEST.effect} Condition: {REQUEST.condition}",
    )(send)


def _add_decision(verb: Verb) -> None:
    """Add the endpoint of one decision on a request."""

    def decide(request: ApiRequest, request_id: UUID, body: Any, key: str | None = KEY) -> Result:
        token = action_token(request.caller, key)
        return applied(actions.decide_request(request.caller, request_id, verb.code, reason=body.reason, token=token))

    decide.__annotations__["body"] = body_of(verb, base=Body)
    endpoint(
        "POST",
        f"requests/{{uuid:request_id}}/{verb.code}",
        name=f"request-{verb.code}",
        response=Result,
        tag="requests",
        errors=[409],
        operation_id=f"{verb.code}_request",
        summary=verb.command.capitalize(),
        description=f"{verb.effect} Condition: {verb.condition}",
    )(decide)


for _code in TAKES_TWO:
    _add_request(VERBS[_code])
for _verb in ON_REQUESTS:
    _add_decision(_verb)
