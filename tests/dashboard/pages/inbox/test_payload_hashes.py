"""A payload's hash has no key, so pages show it only to users who may approve or replace that payload."""

import hashlib
import re
from typing import Any

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership, add_to_team
from fencewatch.workitems.states import State
from tests.factories.actions import act, answer_check, ask_second_person, seen
from tests.factories.items import HASH, add_job_type, enqueue, make_item
from tests.factories.people import add_person, signed_in


@pytest.fixture
def others(tenants: tuple[str, str]) -> list[Any]:
    """Users who see the first tenant's work, and may not decide about its payloads."""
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
def test_a_request_shows_the_hash_only_if_its_decider_decides_about_payloads(
    verb: str, role: str, is_shown: bool, tenants: tuple[str, str]
) -> None:
    add_job_type(second_person=[verb])
    item = make_item(State.QUARANTINED if verb == "reject" else State.CLAIMED, tenants[0])
    asking, deciding = (add_person(name, tenants[0], role=role) for name in ("ada", "ben"))
    with operator_context(asking.pk, writes=True):
        assert ask_second_person(verb, item.op_digest, seen(tenants[0])).outcome == "applied"
    assert "If you agree" in signed_in(deciding).get("/requests/").text
    assert shown(deciding, "/requests/", HASH) == [is_shown] * 2
