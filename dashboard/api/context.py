"""Transactions in the signed context of a token's user, on the right shard or on all. They never use a replica."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from django.db import InterfaceError, OperationalError
from django.http import HttpRequest

from fencewatch.dashboard.api.problems import Problem
from fencewatch.dashboard.people.access import Person, TooSlow, operator_context
from fencewatch.dashboard.people.tokens import Token
from fencewatch.dashboard.sharding import fan_out
from fencewatch.dashboard.sharding.ownership import Holds, holds_item
from fencewatch.dashboard.sharding.request_state import shard_state_of
from fencewatch.workitems.db import availability, shards
from fencewatch.workitems.errors import RightsExpired


class ApiRequest(HttpRequest):
    """A request to an endpoint. `auth` is the holder of its token, and `token` the same if that is a personal one."""

    auth: Any
    token: Token


@contextmanager
def as_user(request: ApiRequest, *, writes: bool = False, only_searches: bool = False) -> Iterator[Person]:
    """Open the user's `operator_context` on the current shard.

    A `Problem` that is raised inside does not roll the transaction back, because a refusal has an audit entry.
    """
    refusal, token = None, request.token
    with operator_context(
        token.user_id, username=token.username, writes=writes, is_poll=True, token=token, only_searches=only_searches
    ) as person:
        try:
            yield person
        except Problem as problem:
            refusal = problem
    if refusal:
        raise refusal


def query_each[Found](
    request: ApiRequest, reads: Callable[[Person], Found], *, writes: bool = False, only_searches: bool = False
) -> tuple[dict[str, Found], list[str]]:
    """Call `reads` on every shard as the user. Return the results by shard, and the shards that did not answer.

    Without shards, the one result has the name "". Raise if no shard answers. With `writes`, the request must be a POST.
    """
    sharding = shard_state_of(request)
    if sharding is None:
        with as_user(request, writes=writes, only_searches=only_searches) as person:
            return {"": reads(person)}, []
    found = fan_out.query_shards(
        request, sharding, lambda own: reads(own.person), is_for_page=writes, only_searches=only_searches
    )
    if not found and "expired" in sharding.missing.values():
        raise RightsExpired
    if not found:
        raise TooSlow if "slow" in sharding.missing.values() else OperationalError("no database answers")
    return found, sorted(sharding.missing)


@contextmanager
def on_shard_of(request: ApiRequest, has: Callable[[Person], Holds | bool]) -> Iterator[None]:
    """Switch to the shard for which `has(user)` is true, or to any shard if it is true for none.

    Raise a problem with status 503 if the object may be on a shard that does not answer.
    """
    sharding = shard_state_of(request)
    if sharding is None:
        yield
        return

    def holds(own: Any) -> Holds:
        found = has(own.person)
        return Holds.OWNER if found is True else Holds(found)

    found = fan_out.query_shards(
        request, sharding, holds, grace=shards.SHORT_GRACE_SECONDS, suffices=Holds.OWNER.__eq__
    )
    best = max(found, key=found.__getitem__, default="")
    if found.get(best) is not Holds.OWNER and sharding.missing:
        raise RightsExpired if set(sharding.missing.values()) == {"expired"} else shard_down(sorted(sharding.missing))
    try:
        with shards.watched(best):
            yield
    except (OperationalError, InterfaceError):
        availability.start_probe(best, lost_connection=True)
        raise


def on_shard_of_item(request: ApiRequest, digest: bytes) -> AbstractContextManager[None]:
    """Switch to the shard that holds this item."""
    return on_shard_of(request, lambda person: holds_item(person.scope, digest))


def shard_down(names: list[str]) -> Problem:
    """Return the problem for a request that needs shards which do not answer."""
    detail = f"Nothing was done, because this may be in a database that does not answer: {', '.join(names)}."
    return Problem(503, "shard_down", detail, missing_shards=names)
