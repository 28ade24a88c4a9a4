"""Reading items through the HTTP API."""

from django.test import Client

from fencewatch.workitems.states import State
from tests.factories.api_client import api_of, problem
from tests.factories.items import make_item
from tests.factories.people import add_person


def test_an_item_has_its_history_and_offers(people: tuple[str, str]) -> None:
    claim = make_item(State.CLAIMED, people[0])
    api = api_of(add_person("olga", people[0]))
    item = api.get(f"items/{claim.op_digest.hex()}").json()
    assert (item["state"], item["fence"]) == ("claimed", str(claim.fence))
    assert item["offers"]["revoke"] == {"offered": True, "because": None}
    assert str(claim.fence) in [event["fence"] for event in item["events"]]
    assert problem(api.get(f"items/{'0' * 64}")) == (404, "no_such_item")
    assert problem(api.get("nothing")) == (404, "no_such_path")
    assert problem(Client().get(f"/api/v1/items/{'0' * 64}")) == (401, "token_required")
