"""The view decorator for actions on job types that are decided in `main`, wherever they are submitted."""

import functools
from collections.abc import Callable

from django.contrib import messages
from django.http import HttpRequest, HttpResponseBase

from fencewatch.dashboard.pages.common.context import request_context
from fencewatch.dashboard.pages.common.rendering import SeeOther
from fencewatch.dashboard.routing.actions import page_of_form
from fencewatch.dashboard.services.holds import SYNC_SECONDS
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync

View = Callable[[HttpRequest], HttpResponseBase]


def decided_in_main(view: View) -> View:
    """Decorate a view to run on the shard `main`, sync its change to the others, and warn if a shard missed it."""

    @functools.wraps(view)
    def inner(request: HttpRequest) -> HttpResponseBase:
        if shards.current_shard() == shards.MAIN:
            return _synced(request, view(request))
        if faults := metadata_sync.survey(role="accounts", seconds=SYNC_SECONDS, among=[shards.MAIN])[1]:
            with request_context(request):
                messages.error(
                    request,
                    f"Nothing was done, because this is decided in main. {metadata_sync.about(faults)} Meanwhile you"
                    " can pause the job type.",
                )
            return SeeOther(page_of_form(request))
        with shards.watched(shards.MAIN):
            return _synced(request, view(request))

    return inner


def _synced(request: HttpRequest, response: HttpResponseBase) -> HttpResponseBase:
    if isinstance(response, SeeOther) and (faults := metadata_sync.sync(role="accounts", seconds=SYNC_SECONDS)):
        messages.warning(request, metadata_sync.not_yet(faults))
    return response
