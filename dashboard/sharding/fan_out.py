"""Pages that show all databases. Each one is read in its own thread, under the person's signed context."""

import copy
import functools
import logging
from collections.abc import Callable
from typing import cast

from django.db import DatabaseError, OperationalError
from django.http import HttpRequest, HttpResponseBase
from django.urls import get_script_prefix, set_script_prefix

from fencewatch.dashboard.people import high_water, sources
from fencewatch.dashboard.people.access import PersonRequest, TooSlow, operator_context, operator_view
from fencewatch.dashboard.sharding.request_state import Visit, shard_state_of
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards
from fencewatch.workitems.errors import RightsExpired

log = logging.getLogger(__name__)

SECONDS = 8.0  # a page that updates itself gives up after 10
GRACE_SECONDS = 1.5  # for the others after the first answer; enough for one that has to leave a slow part out

type Parts[Found] = dict[str, Found]  # by database; the only database of an installation has no name here


def fans_out[Found](
    reads: Callable[[PersonRequest], Found], *, seconds: float | None = None
) -> Callable[[Callable[[PersonRequest, Parts[Found]], HttpResponseBase]], Callable[[HttpRequest], HttpResponseBase]]:
    """As `operator_view`, and the view gets what `reads` returned in each database that answered.

    `seconds`: wait so long for each of them, even if others have answered.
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
            visit = shard_state_of(request)
            if visit is None or visit.only or not request.user.is_authenticated:
                return of_one(request)
            # The request holds no connection while it waits: those who read for it need the same ones.
            found = ask_as_person(request, visit, lambda own: (reads(own), own), is_for_page=True, seconds=seconds)
            if not found and "expired" in visit.missing.values():
                raise RightsExpired
            if not found:
                raise TooSlow if "slow" in visit.missing.values() else OperationalError("no database answers")
            with shards.watched(next(iter(found))):
                return of_all(request, found)

        return inner

    return decorate


def ask_as_person[Found](
    request: HttpRequest,
    visit: Visit,
    reads: Callable[[PersonRequest], Found],
    *,
    is_for_page: bool = False,
    seconds: float | None = None,
    grace: float | None = None,
    suffices: Callable[[Found], bool] = lambda _: True,
) -> Parts[Found]:
    """What `reads` returns in each database. The visit notes which are missing, and what the person has to decide.

    Only what `is_for_page` may come from a replica, or write for a POST.
    """
    user_id, username, prefix = cast(int, request.user.pk), request.user.get_username(), get_script_prefix()
    writes = is_for_page and request.method == "POST"

    def in_context() -> tuple[Found, int | None, str | None]:
        own = cast(PersonRequest, copy.copy(request))
        with operator_context(user_id, username=username, writes=writes, is_poll=True) as person:
            own.person, own.read_at = person, person.since
            own.sources = {shards.current_shard(): person.source} if person.source else {}
            return reads(own), person.requests_to_decide, person.suspension

    def read() -> tuple[Found, int | None, str | None] | None:
        set_script_prefix(prefix)
        try:
            _catch_up(visit)
            return _with_rights(visit, lambda: sources.reading(request, in_context) if is_for_page else in_context())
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
    visit.missing = {**answers.missing, **{name: "expired" for name, one in answers.found.items() if not one}}
    visit.to_decide = {name: one[1] for name, one in answers.found.items() if one}
    visit.suspensions = {name: one[2] for name, one in answers.found.items() if one and one[2]}
    return {name: one[0] for name, one in answers.found.items() if one}


def _with_rights[Found](visit: Visit, reads: Callable[[], Found]) -> Found:
    """If the rights of this database have expired although main answers, no keeper runs. Then the page renews them."""
    try:
        return reads()
    except RightsExpired:
        if shards.MAIN not in visit.states:
            raise
    metadata_sync.carry(shards.MAIN, shards.current_shard())
    return reads()


def _catch_up(visit: Visit) -> None:
    """Bring the newest people and rights to this database, if it has missed a change."""
    if state_here(visit).version < visit.states[visit.newest].version:
        high_water.compare()  # a restored main takes the newer rights only if it is noticed
        metadata_sync.carry(visit.newest, shards.current_shard())


def state_here(visit: Visit) -> metadata_sync.State:
    """The state of this database. Raises: OperationalError if its address leads to another one."""
    here, newest = shards.current_shard(), visit.states[visit.newest]
    own = visit.states.get(here) or metadata_sync.state("accounts", with_news=False)
    if (own.name, own.installation) != (here, newest.installation):
        raise OperationalError("it does not belong to this installation")
    return own
