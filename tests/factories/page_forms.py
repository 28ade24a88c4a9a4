"""The forms of pages, filled in and sent as a person does."""

import html
import re
from typing import Any

from django.test import Client

from tests.factories.actions import WHY, form_values

TOKEN = re.compile(rb'name="csrfmiddlewaretoken" value="[^"]+"')  # differs in each answer


def form_on(page: str, verb: str) -> dict[str, str] | None:
    """The hidden fields of a verb's form on this page, or None if the page does not offer the verb."""
    found = re.search(rf'<form method="post" action="[^"]*/{verb}/"[^>]*>(.*?)</form>', page, re.DOTALL)
    if found is None:
        return None
    return dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', found[1]))


def press(client: Client, digest: str, verb: str, form: dict[str, str] | None = None, **given: str) -> Any:
    """Send a verb's form. Without `form` it is the one that the item's page offers now."""
    if form is None:
        form = form_on(client.get(f"/work/{digest}/").content.decode(), verb) or {}
    return client.post(f"/work/{digest}/{verb}/", {**form, "reason": WHY, **form_values(verb), **given})


def text(response: Any) -> str:
    """The text of a page without its tags."""
    return re.sub(r"\s+", " ", re.sub(r"<[^>]+>", " ", response.content.decode()))


def group_page(client: Any) -> str:
    """The page of the first group of items in the inbox."""
    found = re.search(r'href="(/inbox/items/\?[^"]+)"', client.get("/inbox/").content.decode())
    assert found is not None
    return str(client.get(html.unescape(found[1])).content.decode())


def group_form(page: str, **given: Any) -> dict[str, Any]:
    """The fields that the form of a group sends. No item is selected, so it is about all of them."""
    form = re.search(r'<form method="post" action="/batches/new/" class="together".*?</form>', page, re.DOTALL)
    assert form is not None
    fields = re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form[0])
    return {name: html.unescape(value) for name, value in fields} | given


def decide_group(client: Any, page: str, verb: str, **given: Any) -> Any:
    """Press a verb's button on a group's page, then start the batch on the page that follows."""
    assert f'name="verb" value="{verb}"' in page
    return start_batch(client, client.post("/batches/new/", group_form(page, verb=verb, **given)))


def start_batch(client: Any, preview: Any, **given: Any) -> Any:
    """Press Start on the page to which this answer leads."""
    assert preview.status_code == 303, text(preview)
    address = preview["Location"]
    page = client.get(address).content.decode()
    form = re.search(rf'action="{address}start/"(.*?)</form>', page, re.DOTALL)
    assert form is not None, re.sub("<[^>]+>", " ", page)
    fields = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form[1]))
    return client.post(f"{address}start/", {**fields, "reason": WHY, **given})
