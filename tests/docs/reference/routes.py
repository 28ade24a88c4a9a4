"""The routes of the dashboard and of the HTTP intake, each with the docstring of its view."""

import re
from collections.abc import Iterable, Iterator
from typing import Any

from django.conf import settings
from django.urls import URLResolver, get_resolver

from fencewatch.compat import routes as old_routes
from fencewatch.dashboard.routing.access import access_of
from tests.docs.reference import summary, table

INTAKE = "fencewatch.workitems.features.messages.http.urls"


def markdown() -> str:
    get_resolver().url_patterns  # noqa: B018 (registers the path converters)
    old = {str(entry.pattern) for entry in old_routes.patterns()}
    parts = []
    for title, module in (("Dashboard", settings.ROOT_URLCONF), ("HTTP intake", INTAKE)):
        found = [(route, view) for route, view in _routes(get_resolver(module).url_patterns) if route not in old]
        rows = [(f"`/{re.sub(r'<\w+:', '<', route)}`", _who(view), summary(view)) for route, view in found]
        parts += [f"## {title}", table(("route", "for", "purpose"), sorted(rows))]
    return "\n\n".join(parts) + "\n"


def _who(view: Any) -> str:
    access = access_of(view)
    return access.value if access else "producers"  # the intake has no users


def _routes(patterns: Iterable[Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for entry in patterns:
        if isinstance(entry, URLResolver):
            yield from _routes(entry.url_patterns, f"{prefix}{entry.pattern}")
        elif entry.name != "api-unknown":  # it answers 404
            yield f"{prefix}{entry.pattern}", entry.callback
