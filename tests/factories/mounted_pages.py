"""Forms and links of the mounted dashboard, for the clients of `Mounted.client`."""

import html
import re
from typing import Any
from urllib.parse import urlsplit

import httpx

from tests.factories.actions import WHY


def submit(
    client: httpx.Client, page: httpx.Response, ending: str, *, files: Any = None, **given: Any
) -> httpx.Response:
    """Send the first form of the page whose address ends like this, with its hidden fields and a reason."""
    form = re.search(rf'<form [^>]*method="post" action="([^"#]*{ending})["#](.*?)</form>', page.text, re.DOTALL)
    assert form, f"no form for {ending} in {page.status_code} {page.text}"
    hidden = re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form[2])
    fields = {name: html.unescape(value) for name, value in hidden} | {"reason": WHY} | given
    return client.post(page.url.join(form[1]), data=fields, files=files)


def follow(client: httpx.Client, response: httpx.Response) -> httpx.Response:
    assert response.is_redirect, response.text
    return client.get(response.url.join(response.headers["Location"]))


def crawl(client: httpx.Client, prefix: str) -> dict[str, httpx.Response]:
    """Request one URL of each kind that the pages link to, from the overview on. All must be below the prefix."""
    found: dict[str, httpx.Response] = {}
    waiting = [client.base_url]
    while waiting:
        url = waiting.pop()
        assert url.path.startswith(f"{prefix}/"), url
        kind = re.sub(r"runbooks/.+|[0-9a-f-]{12,}|\d+", "*", url.path.removeprefix(prefix))
        if kind not in found:
            found[kind] = page = client.get(url, follow_redirects=True)
            links = map(html.unescape, re.findall(r' (?:href|src|hx-get)="([^"#]+)', page.text))
            waiting += [page.url.join(link) for link in links if not urlsplit(link).scheme]
    return found
