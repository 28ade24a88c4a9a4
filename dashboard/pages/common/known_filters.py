"""Rejection of unknown query parameters. Ignoring a misspelt filter would list more than the user asked for."""

import functools
from collections.abc import Callable
from typing import Concatenate
from urllib.parse import urlencode

from django.http import HttpResponse

from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.pages.common.rendering import page

type View[**P] = Callable[Concatenate[PersonRequest, P], HttpResponse]


class UnknownFilter(Exception):
    """A query parameter has a value that the view does not know. The argument is the parameter's name."""


def accepts_filters[**P](*names: str) -> Callable[[View[P]], View[P]]:
    """Decorate a view to accept only the given query parameters.

    Any other parameter gives a 400 page that links to the same page without that parameter. So does an
    `UnknownFilter` that the view raises.
    """

    def decorate(view: View[P]) -> View[P]:
        @functools.wraps(view)
        def inner(request: PersonRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponse:
            unknown = [name for name in request.GET if name not in names]
            try:
                if not unknown:
                    return view(request, *args, **kwargs)
            except UnknownFilter as error:
                unknown = list(error.args)
            query = urlencode([pair for pair in request.GET.lists() if pair[0] not in unknown], doseq=True)
            address = f"{request.path}?{query}".rstrip("?")
            context = {"unknown": unknown, "known": names, "has_value": unknown[0] in names, "address": address}
            return page(request, "common/unknown_filter", context, status=400)

        return inner

    return decorate
