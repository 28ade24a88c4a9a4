"""What waits for a person, from the counts that the database keeps. They are exact, and cost the same for any number."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from fencewatch.workitems.db.statements import statements
from fencewatch.workitems.queries.reading import run
from fencewatch.workitems.queries.scope import Scope
from fencewatch.workitems.states import State

MOST = 300  # tallies of each state, since an outcome code may differ for each item
FEW = 5  # how many of the oldest unknown items of a job type are looked up in the schedule

_SQL = Path(__file__).with_name("waiting.sql")


@dataclass(frozen=True, slots=True)
class Tally:
    """How many items of one job type are in one condition with the same outcome code and fault.

    `begun`: how many of them may have acted. `oldest`: of unknown items, the digests of the first few.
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


@dataclass(frozen=True, kw_only=True)
class Total:
    """All items of a state, and how many of them may have acted."""

    count: int = 0
    begun: int = 0


def tallies(scope: Scope, states: Sequence[State], *, most: int = MOST) -> tuple[list[Tally], dict[str, Total]]:
    """The items that wait in these states, and the total of each state, which also has those beyond `most` tallies."""
    ranges = "(VALUES (1)) AS t (everybody)" if scope.sees_all else "unnest(c.tenants) AS t (digest)"
    sql = statements(_SQL)["tallies"].format(
        own=scope.condition, ranges=ranges, within="i.attempts >= 0" if scope.sees_all else "i.tenant_digest = t.digest"
    )
    rows = run(sql, scope.params | {"states": [state.value for state in states], "most": most, "few": FEW})
    return [Tally(*row[:-2]) for row in rows], {row[0]: Total(count=row[-2], begun=row[-1]) for row in rows}
