"""What one request has found out about the databases."""

from dataclasses import dataclass, field

from django.http import HttpRequest

from fencewatch.workitems.cluster.sharding.metadata_sync import State


@dataclass(kw_only=True)
class Visit:
    """`only`: the one database that the page shows; empty: all.

    `missing`: those that are `slow` or `away`, or whose rights have `expired`.
    """

    states: dict[str, State]  # of each database that answered at once
    only: str = ""
    missing: dict[str, str] = field(default_factory=dict)
    to_decide: dict[str, int | None] = field(default_factory=dict)
    suspensions: dict[str, str] = field(default_factory=dict)  # why each suspended database is so
    tabs: list[tuple[str, str]] = field(default_factory=list)  # each database with the address of this page in it

    @property
    def newest(self) -> str:
        """The first of the databases that have the newest people and rights."""
        return max(self.states, key=lambda name: self.states[name].version)

    @property
    def lacks(self) -> bool:
        """Whether something may be missing on the page."""
        return bool(self.missing) and not self.only


def shard_state_of(request: HttpRequest) -> Visit | None:
    """None if there is only one database."""
    return getattr(request, "visit", None)
