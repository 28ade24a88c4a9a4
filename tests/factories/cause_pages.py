"""Helpers that parse the next step and the splits from the HTML of a cause's page."""

import html
import re
from typing import Any


def part(page: str, name: str) -> str:
    """The HTML of the section with this id, or ""."""
    found = re.search(rf'<section [^>]*id="{name}".*?</section>', page, re.DOTALL)
    return found[0] if found else ""


def words(markup: str) -> str:
    return html.unescape(" ".join(re.sub(r"<[^>]+>", " ", markup).split()))


def step_of(page: str) -> tuple[str, list[str]]:
    """The code of the next step, and the labels of the buttons beside it."""
    shown = part(page, "next-step")
    (code,) = re.findall(r'data-step="(\w+)"', shown)
    return code, re.findall(r'<(?:button|a class="button)[^>]*>([^<]*)<', shown)


def split_of(client: Any, address: str, name: str) -> dict[str, int]:
    """The counts of one split by their labels. Each must be that of the list behind its link."""
    shares = re.findall(
        r'<a href="([^"]*)"><span>(.*?)</span> <strong>([\d,]+)<', part(client.get(address).text, f"by-{name}")
    )
    for link, label, count in shares:
        listed = re.search(r'id="work-title"><span class="figures">([\d,]+)<', client.get(html.unescape(link)).text)
        assert listed[1] == count, label
    return {html.unescape(label): int(count.replace(",", "")) for _, label, count in shares}
