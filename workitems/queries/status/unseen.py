"""The part of a queue that its profile cannot see, because the library keeps those jobs in another place."""

from collections.abc import Mapping
from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all

# For each state of a row, the states and conditions under which pages count such jobs.
_SHOWN_AS: Mapping[str, tuple[str, ...]] = {
    "queued": ("queued", "retrying"),
    "claimed": ("claimed", "stalled", "without_progress"),
    "dead": ("dead", "unknown", "quarantined", "failed_terminal"),
    "succeeded": ("succeeded",),
}
OF_ATTACHMENT = """
SELECT ARRAY[names #>> '{queue,unseen}', names #>> '{columns,state}', names #>> '{queue,may_keep_failures}',
             ('unseen' = ANY (doubts))::text]
  FROM fencewatch.attachment
"""
"""The query for the arguments of `Unseen.of`."""


@dataclass(frozen=True)
class Unseen:
    """The part of a queue that its profile cannot see. No page and no metric gives a zero for one of its `states`."""

    words: str = ""  # the profile's `unseen`, such as "failed jobs, which are in another table"; empty if it sees all
    states: tuple[str, ...] = ()
    is_certain: bool = True  # False if the queue may keep its failures in the table, but no scan has found one

    @classmethod
    def of(cls, words: str | None, state_sql: str, may_keep_failures: str | None, lacks_failures: str) -> Unseen:
        """Return what a profile cannot see: if it declares `unseen`, the states that its `read.state` never names."""
        if not words:
            return cls()
        if may_keep_failures == "true":
            return cls(words, _SHOWN_AS["dead"], is_certain=False) if lacks_failures == "true" else cls()
        lacking = (shown for state, shown in _SHOWN_AS.items() if f"'{state}'" not in state_sql)
        return cls(words, tuple(state for shown in lacking for state in shown))


NOTHING = Unseen()


def unseen() -> Unseen:
    """Return what the attached table's profile cannot see. It needs no signed context."""
    rows = fetch_all(OF_ATTACHMENT, using=DASHBOARD)
    return Unseen.of(*rows[0][0]) if rows else NOTHING
