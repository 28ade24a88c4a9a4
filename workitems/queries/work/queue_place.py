"""The reasons why a due item waits for a worker: no worker can run it, or other items of its tenant come first."""

import datetime
from dataclasses import dataclass
from pathlib import Path

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row, statements
from fencewatch.workitems.queries.common.rows import Row

MAX_COUNTED = 1_000  # counts of items that come first stop here

_SQL = Path(__file__).with_name("queue_place.sql")
_OBSTACLES = {
    "suspended": "No worker claims anything while the database is suspended.",
    "no_worker": "No worker reports.",
    "no_code": "No running worker has the code of its job type.",
    "differs": "The workers' code of its job type differs from the job_type table.",
}


@dataclass(frozen=True)
class QueuePlace:
    """A due item's place in its tenant's queue. Other tenants' items are never counted: tenants take turns."""

    obstacle: str | None  # a key of _OBSTACLES
    higher: int  # due items with a higher priority
    earlier: int  # items of the same job type and priority that were due before it

    @property
    def words(self) -> str:
        """One or two sentences about the obstacle, or else about the items that come first. Empty if there are none."""
        if self.obstacle:
            return _OBSTACLES[self.obstacle]
        counts = {
            "with a higher priority": self.higher,
            f"that {'was' if self.earlier == 1 else 'were'} due earlier": self.earlier,
        }
        ahead = " and ".join(f"{_items(count)} {which}" for which, count in counts.items() if count)
        share = " One place in ten still goes to what has waited longest." if self.higher else ""
        return f"In its tenant, it is behind {ahead}.{share}" if ahead else ""


def queue_place(row: Row, *, at: datetime.datetime) -> QueuePlace:
    """Return the place of a queued item that is due at `at`."""
    params = {
        "type": row.job_type,
        "tenant": row.tenant_digest,
        "priority": row.priority,
        "due": row.stored.available_at,
        "at": at,
        "most": MAX_COUNTED + 1,
    }
    return QueuePlace(*fetch_row(statements(_SQL)["place"], params, using=DASHBOARD))


def _items(count: int) -> str:
    return f"over {MAX_COUNTED:,} items" if count > MAX_COUNTED else f"{count:,} item{'s' * (count > 1)}"
