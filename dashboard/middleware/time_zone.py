"""Middleware that applies the time zone in which a browser sees the pages."""

from django.http import HttpRequest, HttpResponseBase
from django.utils import timezone

from fencewatch.dashboard.middleware import Middleware
from fencewatch.dashboard.people.zone_cookie import chosen_zone


class ViewerZone(Middleware):
    """Middleware that makes the chosen zone, or else UTC, Django's current time zone until the view has answered.

    It must follow ApiRequests, which drops the cookies, so that the API stays in UTC.
    """

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        with timezone.override(chosen_zone(request)):
            return self.get_response(request)
