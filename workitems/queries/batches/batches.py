"""Queries for batches (one action on many items): each item's forecast and actual result, and overall progress."""

import datetime
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from uuid import UUID

from django.contrib.postgres.aggregates import ArrayAgg
from django.db.models import Count, Min, Q

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.models import Batch, BatchItem, JobType, Tenant
from fencewatch.workitems.queries.approvals.endings import Decline
from fencewatch.workitems.queries.batches.visible_filter import with_visible_filter
from fencewatch.workitems.queries.common.cautions import CHANGED, STANDS_IN
from fencewatch.workitems.queries.common.job_facts import JobFacts, facts_of, registered_types
from fencewatch.workitems.queries.common.reading import database_clock, select, stamp_of
from fencewatch.workitems.states import TAKEN_BY_QUEUE

SHOWN = 100  # items on one page
LATELY = datetime.timedelta(days=30)
RATE_WINDOW = datetime.timedelta(seconds=30)

KINDS = ("done", "under_way", "waiting", "changed", "refused", "failed")
"""The result categories of batch items, in the order of the progress bar. Each item is in exactly one."""

ELIGIBLE = ("acts", "asks")  # forecasts of the items that the batch will process
_RESULTS = {"under_way": ("asking", "running")}
_CAUTIONS = {
    ("redrive", "failed_terminal"): "It includes failed items. Make sure that no producer has enqueued a substitute.",
    ("abandon", "failed_terminal"): "It includes failed items. Once cancelled, they can never run again.",
    ("abandon", "claimed"): "It includes claimed items. Those that may have acted become unknown.",
}
_OF_NOTES = {
    "payload_changed": f"The payload of at least one item {CHANGED}",
    "may_stand_in": f"For at least one item, the lookup has given no answer that it did not happen. {STANDS_IN}",
    "exit_confirmed": "For at least one item, a user has confirmed that its worker had exited. Fencewatch cannot check"
    " that.",
}
_AHEAD = ("waiting", "asking")
_NOT_DONE = ("waiting", "changed", "refused", "failed")


@dataclass(frozen=True, kw_only=True)
class Part:
    """One line of a batch's breakdown: how many items have the same forecast result, or the same actual result."""

    key: str  # the forecast or the result category
    count: int
    result: str = ""
    because: str | None = None


@dataclass(frozen=True, kw_only=True)
class Member:
    """One item of a batch."""

    place: int
    full: str
    short: str
    tenant: str
    job_type: str
    state: str
    fence: int
    verdict: str | None  # from a provider's report
    forecast: str | None
    result: str
    because: str | None
    acted_at: datetime.datetime | None


@dataclass(frozen=True, kw_only=True)
class Progress:
    """A batch's progress as of database time `at`."""

    batch: Batch
    at: datetime.datetime
    kinds: tuple[Part, ...]  # item counts by result category
    expected: tuple[Part, ...]  # by forecast
    became: tuple[Part, ...]  # by result
    cautions: tuple[str, ...] = ()  # warnings about this action from the items' job types and states
    rate: float | None = None  # items a second in the last RATE_WINDOW. None if too few have had their turn to tell
    declines: Sequence[Decline] = ()  # only where they were asked for, as they take a look at each item

    @property
    def unexamined(self) -> int:
        """The number of the batch's items whose result has not been forecast by a dry run yet."""
        return sum(part.count for part in self.expected if not part.key)

    @property
    def eligible_count(self) -> int:
        """The number of items that the batch will process."""
        return sum(part.count for part in self.expected if part.key in ELIGIBLE)

    @property
    def done(self) -> int:
        """The number of items for which the action succeeded."""
        return sum(part.count for part in self.kinds if part.key == "done")

    @property
    def waits_for_first(self) -> bool:
        """True while a running batch has started only its first few items, whose results it awaits before going on."""
        begun = sum(part.count for part in self.kinds if part.key != "waiting")
        return self.batch.stage == "running" and begun <= self.batch.first_items < self.batch.items

    @property
    def left(self) -> int:
        """The number of this batch's items that a new batch could retry: those waiting, changed, refused or failed."""
        return sum(part.count for part in self.kinds if part.key in _NOT_DONE)

    @property
    def seconds_left(self) -> float | None:
        """The time until each item has had its turn, at the measured rate. None unless items are being processed."""
        ahead = sum(part.count for part in self.became if part.result in _AHEAD)
        is_moving = self.batch.stage == "running" and not self.waits_for_first
        return max(ahead / self.rate, 1) if is_moving and ahead and self.rate else None

    @property
    def stamp(self) -> str:
        """A hash of the displayed data, which polling uses to detect changes."""
        return stamp_of(self.at, self.batch.stage, self.expected, self.became)


def batches() -> tuple[Batch, ...]:
    """Return the started batches of the last 30 days, newest first."""
    since = database_clock() - LATELY
    found = Batch.objects.filter(made_at__gt=since, started_at__isnull=False).order_by("-started_at")[:SHOWN]
    return tuple(map(with_visible_filter, found))


def newest(*, stage: str | None, before: tuple[datetime.datetime, UUID] | None, take: int) -> list[Batch]:
    """Return up to `take` batches, newest first, that were made `before` a time and id."""
    found = Batch.objects.filter(stage=stage) if stage else Batch.objects.all()
    if before:
        found = found.filter(made_at__lte=before[0]).exclude(made_at=before[0], batch_id__gte=before[1])
    return list(found.order_by("-made_at", "-batch_id")[:take])


def made_with(token: UUID, *, user_id: int) -> Batch | None:
    """Return the batch that a user made lately with this idempotency token, which `chosen_by` holds as `once`."""
    lately = Batch.objects.filter(made_by=user_id, made_at__gt=database_clock() - LATELY)
    return lately.filter(chosen_by__once=str(token)).first()


def asked() -> tuple[Batch, ...]:
    """Return the batches that await a second approver, oldest first."""
    return tuple(Batch.objects.filter(stage="asked").order_by("started_at")[:SHOWN])


def waiting_batch(item_id: int) -> Batch | None:
    """Return an unfinished batch that has yet to process this item, or None."""
    rest = (
        "WHERE i.stage IN ('asked', 'running', 'paused', 'stopped') AND i.batch_id IN"
        " (SELECT b.batch_id FROM fencewatch.batch_item b WHERE b.item_id = %(item)s AND b.result = 'waiting')"
        " ORDER BY i.batch_id LIMIT 1"
    )
    return next(iter(select(Batch, rest, {"item": item_id})), None)


def progress(batch_id: UUID) -> Progress | None:
    """Return a batch's forecasts and results, or None if it does not exist or this user may not see it."""
    batch = Batch.objects.filter(batch_id=batch_id).first()
    if batch is None:
        return None
    batch = with_visible_filter(batch)
    members = BatchItem.objects.filter(batch_id=batch_id)
    of_others = Q(job_type__in=JobType.objects.filter(foreign_claims=True).values("name"))
    foreign = ArrayAgg("job_type", distinct=True, filter=of_others, default=[])
    expected = (
        members.values_list("forecast")
        .annotate(number=Count("place"), foreign=foreign, states=ArrayAgg("state", distinct=True))
        .order_by("-number")
    )
    names = {name for _, _, found, _ in expected for name in found}
    types = registered_types(names) if names else {}
    is_alive = may_have_live_worker(batch)
    cautions = {facts_of(name, row).caution(batch.verb, may_be_alive=is_alive) for name, row in types.items()}
    cautions |= {_OF_NOTES.get(note, "") for note in batch.notes or ()}
    for forecast, _, _, states in expected:
        cautions |= {_CAUTIONS.get((batch.verb, state), "") for state in states if forecast in ELIGIBLE}
    at = database_clock()
    # A scan marks items as changed at any pace.
    lately = Q(acted_at__gt=at - RATE_WINDOW) & ~Q(result__in=(*_AHEAD, "changed"))
    became = (
        members.values_list("result", "because")
        .annotate(number=Count("place"), turns=Count("place", filter=lately), first=Min("acted_at", filter=lately))
        .order_by("-number")
    )
    parts = [
        Part(key=kind_of(result), count=count, result=result, because=because) for result, because, count, *_ in became
    ]
    turns = sum(turns for *_, turns, _ in became)
    seconds = max(((at - first).total_seconds() for *_, first in became if first), default=0)
    return Progress(
        batch=batch,
        at=at,
        # A step takes up to a second's items at once, which a short measurement would count as more than the limit.
        rate=min((turns - 1) / seconds, batch.per_second) if turns > 1 and seconds >= 1 else None,
        kinds=tuple(Part(key=kind, count=sum(part.count for part in parts if part.key == kind)) for kind in KINDS),
        expected=tuple(Part(key=forecast or "", count=count) for forecast, count, *_ in expected),
        cautions=tuple(sorted(cautions - {""})),
        became=tuple(sorted(parts, key=lambda part: KINDS.index(part.key))),
    )


def may_have_live_worker(batch: Batch) -> bool:
    """Return whether a worker that had one of the batch's items may still run."""
    return batch.notes is None or "live_worker" in batch.notes


def only_job_type(batch: Batch) -> str:
    """Return the job type of all of a batch's items, or "" if they have several."""
    names = (
        BatchItem.objects.filter(batch_id=batch.batch_id).order_by().values_list("job_type", flat=True).distinct()[:2]
    )
    return str(names[0]) if len(names) == 1 else ""


def follow_ups_of(batch: Batch) -> dict[str, bool]:
    """Return the second actions that the user may add to their batch, each with whether it needs a second approver."""
    sql = "SELECT verb, takes_two FROM fencewatch.follow_ups_of(%s) WHERE because IS NULL"
    return dict(fetch_all(sql, [batch.batch_id], using=DASHBOARD))


def lacking_approver(batch: Batch, verb: str) -> list[JobFacts]:
    """Return the job types of the user's own batch for which nobody could agree to the action `verb`."""
    rows = fetch_all("SELECT * FROM fencewatch.lacking_approver(%s, %s)", [batch.batch_id, verb], using=DASHBOARD)
    types = registered_types(name for (name,) in rows) if rows else {}
    return [facts_of(name, row) for name, row in types.items()]


def kind_of(result: str) -> str:
    """Return the display category of a batch item's result, such as `under_way` for `asking` and `running`."""
    return next((kind for kind, results in _RESULTS.items() if result in results), result)


def members(
    batch: Batch, *, show_only: str = "", after: int = 0, take: int = SHOWN, places: Sequence[int] | None = None
) -> tuple[Member, ...]:
    """Return up to `take` batch items after position `after`. `show_only` filters by result category or forecast."""
    found = BatchItem.objects.filter(batch_id=batch.batch_id, place__gt=after)
    if places is not None:
        found = found.filter(place__in=places)
    if show_only in KINDS:
        found = found.filter(result__in=_RESULTS.get(show_only, (show_only,)))
    elif show_only:
        found = found.filter(forecast=show_only)
    rows = list(found.order_by("place")[:take])
    tenants = Tenant.objects.filter(tenant_digest__in={bytes(row.tenant_digest) for row in rows})
    names = {bytes(tenant.tenant_digest): str(tenant) for tenant in tenants}
    return tuple(
        Member(
            place=row.place,
            full=full(bytes(row.op_digest)),
            short=show(bytes(row.op_digest)),
            tenant=names.get(bytes(row.tenant_digest), ""),
            job_type=row.job_type,
            state=row.state,
            fence=row.fence,
            verdict=row.verdict,
            forecast=row.forecast,
            result=row.result,
            because=row.because,
            acted_at=row.acted_at,
        )
        for row in rows
    )


def digests_left(batch_id: UUID, *, step: int) -> Iterator[list[bytes]]:
    """Yield, in chunks of `step`, the digests of a batch's waiting, changed, refused or failed items, for a retry."""
    after = 0
    while True:
        found = BatchItem.objects.filter(batch_id=batch_id, place__gt=after, result__in=_NOT_DONE).order_by("place")
        rows = list(found.values_list("place", "op_digest")[:step])
        if not rows:
            return
        after = rows[-1][0]
        yield [bytes(digest) for _, digest in rows]


def has_taken_items(batch: Batch) -> bool:
    """Return whether one of the batch's items may have been taken from a live worker, and a repeat may do harm."""
    statement = """
        WITH harmful AS (
            SELECT i.item_id, i.op_digest FROM fencewatch.batch_item i
             WHERE i.batch_id = %s AND i.job_type NOT IN (
                 SELECT j.name FROM fencewatch.job_type j WHERE j.target = 'E' UNION ALL
                 SELECT r.key FROM jsonb_each_text(fencewatch.rules_in_force(NULL)) r WHERE r.value = 'harmless'))
        SELECT EXISTS (SELECT FROM harmful JOIN fencewatch.work_event e USING (item_id)
                        WHERE e.verb = 'revoke' OR e.outcome_code = ANY (%s::text[]))
               OR EXISTS (SELECT FROM fencewatch.with_lost_attempts(ARRAY(SELECT op_digest FROM harmful)))"""
    return may_have_live_worker(batch) and bool(
        fetch_value(statement, [batch.batch_id, list(TAKEN_BY_QUEUE)], using=DASHBOARD)
    )
