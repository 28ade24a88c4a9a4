"""Lists an attached table's dead rows from long before the first scan, and brings them in or writes them off."""

import datetime
from dataclasses import dataclass
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.operations.actions import ActionResult, submit_action

_OLD_ROWS = """
SELECT c.job_type, sum(c.undecided)::bigint, sum(c.items - c.undecided)::bigint, min(c.oldest_at),
       coalesce(sum(c.items) FILTER (WHERE c.tenant_digest = ANY (o.to_bring_in)), 0)::bigint,
       coalesce(sum(c.undecided) FILTER (WHERE c.tenant_digest = ANY (o.to_write_off)), 0)::bigint
  FROM fencewatch.counted_old_rows() c,
       (SELECT fencewatch.tenants_open_to('bring_in'), fencewatch.tenants_open_to('write_off') OFFSET 0)
       o (to_bring_in, to_write_off)
 WHERE NOT c.is_brought_in
 GROUP BY c.job_type
 ORDER BY 2 DESC, 3 DESC, 1
"""


@dataclass(frozen=True)
class OldRows:
    """The old dead rows of one job type, in the tenants that the user sees."""

    job_type: str
    undecided: int
    written_off: int
    oldest_at: datetime.datetime | None
    to_bring_in: int  # those that this user may bring in
    to_write_off: int


def old_rows() -> list[OldRows]:
    """Return the old rows that nobody has brought in, by job type."""
    return [OldRows(*row) for row in fetch_all(_OLD_ROWS, using=DASHBOARD)]


def decide(verb: str, job_type: str, *, rows: int, reason: str, token: UUID | None) -> ActionResult:
    """Perform `bring_in` or `write_off` for a job type's old rows, unless they are more than the `rows` that were seen."""
    return submit_action(verb, subject=job_type, inputs={"rows": rows}, reason=reason, token=token, using=DASHBOARD)
