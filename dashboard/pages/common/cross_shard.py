"""View decorators for actions on job types, which apply to all shards regardless of where they are submitted."""

import functools
from collections.abc import Callable

from django.contrib import messages
from django.http import HttpRequest, HttpResponseBase

from fencewatch.dashboard.pages.common.rendering import SeeOther
from fencewatch.dashboard.routing.actions import page_of_form
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards

SECONDS = 2.0  # per step; a slower shard gets the change from the keeper later

View = Callable[[HttpRequest], HttpResponseBase]


def synced(view: View) -> View:
    """Decorate a view to sync its committed change to the other shards, and to warn the user if a shard missed it."""

    @functools.wraps(view)
    def inner(request: HttpRequest) -> HttpResponseBase:
        response = view(request)
        if isinstance(response, SeeOther) and (faults := metadata_sync.sync(role="accounts", seconds=SECONDS)):
            messages.warning(request, metadata_sync.not_yet(faults))
        return response

    return inner


def decided_in_main(view: View) -> View:
    """Decorate a view so that it runs on the shard `main`, and its change is then synced to the other shards."""

    @functools.wraps(view)
    def inner(request: HttpRequest) -> HttpResponseBase:
        if shards.current_shard() == shards.MAIN or not request.user.is_authenticated:
            return synced(view)(request)
        if faults := metadata_sync.survey(role="accounts", seconds=SECONDS, among=[shards.MAIN])[1]:
            messages.error(
                request,
                f"Nothing was done, because this is decided in main. {metadata_sync.about(faults)} Meanwhile you can put the"
                " job type on hold.",
            )
            return SeeOther(page_of_form(request))
        with shards.watched(shards.MAIN):
            return synced(view)(request)

    return inner
