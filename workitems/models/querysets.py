"""Reads in the words of the pages: stalled, without progress, begun. Durations use the database's clock."""

import datetime
from collections.abc import Iterable
from typing import Any, NoReturn, Self

from django.db import models
from django.db.models import F, Func, Q, Value

from fencewatch.workitems.errors import ReadOnly
from fencewatch.workitems.states import State


class SafeTimeline(Func):
    """Whether nothing was lost since a timeline: two persons confirmed this for each failover since."""

    template = "(%(expressions)s = ANY ((SELECT fencewatch.safe_timelines())::bigint[]))"
    output_field = models.BooleanField()


class NothingLost(Func):
    """Whether two persons confirmed for each failover between two timelines that it lost nothing."""

    function = "fencewatch.nothing_lost"
    output_field = models.BooleanField()


class DatabaseClock(Func):
    """The database's clock, read once for a statement. Clocks of other hosts differ, and leases end by this one."""

    template = "(SELECT clock_timestamp())"
    output_field = models.DateTimeField()


class ProgressAllowance(Func):
    """How long a claim of this job type may be without progress. Null for an unregistered job type."""

    template = "make_interval(secs => %(expressions)s)"
    output_field = models.DurationField()

    def __init__(self) -> None:
        super().__init__(F("registered__progress_seconds"))


def refuse(*args: object, **kwargs: object) -> NoReturn:
    """Replaces every method that writes or locks."""
    raise ReadOnly


class WithDigest(Func):
    """Whether an item has one of these digests. The work table itself has no index of digests."""

    template = '"fencewatch"."work_item".ctid = ANY ((SELECT fencewatch.places_of(%(expressions)s::bytea[]))::tid[])'
    output_field = models.BooleanField()


class ReadOnlyQuerySet[Row: models.Model](models.QuerySet[Row]):
    """Reads with the role of the pages. Every way to write or to lock raises ReadOnly."""

    create = get_or_create = update_or_create = bulk_create = bulk_update = refuse
    update = _update = delete = _raw_delete = select_for_update = refuse
    acreate = aget_or_create = aupdate_or_create = abulk_create = abulk_update = aupdate = adelete = refuse


class TenantQuerySet[Row: models.Model](ReadOnlyQuerySet[Row]):
    """Rows of tenants.

    Row security filters them too; these filters make the statements faster, and are a second guard.
    """

    def for_tenants(self, digests: Iterable[bytes]) -> Self:
        """Rows of these tenants."""
        return self.filter(tenant_digest__in=list(digests))

    def for_all(self) -> Self:
        """Rows of every tenant, for people who see all of them."""
        return self.all()


class NoticeChannelQuerySet[Row: models.Model](ReadOnlyQuerySet[Row]):
    """Channels of notices."""

    def failing(self) -> Self:
        """Channels whose last message did not reach everybody and was sent within a day.

        The longest failure comes first.
        """
        day = datetime.timedelta(days=1)
        return self.filter(failing_since__isnull=False, tried_at__gt=DatabaseClock() - day).order_by(
            "failing_since", "channel"
        )


class WorkItemQuerySet[Row: models.Model](TenantQuerySet[Row]):
    """Work items, in the words of the pages. Conditions use the database's clock unless `at` is given."""

    def by_digest(self, *digests: bytes) -> Self:
        """The items with these digests."""
        return self.filter(WithDigest(Value(list(digests))))

    def in_state(self, *states: State) -> Self:
        """Items in one of these states that no person closed.

        For claimed ones it adds `attempts > 0`, as in their index.
        """
        wanted = Q(state__in=[state.value for state in states if state is not State.CLAIMED], closed=False)
        if State.CLAIMED in states:
            wanted |= Q(state=State.CLAIMED.value, attempts__gt=0)
        return self.filter(wanted)

    def lapsed(self, *, at: datetime.datetime | None = None) -> Self:
        """Claimed items whose lease ran out."""
        return self.in_state(State.CLAIMED).filter(lease_expires_at__lt=_clock(at))

    def without_progress(self, *, at: datetime.datetime | None = None) -> Self:
        """Claimed items with a live lease, but without progress for longer than the job type allows."""
        return self.in_state(State.CLAIMED).filter(_without_progress(at))

    def stalled(self, *, at: datetime.datetime | None = None) -> Self:
        """Claimed items whose lease ran out, or whose worker makes no progress."""
        return self.in_state(State.CLAIMED).filter(Q(lease_expires_at__lt=_clock(at)) | _without_progress(at))

    def begun(self) -> Self:
        """Items that may have acted.

        That is: a claim stamped an effect, a worker that stamps nothing had the item, a handler of target D has
        started, or a failover may have lost a claim.
        """
        return self.filter(Q(effect_fence__isnull=False) | Q(foreign_claimed=True) | _started() | _failed_over())

    def never_begun(self) -> Self:
        """Items that cannot have acted: none of the reasons of `begun` applies."""
        return self.filter(~_failed_over(), ~_started(), effect_fence__isnull=True, foreign_claimed=False)

    def of_type(self, *names: str) -> Self:
        """Items of these job types."""
        return self.filter(job_type__in=names)

    def of_target(self, *targets: str) -> Self:
        """Items whose job type has one of these targets."""
        return self.filter(registered__target__in=targets)

    def unregistered(self) -> Self:
        """Items of job types that nobody registered."""
        return self.filter(registered__target__isnull=True)


def _clock(at: datetime.datetime | None) -> Any:
    return DatabaseClock() if at is None else Value(at, output_field=models.DateTimeField())


def _without_progress(at: datetime.datetime | None) -> Q:
    clock = _clock(at)
    silent = Q(progress_at__lt=clock - ProgressAllowance()) | Q(
        progress_at__isnull=True, claimed_at__lt=clock - ProgressAllowance()
    )
    return Q(lease_expires_at__gte=clock, waiting_in_worker=False) & silent


def _started() -> Q:
    """As `scope.STARTED`."""
    return Q(
        state=State.CLAIMED.value, waiting_in_worker=False, registered__target__isnull=False, registered__target="D"
    )


def _failed_over() -> Q:
    """As `scope.FAILED_OVER`. An unregistered job type may have had any target."""
    open_states = (State.QUEUED.value, State.CLAIMED.value)
    claimed_under = F("fence").bitrightshift(32) - F("timeline_shift")
    by_claim = Q(fence__gt=0) & ~Q(enqueue_timeline=claimed_under)
    by_claim &= ~Q(NothingLost(F("enqueue_timeline"), claimed_under))
    by_server = Q(state__in=open_states) & ~Q(SafeTimeline(F("enqueue_timeline")))
    return (by_claim | by_server) & (Q(registered__target__isnull=True) | ~Q(registered__target__in=("A", "E")))
