"""Filters by time in a URL. They are kept in UTC, so that a link means the same in every zone."""

import functools
from collections.abc import Callable
from contextlib import suppress

from django.http import HttpRequest, HttpResponseBase, HttpResponseRedirect, QueryDict

from fencewatch.dashboard.templating.typed_times import ZONE
from fencewatch.workitems.text.times import UnclearTime, pasted_time, with_zone
from fencewatch.workitems.text.zones import abbreviation, zone_named

type _View = Callable[[HttpRequest], HttpResponseBase]


def times_in_utc(view: _View, *names: str) -> _View:
    """Wrap a view, so that a query with a `zone` redirects to one without, whose parameters `names` are in UTC."""

    @functools.wraps(view)
    def inner(request: HttpRequest) -> HttpResponseBase:
        zone = zone_named(request.GET.get(ZONE, "")) if ZONE in request.GET else None
        if zone is None or request.method not in ("GET", "HEAD"):
            return view(request)
        query = request.GET.copy()
        del query[ZONE]
        for name in names:
            query.setlist(name, [_in_utc(text, str(zone)) for text in query.getlist(name)])
        return HttpResponseRedirect(f"{request.path}?{query.urlencode(safe=':')}".rstrip("?"))

    return inner


def readings(query: QueryDict, *names: str) -> list[tuple[str, str]]:
    """Return the meanings of the first time in `query` that the clocks show twice, each as a label and a query."""
    for name in names:
        with suppress(ValueError):
            try:
                pasted_time(query.get(name, ""))
            except UnclearTime as error:
                found = []
                for which, at in zip(("First", "Second"), error.instants, strict=False):
                    chosen = query.copy()
                    chosen[name] = _in_utc(at.isoformat(), "")
                    found.append((f"{which} {at:%H:%M} ({abbreviation(at)})", chosen.urlencode(safe=":")))
                return found
    return []


def _in_utc(text: str, zone: str) -> str:
    """Return a time as `2026-03-01T13:30Z`. Any other text stays, for the view to refuse with the reason."""
    try:
        return pasted_time(with_zone(text, zone)).replace(tzinfo=None).isoformat().removesuffix(":00") + "Z"
    except UnclearTime:
        return with_zone(text, zone)
    except ValueError:
        return text
