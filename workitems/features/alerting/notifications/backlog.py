"""The backlog of each URL of a channel. `notice_channel.urls` stores it, under the channel's lease.

The channel decides what is news (notifier.sql). Each of its URLs then owes those lines until it has accepted them.
Only their keys are stored, so a retry has the present numbers.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from datetime import timedelta
from typing import Any, Self

from fencewatch.workitems.features.alerting.notifications.channels import Channel, scheme_of

type Key = tuple[str, str]  # of a line

KEPT_SECONDS = 3600  # for a URL that has left the file, since notifiers have different files during a rollout


@dataclass(kw_only=True)
class Backlog:
    """The state of one URL."""

    owed: dict[Key, bool] = field(default_factory=dict)  # True for a reminder
    incidents: set[Key] = field(default_factory=set)  # the lines for which a pager may have an open incident
    failures: int = 0  # in a row
    failure: str | None = None
    left_at: float | None = None  # since when the file does not list it, in Unix time

    @classmethod
    def from_json(cls, stored: Mapping[str, Any]) -> Self:
        """Read what `as_json` returned."""
        return cls(
            owed={(name, state): is_reminder for (name, state), is_reminder in stored["owed"]},
            incidents={(name, state) for name, state in stored["incidents"]},
            failures=stored["failures"],
            failure=stored["failure"],
            left_at=stored["left_at"],
        )

    def as_json(self) -> dict[str, Any]:
        """Return the stored form."""
        return asdict(self) | {"owed": list(self.owed.items()), "incidents": sorted(self.incidents)}

    @property
    def pause(self) -> timedelta:
        """The time until a retry, which doubles with each failure from a minute to an hour."""
        return timedelta(minutes=min(60, 2 ** (self.failures - 1)) if self.failures else 0)


def backlogs_of(
    channel: Channel, stored: Mapping[str, Any], *, told: set[Key], failure: str | None, now: float
) -> dict[str, Backlog]:
    """Return a backlog by digest for each URL that the channel has, or had until lately.

    A new URL owes all that the channel was `told` and that still waits. It may be an edited one, so it also takes over
    what the departed ones left undone.
    """
    found = {digest: Backlog.from_json(one) for digest, one in stored.items()}
    listed = channel.urls_by_digest
    departed = [one for digest, one in found.items() if digest not in listed]
    for digest in listed.keys() - found.keys():
        found[digest] = Backlog(
            owed=dict.fromkeys(told.union(*(one.owed for one in departed)), False),
            incidents={key for one in departed for key in one.incidents},
        )
    for digest, one in found.items():
        one.left_at = None if digest in listed else one.left_at or now
        if failure is None:  # as after `fencewatch notices test`
            one.failures, one.failure = 0, None
    return {digest: one for digest, one in found.items() if now - (one.left_at or now) < KEPT_SECONDS}


def first_backlogs(channel: Channel, *, lost: set[Key], failure: str | None) -> dict[str, Backlog]:
    """Return the backlogs of a channel that has none: a new one, or one of a release before schema 25.

    Its URLs have got all that it was told, except that those whose scheme its `failure` names may have `lost` lines.
    """
    failed = {kind.partition(":")[0]: kind for kind in (failure or "").split(", ")}
    return {
        digest: Backlog(owed=dict.fromkeys(lost, False), failure=failed[scheme_of(url)])
        if scheme_of(url) in failed
        else Backlog()
        for digest, url in channel.urls_by_digest.items()
    }
