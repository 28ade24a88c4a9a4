"""The dashboard's routes, for tests that visit every page."""

from typing import Any

from django.urls import get_resolver


def page_routes() -> list[Any]:
    """All routes except those of the HTTP API, which take no session."""
    routes: list[Any] = get_resolver().url_patterns
    return [one for one in routes if not str(one.name).startswith("api-")]
