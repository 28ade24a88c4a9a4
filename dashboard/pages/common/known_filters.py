"""Rejection of unknown query parameters. Ignoring a misspelt filter would list more than the user asked for."""

import functools
from collections.abc import Callable
from typing import Concatenate
from urllib.parse import urlencode

from django.http import HttpResponse

from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people.access import PersonRequest

type View[**P] = Callable[Concatenate[PersonRequest, P], HttpResponse]


def accepts_filters[**P](*names: str) -> Callable[[View[P]], View[P]]:
    """Decorate a list view to accept only the given query parameters.

    Any other parameter gives a 400 page that links to the same list without that parameter.
    """

    def decorate(view: View[P]) -> View[P]:
        @functools.wraps(view)
        def inner(request: PersonRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponse:
            unknown = [name for name in request.GET if name not in names]
            if not unknown:
                return view(request, *args, **kwargs)
            query = urlencode([pair for pair in request.GET.lists() if pair[0] in names], doseq=True)
            context = {"unknown": unknown, "known": names, "address": f"{request.path}?{query}".rstrip("?")}
            return page(request, "unknown_filter", context, status=400)

        return inner

    return decorate
