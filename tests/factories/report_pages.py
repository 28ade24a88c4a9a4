"""The pages of "Verdicts from a file", as a person uses them."""

import html
import io
import re
from typing import Any


def send(client: Any, file: Any, **more: str) -> Any:
    """Send a file or its bytes, and follow to the page about it."""
    if isinstance(file, bytes):
        file = io.BytesIO(file)
        file.name = "report"
    return client.post("/reports/", {"type": "test.job", "file": file, "end": "yes", **more}, follow=True)


def report_of(page: Any) -> str:
    """The id of the file that a page is about."""
    return re.findall(r"/reports/([0-9a-f-]{36})/", page.request["PATH_INFO"])[0]


def form_of(page: Any) -> dict[str, str]:
    """The POST data of the column form with its preselected values."""
    body = page.content.decode()
    form = body[body.index('class="report-form"') :]
    chosen = {
        name: (re.findall(r'<option value="([^"]*)" selected>', options) or [""])[0]
        for name, options in re.findall(r'<select name="([\w-]+)"[^>]*>(.*?)</select>', form, re.DOTALL)
    }
    hidden = dict(re.findall(r'<input type="hidden" name="(values_of)" value="([^"]*)">', form))
    ticked = dict.fromkeys(re.findall(r'<input type="checkbox" name="(\w+)"[^>]* checked', form), "on")
    return {name: html.unescape(value) for name, value in (chosen | hidden | ticked).items()}


def compare(client: Any, page: Any, **changed: str) -> Any:
    """Press the button below the columns."""
    return client.post(f"/reports/{report_of(page)}/", {**form_of(page), **changed}, follow=True)


def answer(client: Any, page: Any, **changed: str) -> Any:
    """Confirm that the export is complete, say that the day comes first, and give "Neither" to a status without proposal."""
    if "What do the columns mean?" not in page.content.decode():
        page = client.get(f"/reports/{report_of(page)}/?columns=change")
    for _ in range(2):  # another status first shows its values
        unanswered = {
            name: "neither" for name, value in form_of(page).items() if name.startswith("value-") and not value
        }
        page = compare(client, page, **{"complete": "on", "date_order": "day-first", **unanswered, **changed})
        if page.redirect_chain or page.status_code != 200:
            break
    return page


def findings(page: Any) -> dict[str, int]:
    """The groups on the page, each with its number."""
    found = re.findall(r'group-count">([\d,]+)</strong>.*?/(\w+)\.csv"', page.content.decode(), re.DOTALL)
    return {finding: int(count) for count, finding in found}
