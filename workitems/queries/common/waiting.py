"""Exact counts of unknown, quarantined and failed items, read from maintained counters instead of a table scan."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.states import State

MAX_TALLIES = 300  # maximum tallies per state, since every item may have its own outcome code
FEW = 5  # oldest unknown items per job type whose reconcile schedule is looked up

_SQL = Path(__file__).with_name("waiting.sql")


@dataclass(frozen=True, slots=True)
class Tally:
    """A count of the items that share a job type, a `condition`, an outcome code and a payload error.

    `condition` is an item state or a kind of stall. `begun` counts the items that may have had an effect. For unknown
    items, `oldest` holds the digests of the oldest few.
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
