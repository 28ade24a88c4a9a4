"""The shards that a request or command can reach, and queries on all of them, each in its own thread."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from django.db import DatabaseError, OperationalError
from django.http import HttpRequest
from django.urls import get_script_prefix, set_script_prefix

from fencewatch.dashboard.people import high_water
from fencewatch.dashboard.people.access import TooSlow
from fencewatch.workitems.errors import RightsExpired
from fencewatch.workitems.features.cluster import availability, shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync

log = logging.getLogger(__name__)

SECONDS = 8.0  # below the browser's poll timeout of 10 seconds
GRACE_SECONDS = 1.5  # for the other shards once one has responded; enough to time out one slow part of a page

type Parts[Found] = dict[str, Found]  # by shard name, which is "" in an unsharded installation


@dataclass(kw_only=True)
class ShardState:
    """The shards that a request or command has reached, and those that it could not."""

    states: dict[str, metadata_sync.State]  # the sync state of each shard that responded promptly
    only: str = ""  # the single shard to work on; "" for all
    unfit: tuple[str, ...] = ()  # shards that are not asked at all
    missing: dict[str, str] = field(default_factory=dict)  # by shard, a key of `metadata_sync.FAULTS`
    # For the frame of a page:
    to_decide: dict[str, int | None] = field(default_factory=dict)  # its keys are the shards that have answered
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


@contextmanager
def on_accounts_shard(request: HttpRequest) -> Iterator[None]:
    """Set the request's `ShardState`, and switch to the reachable shard that has the newest users and permissions."""
    if not shards.is_sharded():
        yield
        return
    # A POST waits longer, because the slow shard may be the only one that knows of a revoked permission.
    grace = shards.SHORT_GRACE_SECONDS + (availability.SILENT_SECONDS if request.method == "POST" else 0)
    states, _ = metadata_sync.survey(role="accounts", with_news=False, seconds=SECONDS, grace=grace)
    if not states:
        raise OperationalError("no database answers")
    request.sharding = sharding = ShardState(states=states)  # type: ignore[attr-defined]
    with shards.watched(sharding.newest):
        yield


def query_shards[Found](
    sharding: ShardState,
    reads: Callable[[], Found],
    *,
    seconds: float | None = None,
    grace: float | None = None,
    suffices: Callable[[Found], bool] = lambda _: True,
) -> Parts[Found]:
    """Call `reads` on every shard, and return the results by shard. Add the shards without one to `sharding.missing`.

    Once `suffices(result)` is true for one shard, the others have `grace` more seconds to respond. `seconds` overrides
    `grace`, and gives every shard that long.
    """
    prefix = get_script_prefix()

    def read() -> list[Found]:
        set_script_prefix(prefix)
        try:
            return [with_newest_permissions(sharding, reads)]
        except RightsExpired:
            return []
        except TooSlow as error:
            raise TimeoutError from error
        except DatabaseError as error:  # such as tables of another version
            log.error("the database %s cannot be read", shards.current_shard(), exc_info=error)
            raise OperationalError from error

    answers = shards.query_each(
        read,
        among=[name for name in shards.names() if name not in sharding.unfit],
        seconds=seconds or SECONDS,
        grace=seconds or grace or GRACE_SECONDS,
        suffices=lambda found: any(map(suffices, found)),
    )
    sharding.missing |= {**answers.missing, **{name: "expired" for name, one in answers.found.items() if not one}}
    return {name: one[0] for name, one in answers.found.items() if one}


def with_newest_permissions[Found](sharding: ShardState, reads: Callable[[], Found]) -> Found:
    """Bring the current shard's copy of the permissions up to date, and call `reads`.

    If the copy has expired, renew it from the shard `main` and retry. The keeper normally renews it, so it expires only
    when no keeper is running.
    """
    _catch_up(sharding)
    try:
        return reads()
    except RightsExpired:
        if shards.MAIN not in sharding.states:
            raise
    metadata_sync.sync_pair(shards.MAIN, shards.current_shard())
    return reads()


def _catch_up(sharding: ShardState) -> None:
    """Sync the newest users and permissions to the current shard if it has missed a change."""
    if verified_state(sharding).version < sharding.states[sharding.newest].version:
        high_water.compare()  # a restored main accepts newer permissions only once the restore is detected
        metadata_sync.sync_pair(sharding.newest, shards.current_shard())


def verified_state(sharding: ShardState) -> metadata_sync.State:
    """Return the current shard's metadata sync state. Raise OperationalError if its URL leads to another database."""
    here, newest = shards.current_shard(), sharding.states[sharding.newest]
    own = sharding.states.get(here) or metadata_sync.state("accounts", with_news=False)
    if (own.name, own.installation) != (here, newest.installation):
        raise OperationalError("it does not belong to this installation")
    return own
