"""Reads the page that answers a reveal."""

import html
import re
from typing import Any


def parts_of(response: Any) -> dict[str, str]:
    """The text that stands for each field: its value, or why there is none."""
    assert response.status_code == 200
    found = re.findall(r'id="shown-(\w+)"[^>]*>(.*?)</dd>', response.text, re.DOTALL)
    return {name: html.unescape(re.sub(r"<button.*?</button>|<[^>]*>", "", text)).strip() for name, text in found}
