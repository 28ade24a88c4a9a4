"""Presses about a job type count in all databases, on whichever database's page they are made."""

import functools
from collections.abc import Callable

from django.contrib import messages
from django.http import HttpRequest, HttpResponseBase

from fencewatch.dashboard.pages.common.rendering import SeeOther
from fencewatch.dashboard.routing.actions import page_of_form
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards

SECONDS = 2.0  # for each step; a database that needs longer gets the change from the keeper

View = Callable[[HttpRequest], HttpResponseBase]


def carried(view: View) -> View:
    """After the view has committed, carry its change to the other databases, and name those that have not got it."""

    @functools.wraps(view)
    def inner(request: HttpRequest) -> HttpResponseBase:
        response = view(request)
        if isinstance(response, SeeOther) and (faults := metadata_sync.sync(role="accounts", seconds=SECONDS)):
            messages.warning(request, metadata_sync.not_yet(faults))
        return response

    return inner


def decided_in_main(view: View) -> View:
    """As `carried`, and the view runs in main."""

    @functools.wraps(view)
    def inner(request: HttpRequest) -> HttpResponseBase:
        if shards.current_shard() == shards.MAIN or not request.user.is_authenticated:
            return carried(view)(request)
        if faults := metadata_sync.survey(role="accounts", seconds=SECONDS, among=[shards.MAIN])[1]:
            messages.error(
                request,
                f"Nothing was done, because this is decided in main. {metadata_sync.about(faults)} Meanwhile you can put the"
                " job type on hold.",
            )
            return SeeOther(page_of_form(request))
        with shards.watched(shards.MAIN):
            return carried(view)(request)

    return inner
