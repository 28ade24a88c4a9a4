"""The cookie that keeps a browser's time zone, so that the choice outlasts the session."""

import datetime

from django.http import HttpRequest, HttpResponseBase
from django.urls import get_script_prefix

from fencewatch.workitems.text.zones import zone_named

COOKIE = "fencewatch_zone"
_LASTS = datetime.timedelta(days=400)  # the most that browsers allow


def chosen_zone(request: HttpRequest) -> datetime.tzinfo:
    """Return the zone that this browser has chosen, or else UTC."""
    return zone_named(request.COOKIES.get(COOKIE, "UTC")) or datetime.UTC


def remember_zone(request: HttpRequest, response: HttpResponseBase, zone: datetime.tzinfo) -> None:
    """Make this browser's next pages show times in `zone`."""
    response.set_cookie(
        COOKIE,
        str(zone),
        max_age=_LASTS,
        path=get_script_prefix(),
        secure=request.is_secure(),
        httponly=True,
        samesite="Lax",
    )
