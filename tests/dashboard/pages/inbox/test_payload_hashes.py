"""A payload's hash has no key, so only users who may reveal that payload get it."""

import hashlib
import re
from typing import Any

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership, add_to_team, take_right
from fencewatch.workitems.identifiers import content_reference
from fencewatch.workitems.states import State
from tests.factories.actions import act, answer_check, ask_second_person, seen
from tests.factories.api_client import api_of
from tests.factories.items import HASH, add_job_type, enqueue, make_item, row
from tests.factories.people import add_person, signed_in


@pytest.fixture
def others(tenants: tuple[str, str]) -> list[Any]:
    """Users who see the first tenant's work, and may not reveal its payloads."""
    users = [add_person(role, tenants[0], role=role) for role in ("viewer", "operator", "auditor", "approver")]
    add_membership(user_id=users[0].pk, tenant_id=tenants[1], role="approver")
    return users


@pytest.fixture
def pia(tenants: tuple[str, str]) -> Any:
    user = add_person("pia", tenants[0], role="approver")
    add_to_team(user_id=user.pk, team="checkout")
    return user


def shown(user: Any, path: str, *hashes: bytes) -> list[bool]:
    answer = signed_in(user).get(path)
    assert answer.status_code == 200
    text = re.sub(r"\s", "", answer.text)
    return [*(one.hex()[:12] in text for one in hashes), "plainSHA-256" in text]


def test_an_items_page_shows_its_hashes_only_to_its_approvers(
    pia: Any, others: list[Any], tenants: tuple[str, str]
) -> None:
    add_job_type()
    item, found = make_item(State.QUARANTINED, tenants[0]), b"\x5a" * 32
    act(pia, "check", item.op_digest, seen(tenants[0]))
    answer_check(payload_hash=found)
    path = f"/work/{item.op_digest.hex()}/"
    assert shown(pia, path, HASH, found) == [True] * 3
    for user in others:
        assert shown(user, path, HASH, found) == [False] * 3, user
    assert "changed</dd>" in signed_in(others[1]).get(path).text


def test_the_inbox_shows_hashes_only_to_approvers(pia: Any, others: list[Any], tenants: tuple[str, str]) -> None:
    add_job_type()
    offered, body = b"\x5a" * 32, b'{"iban": 1}'
    enqueue(tenants[0], "op-1")
    enqueue(tenants[0], "op-1", payload_hash=offered)
    protocol.reject_intake(body, source="orders", reason="operation_id", tenant_id=tenants[0], job_type="test.job")
    hashes = (HASH, offered, hashlib.sha256(body).digest())
    assert shown(pia, "/inbox/", *hashes) == [True] * 4
    for user in others:
        assert shown(user, "/inbox/", *hashes) == [False] * 4, user


@pytest.mark.parametrize(("verb", "role", "is_shown"), [("reject", "approver", True), ("revoke", "operator", False)])
def test_a_request_shows_the_hash_only_if_its_decider_may_reveal_the_payload(
    verb: str, role: str, is_shown: bool, tenants: tuple[str, str]
) -> None:
    add_job_type(second_person=[verb])
    item = make_item(State.QUARANTINED if verb == "reject" else State.CLAIMED, tenants[0])
    asking, deciding = (add_person(name, tenants[0], role=role) for name in ("ada", "ben"))
    with operator_context(asking.pk, writes=True):
        assert ask_second_person(verb, item.op_digest, seen(tenants[0])).outcome == "applied"
    assert "If you agree" in signed_in(deciding).get("/requests/").text
    assert shown(deciding, "/requests/", HASH) == [is_shown] * 2


def test_an_approver_without_the_permission_to_reveal_payloads_sees_no_hash(pia: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    item = make_item(State.QUARANTINED, tenants[0])
    enqueue(tenants[0], "op-1", payload_hash=b"\x5a" * 32)
    paths = (f"/work/{item.op_digest.hex()}/", "/inbox/")
    assert [shown(pia, path, HASH) for path in paths] == [[True, True]] * 2
    take_right(role="approver", verb="reveal_payload", reason="support reads no payloads")
    assert [shown(pia, path, HASH) for path in paths] == [[False, False]] * 2


def test_the_api_withholds_the_hashes_of_a_check_and_of_a_replacement(
    pia: Any, others: list[Any], tenants: tuple[str, str]
) -> None:
    add_job_type(second_person=["replace"])
    item, found, body = make_item(State.QUARANTINED, tenants[0]), b"\x5a" * 32, b'{"iban": 1}'
    act(pia, "check", item.op_digest, seen(tenants[0]))
    answer_check(payload_hash=found)
    with operator_context(pia.pk, writes=True):
        assert ask_second_person("replace", item.op_digest, seen(tenants[0]), body=body).outcome == "applied"

    def given(user: Any) -> list[bool]:
        text = api_of(user).get(f"items/{item.op_digest.hex()}").text
        return [one.hex()[:12] in text for one in (HASH, found, hashlib.sha256(body).digest())]

    assert given(pia) == [True] * 3
    assert [given(user) for user in others] == [[False] * 3] * len(others)


def test_a_revealed_reference_has_the_payloads_hash_only_for_who_may_reveal_the_payload(
    pia: Any, others: list[Any], tenants: tuple[str, str]
) -> None:
    add_job_type()
    reference = content_reference(operation_id="op-1", payload_hash=HASH)
    enqueue(tenants[0], "op-1", payload_ref=reference)
    digest = row(tenants[0], "op-1")["op_digest"].hex()

    def revealed(user: Any) -> str:
        api = api_of(user)
        return api.post(f"items/{digest}/reveal", {"field": "payload_ref", "reason": "a ticket"}).json()["value"]

    assert (revealed(pia), revealed(others[1])) == (reference, "intake/(hash withheld)/op-1")
