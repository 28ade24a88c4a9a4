"""Exports of ids, made through their form."""

import html
import json
import re
from typing import Any

REASON = "Ticket at the provider"


def form_of(page: Any) -> dict[str, Any]:
    """The fields that the export's form on this page sends, with a reason and the format JSON."""
    form = re.search(r'<form method="post" action="[^"]*/work/ids/".*?</form>', page.content.decode(), re.DOTALL)
    assert form is not None, page.status_code
    fields: dict[str, Any] = {}
    for name, value in re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form[0]):
        fields.setdefault(name, []).append(html.unescape(value))
    return fields | {"reason": REASON, "format": "json"}


def download(client: Any, address: str, **given: Any) -> Any:
    """Open the export's form at this address, and send it."""
    return client.post(address.partition("?")[0], form_of(client.get(address)) | given)


def rows_of(response: Any) -> list[dict[str, Any]]:
    """The items of an export in the format JSON."""
    assert response.status_code == 200, re.sub(r"\s+|<[^>]+>", " ", response.content.decode())
    return list(json.loads(response.content)["items"])


def note_reference(superuser: Any, operation_id: str, *references: str) -> None:
    """Give the items with this operation id these provider references, the last one as the newest."""
    for reference in references:
        superuser.execute(
            "INSERT INTO provider_reference (item_id, operation_id, reference, fence)"
            " SELECT item_id, operation_id, %s, fence FROM work_item WHERE operation_id = %s",
            [reference, operation_id],
        )
