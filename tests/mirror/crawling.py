"""Visits the pages of an attached table as one of its users."""

import html
import re
from collections import deque
from typing import Any

from django.test import Client
from django.urls import resolve

from fencewatch.dashboard.middleware.mirror import NOT_OFFERED
from tests.mirror.attached import Attached


def crawl(attached: Attached, starts: list[str], of_each: int = 8, client: Client | None = None) -> dict[str, Any]:
    """Get `starts` and follow their links, to at most `of_each` addresses per route. Return the responses by path."""
    found: dict[str, Any] = {}
    ahead, per_route = deque(starts), dict[str | None, int]()
    while ahead:
        path = ahead.popleft()
        route = resolve(path.partition("?")[0]).url_name
        if path in found or (path not in starts and (per_route.get(route, 0) >= of_each or route == "runbook")):
            continue
        per_route[route] = per_route.get(route, 0) + 1
        found[path] = response = (client or attached.ada).get(path)
        if not response.streaming:
            links = [html.unescape(link) for link in re.findall(r'<a [^>]*href="(/[^"#]*)', response.text)]
            assert not [link for link in links if resolve(link.partition("?")[0]).url_name in NOT_OFFERED], path
            ahead.extend(links)
    return found
