"""Addresses, forms and sessions of format 1's pages."""

from typing import Any
from uuid import uuid4

import pytest
from django.core.signing import Signer
from django.test import Client

from fencewatch.workitems.protocol import Claim
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, quarantine, row
from tests.factories.people import add_person, signed_in

pytestmark = pytest.mark.filterwarnings("ignore::fencewatch.compat.OldSpellingWarning")
NORTH = "tenant-north"
GROUP = {"type": "test.job", "because": "schema_invalid", "fault": "/amount type", "reason": "sent by mistake"}
OF_GROUP = "group/type=test.job&because=schema_invalid&fault=%2Famount+type"


def old_token(person: Any, verb: str, of: str, state: str = "", fence: int | None = None) -> str:
    """A token as format 1 wrote it into a form."""
    token = uuid4()
    return f"{token}.{Signer(salt='fencewatch.action').signature(f'{token}|{person.pk}|{verb}|{of}|{state}|{fence}')}"


def quarantined(operations: str, **job_type: Any) -> list[Claim]:
    add_job_type(**job_type)
    return [quarantine(NORTH, operation) for operation in operations]


def ticks(claims: list[Claim]) -> list[str]:
    return [f"{claim.op_digest.hex()}:{claim.fence}" for claim in claims]


def states(operations: str) -> list[str]:
    return [row(NORTH, operation)["state"] for operation in operations]


@pytest.fixture
def ada(database: Any) -> Any:
    return add_person("ada", NORTH, role="approver")


def test_one_person_asks_and_another_agrees_at_the_old_addresses(ada: Any, superuser: Any) -> None:
    (claim,), eva = quarantined("a", second_person=["reject"]), add_person("eva", NORTH, role="approver")
    digest, seen = claim.op_digest.hex(), {"state": "quarantined", "fence": claim.fence}
    form = {**seen, "reason": "sent by mistake", "token": old_token(ada, "ask", f"{digest}/reject", **seen)}
    assert signed_in(ada).post(f"/work/{digest}/ask/approve/", form).status_code == 422  # the token is for another verb
    assert signed_in(ada).post(f"/work/{digest}/ask/reject/", form).status_code == 303
    (request,) = superuser.execute("SELECT request_id::text FROM second_person_request").fetchone()
    assert request in signed_in(eva).get("/approvals/").text
    form = {"of": request, "item": f"{request}:1", "reason": "it is right", "token": old_token(eva, "agree", request)}
    assert signed_in(eva).post("/approvals/agree/", form)["Location"].startswith("/requests/?did=")
    assert states("a") == ["failed_terminal"]


def test_a_groups_form_acts_on_each_item_as_it_was_shown(ada: Any) -> None:
    first, second, _ = quarantined("abc")
    stale = second._replace(fence=second.fence - 1)
    form = GROUP | {"item": [*ticks([first, stale]), "nonsense"], "token": old_token(ada, "reject", OF_GROUP)}
    client = signed_in(ada)
    for _ in range(2):  # sent again, it gets the same answers
        assert "Done for 1 of 2." in client.post("/inbox/items/reject/", form, follow=True).text
    assert states("abc") == ["failed_terminal", "quarantined", "quarantined"]
    assert client.post("/inbox/items/reject/", form | {"item": ticks([stale])}).status_code == 409
    assert client.post("/inbox/items/reject/", form | {"item": []}).status_code == 422


def test_a_groups_form_changes_nothing_without_its_token_or_the_right(ada: Any) -> None:
    form = GROUP | {"item": ticks(quarantined("a")), "token": old_token(ada, "check", OF_GROUP)}
    assert signed_in(ada).post("/inbox/items/reject/", form)["Location"].startswith("/batches/")
    assert Client().post("/inbox/items/reject/", form)["Location"].startswith("/sign-in/")
    for name, tenant, role, status in (("oli", NORTH, "operator", 403), ("sam", "tenant-south", "approver", 404)):
        person = add_person(name, tenant, role=role)
        theirs = form | {"token": old_token(person, "reject", OF_GROUP)}
        assert signed_in(person).post("/inbox/items/reject/", theirs).status_code == status
    assert states("a") == ["quarantined"]


def test_requests_that_one_form_made_are_decided_by_one_form(ada: Any, superuser: Any) -> None:
    claims, eva = quarantined("ab", second_person=["reject"]), add_person("eva", NORTH, role="approver")
    form = GROUP | {"item": ticks(claims), "token": old_token(ada, "ask", f"{OF_GROUP}/reject")}
    signed_in(ada).post("/inbox/items/reject/", form)
    assert states("ab") == ["quarantined"] * 2
    asked = [request for (request,) in superuser.execute("SELECT request_id::text FROM second_person_request")]
    form = {"of": asked[0], "item": [f"{request}:1" for request in asked], "reason": "it is right"}
    assert (
        signed_in(ada).post("/approvals/agree/", form | {"token": old_token(ada, "agree", asked[0])}).status_code == 422
    )
    signed_in(eva).post("/approvals/agree/", form | {"token": old_token(eva, "agree", asked[0])})
    assert states("ab") == ["failed_terminal"] * 2


def test_the_filter_lying_lists_items_without_progress(ada: Any, superuser: Any) -> None:
    add_job_type()
    silent, busy = (enqueue(NORTH, operation) and claim_one() for operation in "ab")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET progress_at = progress_at - interval '1 hour' WHERE operation_id = 'a'")
    page = signed_in(ada).get("/work/?lying=yes").text
    assert [claim.op_digest.hex() in page for claim in (silent, busy)] == [True, False]


def test_a_session_of_format_1_stays_signed_in(ada: Any) -> None:
    client = Client()
    client.force_login(ada, backend="django.contrib.auth.backends.ModelBackend")
    assert client.get("/work/").status_code == 200
