"""The restore status of a database: whether work is suspended, why, and what an operator should do."""

from dataclasses import dataclass
from datetime import datetime

from django.db import connections

_NEXT = "If this database is to do the work from now on, run `fencewatch restored`."
_EXPLANATIONS = {
    "other_database": f"This is another database than before: a restored dump, a copy, or an upgraded server. {_NEXT}",
    "went_back": f"The database went back in time: it lacks work that was done. {_NEXT}",
    "published_seal": f"The database went back in time: it lacks audit entries whose seal was published. {_NEXT}",
    "by_hand": f"An administrator has suspended this database. {_NEXT}",
    "table_restored": (
        "The attached table was restored, or its server has failed over: it may lack work that was done. Earlier verdicts"
        " no longer count. Check what was lost, then run `fencewatch restored --reason …`."
    ),
    "awaits_confirmation": (
        "The database has moved, and two users have yet to record that nothing was lost: `fencewatch failover"
        " propose` and `confirm`. If something may be lost, run `fencewatch restored --lost`."
    ),
}


@dataclass(frozen=True, kw_only=True)
class Status:
    """A database's restore status: its epoch number, why it is suspended (or None), and the last span of lost data."""

    epoch: int
    suspension: str | None
    suspended_at: datetime | None
    lost_since: datetime | None
    lost_until: datetime | None
    resend_until: datetime | None
    is_resending: bool  # newly enqueued operations may already have run before the restore


def read(*, using: str) -> Status:
    """Return whether the database is suspended or lost data in a restore. Needs the dashboard, keeper or owner role."""
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT e.number AS epoch, fencewatch.suspension() AS suspension, e.suspended_at, l.lost_since,"
            "       l.lost_until, r.resend_until, coalesce(r.resend_until > clock_timestamp(), false) AS is_resending"
            "  FROM (SELECT * FROM fencewatch.epoch ORDER BY number DESC LIMIT 1) e"
            "  LEFT JOIN (SELECT * FROM fencewatch.epoch WHERE kind = 'lossy' ORDER BY number DESC LIMIT 1) l ON true"
            " CROSS JOIN (SELECT max(resend_until) AS resend_until FROM fencewatch.epoch) r"
        )
        return Status(
            **{column.name: value for column, value in zip(cursor.description, cursor.fetchone(), strict=True)}
        )


def explain(suspension: str) -> str:
    """Return a message that gives the cause of a suspension and the operator's next step."""
    return _EXPLANATIONS.get(suspension, f"The database is suspended. {_NEXT}")
