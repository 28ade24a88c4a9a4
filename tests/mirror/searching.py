"""A user who searches an attached table through its pages."""

import html
import re
from typing import Any

from django.test import Client

from tests.fixtures.attach_folder import WHY

FIND = "/work/find/"


def in_payloads(client: Client, text: str, reason: str = WHY) -> Any:
    return client.post(FIND, {"in": "payloads", "q": text, "reason": reason})


def hits(answer: Any) -> dict[str, str]:
    """The excerpts of the listed hits, by their ids."""
    found = re.findall(r'(?s)data-field="operation_id">(.*?)</code>.*?data-field="payload">(.*?)</code>', answer.text)
    return {html.unescape(job): html.unescape(excerpt) for job, excerpt in found}


def form_of(answer: Any, form: str) -> dict[str, str]:
    """The hidden fields of the form `further` or `many`. It is empty if the page lacks that form."""
    markup = "".join(re.findall(rf'(?s)<form [^>]*id="{form}".*?</form>', answer.text))
    return {
        name: html.unescape(value) for name, value in re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', markup)
    }


def open_hit(client: Client, answer: Any, job: str) -> Any:
    rows = re.findall(r'(?s)<li [^>]*id="h-(\w+)".*?data-field="operation_id">(.*?)</code>', answer.text)
    (digest,) = [digest for digest, shown in rows if shown == job]
    return client.post(FIND, form_of(answer, "many") | {"open": digest}, follow=True)


def progress(answer: Any) -> str:
    (markup,) = re.findall(r'(?s)id="progress".*?<p role="status">(.*?)</p>', answer.text)
    return " ".join(html.unescape(re.sub(r"<[^>]*>", "", markup)).split())
