"""Checks that the tenants of an attached table are kept apart."""

from tests.factories.api_client import api_of
from tests.fixtures.attach_folder import WHY, _form
from tests.mirror.attached import Attached


def assert_apart(attached: Attached, *, north: str, south: str) -> None:
    """Assert that pages, search, API and export show a user of the tenant north the operation `north`, but not `south`."""
    client = attached.person("nora", "north")
    api = api_of(attached.people["nora"])
    path, fields = _form(client.get("/work/ids/?state=unknown").text, "/ids/")
    exported = client.post(path, fields | {"format": "csv", "reason": WHY}).text
    for operation in (north, south):
        digest = attached.digest(operation).hex()
        found = {
            "list": digest in client.get("/work/?state=unknown").text,
            "page": client.get(attached.page(operation)).status_code != 404,
            "search": digest in client.post("/work/find/", {"q": operation}, follow=True).text,
            "API list": digest in api.get("items").text,
            "API item": api.get(f"items/{digest}").status_code != 404,
            "export": operation in exported,
        }
        assert found == dict.fromkeys(found, operation == north), found
