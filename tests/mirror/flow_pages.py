"""Reads the numbers of done, failed and waiting jobs from an attached table's pages."""

import html
import json
import re

from django.test import Client


def _text(markup: str) -> str:
    return " ".join(html.unescape(re.sub(r"<[^>]*>", "", markup)).split())


def _panel(client: Client) -> str:
    return re.findall(r'(?s)<section class="panel job-flow".*?</section>', client.get("/").text)[0]


def panel_words(client: Client) -> str:
    return _text(re.sub(r"(?s)<svg.*?</svg>", "", _panel(client)))


def by_type(client: Client) -> dict[str, list[str]]:
    """The overview's cells for each job type: done, failed, their share, waiting, and the longest wait."""
    rows = re.findall(r"(?s)<tr.*?</tr>", _panel(client).partition("<tbody>")[2])
    cells = [list(map(_text, re.findall(r"(?s)<t[hd][ >].*?</t[hd]>", row))) for row in rows]
    return {name: rest for name, *rest in cells}


def chart_values(client: Client, measure: str, query: str = "") -> list[float | None]:
    """The values that a chart of the trends draws."""
    (data,) = re.findall(rf'id="{measure}" [^>]*data-chart="([^"]*)"', client.get(f"/trends/{query}").text)
    return json.loads(html.unescape(data))["values"]
