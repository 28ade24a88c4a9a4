"""Reads the page that answers a reveal."""

import html
import re
from typing import Any


def parts_of(response: Any) -> dict[str, str]:
    """The text that stands for each field: its value as it is stored, or why there is none."""
    assert response.status_code == 200
    found = re.findall(r'id="shown-(\w+)"[^>]*>(.*?)</dd>', response.text, re.DOTALL)
    return {name: html.unescape(re.sub(r"<button.*?</button>|<[^>]*>", "", _raw(text))).strip() for name, text in found}


def _raw(markup: str) -> str:
    """Leave out the layout for reading, where the raw text stands beside it."""
    layout = r'<p class="error-message".*?</p>|<pre [^>]*data-layout.*?</pre>|<summary>.*?</summary>'
    if "data-raw" in markup:
        markup = re.sub(layout, "", markup, flags=re.DOTALL)
    return re.sub(r"(?<=[>\n])\n+(?=<|$)", "", markup)


def many_form(response: Any) -> dict[str, Any]:
    """The hidden fields of the form that reveals several items."""
    (markup,) = re.findall(r'(?s)<form class="reveal-many".*?</form>', response.text)
    fields = {name: html.unescape(value) for name, value in re.findall(r'name="(of|query)" value="([^"]*)"', markup)}
    return fields | {"shown": re.findall(r'name="shown" value="(\w+)"', response.text)}


def many_parts(response: Any) -> dict[str, dict[str, str]]:
    """The text of the error and the payload of each revealed item, by its operation id."""
    found = {}
    for item in re.findall(r'(?s)<section class="panel revealed-item.*?</section>', response.text):
        parts = re.findall(r'(?s)<div data-field="(\w+)">.*?</h3>(.*?)</div>', item)
        operation = html.unescape(re.findall(r'data-field="operation_id">(.*?)</code>', item)[0])
        found[operation] = {name: html.unescape(re.sub(r"<[^>]*>", "", text)).strip() for name, text in parts}
    return found
