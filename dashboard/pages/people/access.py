"""Preconditions of the views that manage users: the shard `main`, and a recent sign-in to give access."""

import functools
from collections.abc import Callable
from typing import Concatenate

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, HttpResponseBase

from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people import sign_in_flow
from fencewatch.dashboard.services.fan_out import shard_state_of
from fencewatch.workitems.features.cluster import availability, shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync

SYNC_SECONDS = 3.0


def view_on_main[**P](
    view: Callable[Concatenate[PersonRequest, P], HttpResponseBase],
) -> Callable[Concatenate[HttpRequest, P], HttpResponseBase]:
    """Run a view like `operator_view`, but on the shard `main`, which keeps users and their roles.

    After a POST that succeeds, sync the change to the other shards, and warn of each that it has not reached.
    """
    on_main = operator_view(view)

    @functools.wraps(view)
    def inner(request: HttpRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        if shard_state_of(request) is None:
            return on_main(request, *args, **kwargs)
        if shards.current_shard() != shards.MAIN and not _main_answers():
            return _main_is_away(request)
        with shards.watched(shards.MAIN):
            response = on_main(request, *args, **kwargs)
            has_changed = request.method == "POST" and response.status_code < 400 and hasattr(request, "person")
            if has_changed and (faults := metadata_sync.sync(role="accounts", seconds=SYNC_SECONDS)):
                messages.warning(request, metadata_sync.not_yet(faults))
        return response

    return inner


def require_recent_to_give(request: PersonRequest, *, back: str) -> HttpResponse | None:
    """Return the redirect that confirms the sign-in, unless it is recent. Call it before any change that gives access.

    Otherwise a stolen session could give an accomplice rights that outlast it. Removing access never waits for this.
    """
    return sign_in_flow.require_recent(request, sign_in_flow.RECENT_FOR_FORM, back=back)


def _main_answers() -> bool:
    if availability.is_unreachable(shards.MAIN):
        return False
    return not metadata_sync.survey(role="accounts", with_news=False, seconds=SYNC_SECONDS, among=[shards.MAIN])[1]


@operator_view
def _main_is_away(request: PersonRequest) -> HttpResponseBase:
    return page(request, "people/people_refused", {"is_away": True}, status=503)
