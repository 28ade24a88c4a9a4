"""Per-request state of a sharded installation."""

from dataclasses import dataclass, field

from django.http import HttpRequest

from fencewatch.workitems.cluster.sharding.metadata_sync import State


@dataclass(kw_only=True)
class ShardState:
    """The shards that a request has reached, and those that it could not."""

    states: dict[str, State]  # the sync state of each shard that responded promptly
    only: str = ""  # the single shard that the page shows; "" for all
    missing: dict[str, str] = field(default_factory=dict)  # "slow", "away" (unreachable) or "expired" (permissions)
    to_decide: dict[str, int | None] = field(default_factory=dict)
    suspensions: dict[str, str] = field(default_factory=dict)  # the reason, for each suspended shard
    tabs: list[tuple[str, str]] = field(default_factory=list)  # each shard with this page's URL on it

    @property
    def newest(self) -> str:
        """The first shard that has the newest version of users and permissions."""
        return max(self.states, key=lambda name: self.states[name].version)

    @property
    def is_partial(self) -> bool:
        """True if the page covers all shards and at least one of them is unavailable."""
        return bool(self.missing) and not self.only


def shard_state_of(request: HttpRequest) -> ShardState | None:
    """Return the request's `ShardState`, or None in an unsharded installation."""
    return getattr(request, "sharding", None)
