"""Queries for two-person approval requests: the open ones, who may decide them, and recent decisions."""

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any
from uuid import UUID

from django.db.models import BooleanField, F, Func, Q, QuerySet

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.models import ActionToken, SecondPersonRequest, Tenant, WorkItem
from fencewatch.workitems.queries.approvals.endings import Change, changes_since
from fencewatch.workitems.queries.common.payload_hashes import with_visible_hashes
from fencewatch.workitems.queries.common.reading import database_clock, last_value, select, stamp_of
from fencewatch.workitems.queries.common.scope import Scope

SHOWN = 200
_TO_DECIDE = (
    "SELECT fencewatch.requests_to_decide() + fencewatch.batches_to_decide() + fencewatch.erasures_to_decide()"
    " + (SELECT count(*) FROM fencewatch.rule_requests() r WHERE r.refusal IS NULL)"
)
OF_ITEM = 10
LATELY = datetime.timedelta(days=7)
_UNCHANGED = Func(F("request_id"), function="fencewatch.is_as_asked", output_field=BooleanField())


@dataclass(frozen=True, kw_only=True)
class Request:
    """A two-person approval request. `refusal` is the reason code if this user may not decide it, or else None."""

    request_id: UUID
    full: str
    short: str
    job_type: str
    tenant_digest: bytes
    verb: str
    state: str
    fence: int
    payload_hash: str
    may_see_hash: bool = False  # `payload_hash`, and `new_hash` in `shown`
    shown: Mapping[str, Any]  # a verdict and its outcome code, or a replacement's hash and length
    why: str
    proof: str
    requested_by: int
    requested_at: datetime.datetime
    expires_at: datetime.datetime
    ended_at: datetime.datetime | None
    ended_by: int | None
    ended_why: str | None
    status: str  # waits, void (requester lost permission), expired, overtaken, agreed, declined, withdrawn
    refusal: str | None
    change: Change | None = None  # what has overtaken it

    @property
    def people(self) -> tuple[int | None, ...]:
        """The users whom a page names with this request."""
        return (self.requested_by, self.ended_by, self.change.person if self.change else None)

    @property
    def waits(self) -> bool:
        """True if the approval request still awaits a decision."""
        return self.status == "waits"

    @property
    def is_yours_to_decide(self) -> bool:
        """True if the request is open and this user may decide it."""
        return self.waits and self.refusal is None


@dataclass(frozen=True, kw_only=True)
class RequestDecision:
    """A reconcile verdict, shown to a second approver as evidence. `person` is None if it came from a lookup."""

    person: int | None
    verdict: str
    at: datetime.datetime
    words: str | None


@dataclass(frozen=True, kw_only=True)
class Requests:
    """The open approval requests and the last week's decisions, as of database time `at`."""

    at: datetime.datetime
    waiting: tuple[Request, ...]
    decided: tuple[Request, ...]
    cut: bool

    @property
    def yours(self) -> tuple[Request, ...]:
        """The open approval requests that this user may decide."""
        return tuple(request for request in self.waiting if request.refusal is None)

    @property
    def asked(self) -> tuple[Request, ...]:
        """The open approval requests that this user sent."""
        return tuple(request for request in self.waiting if request.refusal == "own_request")

    @property
    def others(self) -> tuple[Request, ...]:
        """The open approval requests that this user neither sent nor may decide."""
        return tuple(request for request in self.waiting if request.refusal not in (None, "own_request"))

    @property
    def stamp(self) -> str:
        """A hash of the displayed data, which polling uses to detect changes."""
        shown = (*self.waiting, *self.decided)
        return stamp_of(self.at, [(request.request_id, request.status, request.refusal) for request in shown])


def requests(scope: Scope) -> Requests:
    """Return the approval requests in `scope`: open ones oldest first, decided ones newest first."""
    at = database_clock()
    objects = SecondPersonRequest.objects
    visible = objects.for_all() if scope.sees_all else objects.for_tenants(scope.tenants)
    not_ended = visible.filter(ended_at__isnull=True, expires_at__gt=at)
    open_now = list(not_ended.filter(_UNCHANGED).order_by("requested_at")[: SHOWN + 1])
    ended = visible.filter(requested_at__gt=at - LATELY).filter(Q(ended_at__isnull=False) | Q(expires_at__lte=at))
    found = _requests(open_now[:SHOWN], at=at)
    decided = _requests([*ended.order_by("-requested_at")[:50], *not_ended.exclude(_UNCHANGED)[:50]], at=at)
    # Some items may have changed since the first statement.
    decided += tuple(request for request in found if not request.waits)
    return Requests(
        at=at,
        waiting=tuple(request for request in found if request.waits),
        decided=tuple(sorted(decided, key=lambda request: request.ended_at or request.requested_at, reverse=True)),
        cut=len(open_now) > SHOWN,
    )


def newest(*, waiting: bool, before: tuple[datetime.datetime, UUID] | None, take: int) -> tuple[Request, ...]:
    """Return up to `take` approval requests, newest first, that were sent `before` a time and id.

    With `waiting`, leave out those that have ended, have expired, or whose item has changed.
    """
    at, found = database_clock(), _here()
    if waiting:
        found = found.filter(_UNCHANGED, ended_at__isnull=True, expires_at__gt=at)
    if before:
        found = found.filter(requested_at__lte=before[0]).exclude(requested_at=before[0], request_id__gte=before[1])
    return _requests(list(found.order_by("-requested_at", "-request_id")[:take]), at=at)


def by_id(request_id: UUID) -> Request | None:
    """Return an approval request, or None if it does not exist or this user may not see it."""
    return next(iter(_requests(list(_here().filter(request_id=request_id)), at=database_clock())), None)


def sent_with(token: UUID) -> Request | None:
    """Return the approval request that this user sent with this idempotency token, or None if it is no longer kept."""
    sent = ActionToken.objects.get(token=token)
    found = _here().filter(op_digest=sent.op_digest, verb=sent.subject, requested_by=sent.user_id)
    first = found.filter(requested_at__gte=sent.at).order_by("requested_at")[:1]
    return next(iter(_requests(list(first), at=database_clock())), None)


def _here() -> QuerySet[SecondPersonRequest]:
    """Return the requests that the user may see, without the copies that a tenant's move leaves on its old shard."""
    here = Tenant.objects.for_all().filter(lives_in=None).values("tenant_digest")
    return SecondPersonRequest.objects.for_all().filter(tenant_digest__in=here)


def answers_to(found: Sequence[Request]) -> Mapping[UUID, Sequence[RequestDecision]]:
    """Return, for each approval request's id, the reconcile verdicts on its item that the approver should see."""
    sql = (
        "SELECT r, a.person, a.verdict, a.at, a.words FROM unnest(%(requests)s::uuid[]) r, fencewatch.evidence_for(r) a"
    )
    answers: dict[UUID, list[RequestDecision]] = {request.request_id: [] for request in found}
    for request, person, verdict, at, words in fetch_all(sql, {"requests": list(answers)}, using=DASHBOARD):
        answers[request].append(RequestDecision(person=person, verdict=verdict, at=at, words=words))
    return answers


def requests_to_decide() -> int:
    """Count the approval requests, batches and erasures that this user may decide now."""
    return int(fetch_value(_TO_DECIDE, using=DASHBOARD))


def requests_to_decide_at_end() -> int | None:
    """Return `requests_to_decide()`, or None if it times out. No query may follow in the same transaction."""
    found: int | None = last_value(_TO_DECIDE)
    return found


def requests_of(item: WorkItem, *, at: datetime.datetime) -> tuple[Request, ...]:
    """Return an item's latest approval requests, newest first. `at` is the database time."""
    rest = f"WHERE i.op_digest = %(item)s AND i.tenant_digest = %(tenant)s ORDER BY i.requested_at DESC LIMIT {OF_ITEM}"
    return _requests(select(SecondPersonRequest, rest, {"item": item.op_digest, "tenant": item.tenant_digest}), at=at)


def _requests(found: Sequence[SecondPersonRequest], *, at: datetime.datetime) -> tuple[Request, ...]:
    if not found:
        return ()
    not_ended = [row for row in found if row.ended_at is None]
    items = WorkItem.objects.by_digest(*{bytes(row.op_digest) for row in not_ended})
    present = {
        bytes(digest): (state, fence) for digest, state, fence in items.values_list("op_digest", "state", "fence")
    }
    sql = "SELECT r, fencewatch.bars_from_deciding(r) FROM unnest(%(requests)s::uuid[]) r"
    refusal = dict(fetch_all(sql, {"requests": [row.request_id for row in not_ended]}, using=DASHBOARD))
    visible = with_visible_hashes({(bytes(row.tenant_digest), row.job_type) for row in found})
    built = [_request(row, present.get(bytes(row.op_digest)), refusal.get(row.request_id), at) for row in found]
    changes = changes_since([one.request_id for one in built if one.status == "overtaken"])
    return tuple(
        replace(one, change=changes.get(one.request_id), may_see_hash=(one.tenant_digest, one.job_type) in visible)
        for one in built
    )


def _request(
    row: SecondPersonRequest, present: tuple[str, int] | None, refusal: str | None, at: datetime.datetime
) -> Request:
    """Build a `Request` from its row. `present` is the item's current state and fence."""
    status = row.ended_as
    if status is None:
        changed = present != (row.state, row.fence)
        status = "expired" if row.expires_at <= at else "overtaken" if changed else "waits"
        if status == "waits" and refusal == "requester_may_no_longer":
            status = "void"
    derived = {"full", "short", "payload_hash", "tenant_digest", "status", "refusal", "change", "may_see_hash"}
    plain = set(Request.__dataclass_fields__) - derived
    return Request(
        **{name: getattr(row, name) for name in plain},
        full=full(bytes(row.op_digest)),
        short=show(bytes(row.op_digest)),
        tenant_digest=bytes(row.tenant_digest),
        payload_hash=bytes(row.payload_hash).hex(),
        status=status,
        refusal=refusal,
    )
