"""Read-only querysets, with filters such as stalled and begun. Times are compared with the database clock."""

import datetime
from collections.abc import Iterable
from typing import Any, NoReturn, Self

from django.db import models
from django.db.models import F, Func, Q, Value

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.errors import ReadOnly
from fencewatch.workitems.states import State


class SafeTimeline(Func):
    """An SQL condition: two users have confirmed that no failover since a given PostgreSQL timeline lost commits."""

    template = "(%(expressions)s = ANY ((SELECT fencewatch.safe_timelines())::bigint[]))"
    output_field = models.BooleanField()


class NothingLost(Func):
    """An SQL condition: two users have confirmed that no failover between two PostgreSQL timelines lost commits."""

    function = "fencewatch.nothing_lost"
    output_field = models.BooleanField()


class DatabaseClock(Func):
    """The database time, evaluated once per statement. Leases expire by this clock, not by any host's."""

    template = "(SELECT clock_timestamp())"
    output_field = models.DateTimeField()


class ProgressAllowance(Func):
    """An SQL expression for how long a claim may go without progress. NULL for an unregistered job type."""

    template = "make_interval(secs => %(expressions)s)"
    output_field = models.DurationField()

    def __init__(self) -> None:
        super().__init__(F("registered__progress_seconds"))


def refuse(*args: object, **kwargs: object) -> NoReturn:
    """Raise ReadOnly. This replaces every ORM method that writes or locks."""
    raise ReadOnly


class WithDigest(Func):
    """An SQL condition: an item has one of these digests. It matches by ctid, as `work_item` has no digest index."""

    template = '"fencewatch"."work_item".ctid = ANY ((SELECT fencewatch.places_of(%(expressions)s::bytea[]))::tid[])'
    output_field = models.BooleanField()


class ReadOnlyQuerySet[Row: models.Model](models.QuerySet[Row]):
    """A queryset whose writing and locking methods all raise ReadOnly."""

    @property
    def db(self) -> str:
        """The alias to read from. No router is asked, because a host project's would name the host's database."""
        return self._db or DASHBOARD  # type: ignore[attr-defined]

    create = get_or_create = update_or_create = bulk_create = bulk_update = refuse
    update = _update = delete = _raw_delete = select_for_update = refuse
    acreate = aget_or_create = aupdate_or_create = abulk_create = abulk_update = aupdate = adelete = refuse


class TenantQuerySet[Row: models.Model](ReadOnlyQuerySet[Row]):
    """A queryset of tenants' rows. It filters by tenant on top of row-level security, for speed and as a backstop."""

    def for_tenants(self, digests: Iterable[bytes]) -> Self:
        """Filter to the rows of these tenants."""
        return self.filter(tenant_digest__in=list(digests))

    def for_all(self) -> Self:
        """Return the rows of every tenant, for users who may see all tenants."""
        return self.all()


class WorkItemQuerySet[Row: models.Model](TenantQuerySet[Row]):
    """A queryset of work items. Time conditions use the database clock unless `at` is given."""

    def by_digest(self, *digests: bytes) -> Self:
        """Filter to the items with these digests."""
        return self.filter(WithDigest(Value(list(digests))))

    def in_state(self, *states: State) -> Self:
        """Filter to items in these states, except those that a user has closed."""
        # `attempts > 0` lets PostgreSQL use the partial index of claimed items.
        wanted = Q(state__in=[state.value for state in states if state is not State.CLAIMED], closed=False)
        if State.CLAIMED in states:
            wanted |= Q(state=State.CLAIMED.value, attempts__gt=0)
        return self.filter(wanted)

    def lapsed(self, *, at: datetime.datetime | None = None) -> Self:
        """Filter to claimed items whose lease has expired."""
        return self.in_state(State.CLAIMED).filter(lease_expires_at__lt=_clock(at))

    def without_progress(self, *, at: datetime.datetime | None = None) -> Self:
        """Filter to claimed items with a live lease but no progress for longer than the job type allows."""
        return self.in_state(State.CLAIMED).filter(_without_progress(at))

    def stalled(self, *, at: datetime.datetime | None = None) -> Self:
        """Filter to claimed items whose lease has expired or whose worker makes no progress."""
        return self.in_state(State.CLAIMED).filter(Q(lease_expires_at__lt=_clock(at)) | _without_progress(at))

    def begun(self) -> Self:
        """Filter to items that may have had an effect.

        That is so if a worker committed `begin`, a foreign worker held the item, the handler of a type D item has
        started, or a failover may have lost a claim.
        """
        return self.filter(Q(effect_fence__isnull=False) | Q(foreign_claimed=True) | _started() | _failed_over())

    def never_begun(self) -> Self:
        """Filter to items that cannot have had an effect: the complement of `begun`."""
        return self.filter(~_failed_over(), ~_started(), effect_fence__isnull=True, foreign_claimed=False)

    def of_type(self, *names: str) -> Self:
        """Filter to the items of these job types."""
        return self.filter(job_type__in=names)


def _clock(at: datetime.datetime | None) -> Any:
    return DatabaseClock() if at is None else Value(at, output_field=models.DateTimeField())


def _without_progress(at: datetime.datetime | None) -> Q:
    clock = _clock(at)
    silent = Q(progress_at__lt=clock - ProgressAllowance()) | Q(
        progress_at__isnull=True, claimed_at__lt=clock - ProgressAllowance()
    )
    return Q(lease_expires_at__gte=clock, waiting_in_worker=False) & silent


def _started() -> Q:
    """Return an ORM filter for claimed items of target type D whose handler has started (in SQL: `begun.STARTED`)."""
    return Q(
        state=State.CLAIMED.value, waiting_in_worker=False, registered__target__isnull=False, registered__target="D"
    )


def _failed_over() -> Q:
    """Return an ORM filter for items with a claim that a failover may have erased (in SQL: `begun.FAILED_OVER`)."""
    # An unregistered job type may have had any target, so it is not exempt.
    open_states = (State.QUEUED.value, State.CLAIMED.value)
    claimed_under = F("fence").bitrightshift(32) - F("timeline_shift")
    by_claim = Q(fence__gt=0) & ~Q(enqueue_timeline=claimed_under)
    by_claim &= ~Q(NothingLost(F("enqueue_timeline"), claimed_under))
    by_server = Q(state__in=open_states) & ~Q(SafeTimeline(F("enqueue_timeline")))
    return (by_claim | by_server) & (Q(registered__target__isnull=True) | ~Q(registered__target__in=("A", "E")))
