"""The choice of the time zone in which this browser sees the pages."""

import datetime
from typing import Any

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.urls import reverse
from django.utils.html import format_html_join

from fencewatch.dashboard.pages.common.rendering import SeeOther
from fencewatch.dashboard.people.sign_in_flow import local_url
from fencewatch.dashboard.people.zone_cookie import remember_zone
from fencewatch.workitems.text.invisible import plain
from fencewatch.workitems.text.zones import zone_named, zone_names

FIELD = "time_zone"
_REGIONS = ("Africa", "America", "Antarctica", "Arctic", "Asia", "Atlantic", "Australia", "Europe", "Indian", "Pacific")


def section() -> dict[str, Any]:
    """Return the context of the form."""
    return {"zone_options": format_html_join("", '<option value="{}">', ((name,) for name in ("UTC", *_places())))}


def choose(request: HttpRequest) -> HttpResponse | None:
    """Keep the posted zone, and go to the page `next` or to the account. Return None if there is no such zone."""
    zone = _typed_zone(request.POST.get(FIELD, ""))
    if zone is None:
        return None
    messages.success(request, f"This browser now shows times in {zone}.")
    back = request.POST.get("next")
    response = SeeOther(local_url(request, back) if back else reverse("account"))
    remember_zone(request, response, zone)
    return response


def refusal(request: HttpRequest) -> dict[str, Any]:
    """Return the context of the form after `choose` has found no zone."""
    fault = "This server knows no such time zone. Choose a name from the list, such as Europe/Berlin, or UTC."
    return {"fault": fault, "typed_zone": request.POST.get(FIELD, "")[:100]}


def _typed_zone(text: str) -> datetime.tzinfo | None:
    """Return the zone with this name, or with this city."""
    name = "_".join(plain(text).lower().split())
    cities = [place for place in _places() if place.lower().endswith(f"/{name}")]
    return zone_named(name) or (zone_named(cities[0]) if cities else None)


def _places() -> list[str]:
    return [name for name in zone_names().values() if name.partition("/")[0] in _REGIONS]
