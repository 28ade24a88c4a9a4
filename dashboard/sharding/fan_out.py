"""Fan-out reads for cross-shard pages. Each shard is queried in its own thread, in the user's `operator_context`."""

import copy
import functools
import logging
from collections.abc import Callable
from typing import cast

from django.db import DatabaseError, OperationalError
from django.http import HttpRequest, HttpResponseBase
from django.urls import get_script_prefix, set_script_prefix

from fencewatch.dashboard.people import high_water, sign_in_flow, sources
from fencewatch.dashboard.people.access import PersonRequest, TooSlow, operator_context, operator_view
from fencewatch.dashboard.sharding.request_state import ShardState, shard_state_of
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards
from fencewatch.workitems.errors import RightsExpired

log = logging.getLogger(__name__)

SECONDS = 8.0  # below the browser's poll timeout of 10 seconds
GRACE_SECONDS = 1.5  # for the other shards once one has responded; enough to time out one slow part of a page

type Parts[Found] = dict[str, Found]  # by shard name, which is "" in an unsharded installation


def fans_out[Found](
    reads: Callable[[PersonRequest], Found], *, seconds: float | None = None
) -> Callable[[Callable[[PersonRequest, Parts[Found]], HttpResponseBase]], Callable[[HttpRequest], HttpResponseBase]]:
    """Decorate a view that shows all shards: call `reads` on each, and pass the view the results by shard.

    Like `operator_view`, it requires a signed-in user. Shards that do not respond are left out. With `seconds`, wait
    that long for every shard, even after others have responded.
    """

    def decorate(
        view: Callable[[PersonRequest, Parts[Found]], HttpResponseBase],
    ) -> Callable[[HttpRequest], HttpResponseBase]:
        @operator_view
        def of_one(request: PersonRequest) -> HttpResponseBase:
            return view(request, {shards.shown_name(): reads(request)})

        @operator_view
        def of_all(request: PersonRequest, found: Parts[tuple[Found, PersonRequest]]) -> HttpResponseBase:
            request.read_at = min(own.read_at for _, own in found.values())
            for _, own in found.values():
                for source in own.sources.values():
                    sources.note(request.sources, source)
            return view(request, {name: part for name, (part, _) in found.items()})

        @functools.wraps(view)
        def inner(request: HttpRequest) -> HttpResponseBase:
            sharding = shard_state_of(request)
            if sharding is None or sharding.only or not request.user.is_authenticated:
                return of_one(request)
            # Hold no connection while waiting, because the reader threads need connections from the same pool.
            found = query_shards(request, sharding, lambda own: (reads(own), own), is_for_page=True, seconds=seconds)
            if not found and "expired" in sharding.missing.values():
                raise RightsExpired
            if not found:
                raise TooSlow if "slow" in sharding.missing.values() else OperationalError("no database answers")
            with shards.watched(next(iter(found))):
                return of_all(request, found)

        return inner

    return decorate


def query_shards[Found](
    request: HttpRequest,
    sharding: ShardState,
    reads: Callable[[PersonRequest], Found],
    *,
    is_for_page: bool = False,
    only_searches: bool = False,
    seconds: float | None = None,
    grace: float | None = None,
    suffices: Callable[[Found], bool] = lambda _: True,
) -> Parts[Found]:
    """Call the function `reads` on every shard as the request's user or token, and return the results by shard.

    Record unavailable shards, suspensions and counts of pending approvals in `sharding`. With `is_for_page`, a GET
    may use a replica and a POST may write. Once `suffices(result)` is true for one shard, the others have `grace` more
    seconds to respond. `seconds` overrides `grace`, and gives every shard that long to respond.
    """
    token, user, prefix = getattr(request, "token", None), request.user, get_script_prefix()
    user_id, username = (token.user_id, token.username) if token else (cast(int, user.pk), user.get_username())
    writes = is_for_page and request.method == "POST"
    signed_in_at = sign_in_flow.signed_in_at(request) if writes else None

    def in_context() -> tuple[Found, int | None, str | None]:
        own = cast(PersonRequest, copy.copy(request))
        with operator_context(
            user_id,
            username=username,
            writes=writes,
            is_poll=True,
            token=token,
            only_searches=only_searches,
            signed_in_at=signed_in_at,
        ) as person:
            own.person, own.read_at = person, person.since
            own.sources = {shards.current_shard(): person.source} if person.source else {}
            return reads(own), person.requests_to_decide, person.suspension

    def read() -> tuple[Found, int | None, str | None] | None:
        set_script_prefix(prefix)
        try:
            return with_newest_permissions(
                sharding, lambda: sources.reading(request, in_context) if is_for_page else in_context()
            )
        except RightsExpired:
            return None
        except TooSlow as error:
            raise TimeoutError from error
        except DatabaseError as error:  # such as tables of another version
            log.error("the database %s cannot be read", shards.current_shard(), exc_info=error)
            raise OperationalError from error

    _ = request.POST  # the body can be read only once
    answers = shards.query_each(
        read,
        seconds=seconds or SECONDS,
        grace=seconds or grace or GRACE_SECONDS,
        suffices=lambda one: one is not None and suffices(one[0]),
    )
    sharding.missing = {**answers.missing, **{name: "expired" for name, one in answers.found.items() if not one}}
    sharding.to_decide = {name: one[1] for name, one in answers.found.items() if one}
    sharding.suspensions = {name: one[2] for name, one in answers.found.items() if one and one[2]}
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
