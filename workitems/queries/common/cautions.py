"""What a user must be told before an action on an item. cautions.sql has the rules."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.verbs.on_call import RERUNS

CHANGED = "has changed since it was quarantined or revealed. Reveal it again before you decide."
STANDS_IN = (
    "If the last lookup before a rerun fails too, a person’s verdict stands in for it. The review lists that as an"
    " exception."
)


@dataclass(frozen=True)
class Cautions:
    """A row of `fencewatch.cautions_about`. The defaults are for an item of which nothing could be read."""

    may_have_live_worker: bool = True
    payload_changed_at: datetime.datetime | None = None
    may_stand_in: bool = False
    takes_two: Sequence[str] = ()  # those of the actions that may follow a verdict that need a second approver
    exit_confirmed_by: int | None = None
    exit_confirmed_at: datetime.datetime | None = None

    def before(self, verb: str) -> str:
        """Return the warnings about the item's payload and its lookup that apply to this action, or ""."""
        found = []
        if verb == "approve" and self.payload_changed_at:
            found.append(f"The payload {CHANGED}")
        if verb in (*RERUNS, "approve", "verdict") and self.may_stand_in:
            found.append(f"The lookup has given no answer that it did not happen. {STANDS_IN}")
        return " ".join(found)


def has_second_approver(verb: str, *, tenant: bytes, job_type: str) -> bool:
    """Return whether anybody could agree to this user's request for an action."""
    return bool(
        fetch_value("SELECT fencewatch.has_second_approver(%s, %s, %s)", [verb, tenant, job_type], using=DASHBOARD)
    )


def cautions_about(digests: Sequence[bytes]) -> dict[bytes, Cautions]:
    """Return the cautions about those of these items that the user may see, by digest."""
    sql = "SELECT * FROM fencewatch.cautions_about(%b::bytea[])"
    rows = fetch_all(sql, [list(digests)], using=DASHBOARD) if digests else []
    return {bytes(digest): Cautions(*rest) for digest, *rest in rows}
