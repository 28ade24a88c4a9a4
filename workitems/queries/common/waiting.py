"""Counts of unknown, quarantined and failed items, from maintained counters, and of retrying ones, from their index."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.queries.common.scope import DEAD, Scope
from fencewatch.workitems.states import State

MAX_TALLIES = 300  # maximum tallies per state, since every item may have its own outcome code
FEW = 5  # oldest unknown items per job type whose reconcile schedule is looked up

_SQL = Path(__file__).with_name("waiting.sql")


@dataclass(frozen=True, slots=True)
class Retries:
    """The attempts of some retrying items. `lasting` counts those that withhold "All clear"."""

    lasting: int
    fewest_failures: int
    most_failures: int
    next_at: datetime.datetime | None  # None if all are running
    is_cut: bool


@dataclass(frozen=True, slots=True)
class Tally:
    """A count of the items that share a job type, a `condition`, an outcome code and a payload error.

    `condition` is an item state, a kind of stall, or `retrying`. `begun` counts the items that may have had an
    effect. For unknown items, `oldest` holds the digests of the oldest few.
    """

    condition: str
    job_type: str
    because: str
    fault: str
    tenants: Sequence[bytes]
    count: int
    since: datetime.datetime
    latest: datetime.datetime
    begun: int
    oldest: Sequence[bytes] = ()
    paused: int = 0  # of stalled claims: those whose job type or tenant is paused
    retries: Retries | None = None


@dataclass(frozen=True, kw_only=True)
class Total:
    """The number of items in a state, and how many of them may have acted."""

    count: int = 0
    begun: int = 0


def tallies(
    scope: Scope, states: Sequence[State], *, maximum: int = MAX_TALLIES
) -> tuple[list[Tally], dict[str, Total]]:
    """Count items by state, job type and error. Return up to `maximum` groups per state, and each state's total."""
    ranges = "(VALUES (1)) AS t (everybody)" if scope.sees_all else "unnest(c.tenants) AS t (digest)"
    sql = statements(_SQL)["tallies"].format(
        own=scope.condition,
        is_mirror=is_mirror(),
        ranges=ranges,
        within="i.attempts >= 0" if scope.sees_all else "i.tenant_digest = t.digest",
    )
    rows = fetch_all(
        sql, scope.params | {"states": [state.value for state in states], "most": maximum, "few": FEW}, using=DASHBOARD
    )
    return [Tally(*row[:-2]) for row in rows], {row[0]: Total(count=row[-2], begun=row[-1]) for row in rows}


def retrying_tallies(scope: Scope, *, maximum: int = MAX_TALLIES) -> tuple[list[Tally], Total]:
    """Count the retrying items by job type and kind of error. Return up to `maximum` groups, and the total."""
    given = {"tenants": None if scope.sees_all else list(scope.tenants), "most": maximum, "few": FEW}
    rows = fetch_all(statements(_SQL)["retrying"], given, using=DASHBOARD)
    found = [replace(Tally(*row[:10]), retries=Retries(*row[10:15])) for row in rows]
    return found, Total(count=rows[0][-2], begun=rows[0][-1]) if rows else Total()


def dead_count(scope: Scope) -> int:
    """Return the number of unknown items that an attached table's queue has failed."""
    sql = statements(_SQL)["dead"].format(dead=DEAD, own=scope.condition)
    return int(fetch_all(sql, scope.params, using=DASHBOARD)[0][0])
