"""The time zone in which a browser sees the pages. A cookie keeps the choice, so it outlasts the session."""

import datetime

from django.http import HttpRequest, HttpResponseBase
from django.urls import get_script_prefix
from django.utils import timezone

from fencewatch.dashboard.middleware import Middleware
from fencewatch.workitems.text.zones import zone_named

COOKIE = "fencewatch_zone"
_LASTS = datetime.timedelta(days=400)  # the most that browsers allow


class ViewerZone(Middleware):
    """Middleware that makes the chosen zone, or else UTC, Django's current time zone until the view has answered.

    It must follow ApiRequests, which drops the cookies, so that the API stays in UTC.
    """

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        with timezone.override(zone_named(request.COOKIES.get(COOKIE, "UTC")) or datetime.UTC):
            return self.get_response(request)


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
