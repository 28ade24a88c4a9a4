"""Refuses unknown filters in the address of a list. Without the filter, the list would show too much."""

import functools
from collections.abc import Callable
from typing import Concatenate

from django.http import HttpResponse

from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people.access import PersonRequest

type View[**P] = Callable[Concatenate[PersonRequest, P], HttpResponse]


def accepts_filters[**P](*names: str) -> Callable[[View[P]], View[P]]:
    """Allow only these filters. For any other filter, the answer names it and links to the list without it."""

    def decorate(view: View[P]) -> View[P]:
        @functools.wraps(view)
        def inner(request: PersonRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponse:
            without = request.GET.copy()
            unknown = [name for name in request.GET if name not in names]
            for name in unknown:
                del without[name]
            if not unknown:
                return view(request, *args, **kwargs)
            context = {
                "unknown": unknown,
                "known": names,
                "address": f"{request.path}?{without.urlencode()}".rstrip("?"),
            }
            return page(request, "unknown_filter", context, status=400)

        return inner

    return decorate
