"""The command `producer`, which adds, lists and revokes producers of the HTTP intake."""

import base64
import hashlib
import json
import re
from io import StringIO
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.db import DatabaseError, connections

from fencewatch.workitems.features.messages.http import producers
from fencewatch.workitems.identifiers import show
from tests.factories.actions import audit_entries
from tests.factories.items import JOB_TYPE, add_job_type


@pytest.fixture
def tenant(tenants: tuple[str, str]) -> str:
    add_job_type()
    return tenants[0]


def command(*arguments: str, **options: Any) -> str:
    output = StringIO()
    call_command("producer", *arguments, stdout=output, **options)
    return output.getvalue()


def add(tenant_id: str, **overrides: Any) -> dict[str, Any]:
    options = {"tenant": tenant_id, "job_type": JOB_TYPE, "label": "checkout", "days": 30, **overrides}
    made: dict[str, Any] = json.loads(command("add", json=True, **options))
    return made


def test_a_new_producers_token_is_shown_once_and_only_its_hash_is_stored(tenant: str, superuser: Any) -> None:
    output = command("add", tenant=tenant, job_type=JOB_TYPE, label="checkout", days=30)
    (token,) = re.findall(r"^token +(fwp_[\w-]{43})$", output, re.MULTILINE)
    (key,) = re.findall(r"^signing key +whsec_([\w+/]{43}=)$", output, re.MULTILINE)
    ((number, hashed, kept_key, days),) = superuser.execute(
        "SELECT token_id, token_hash, signing_key, round(extract(epoch"
        " FROM expires_at - created_at) / 86400)::int FROM producer_token"
    ).fetchall()
    assert f"producer {number}, valid for 30 days" in output
    assert (bytes(hashed), bytes(kept_key)) == (hashlib.sha256(token.encode()).digest(), base64.b64decode(key))
    assert days == 30
    listed = command("list") + command("list", json=True)
    assert "checkout" in listed
    assert token not in listed
    assert key not in listed


def test_the_list_shows_each_producers_state_and_names_tenants_by_digest(tenant: str, superuser: Any) -> None:
    assert command("list") == "there are no producers\n"
    assert json.loads(command("list", json=True)) == []
    numbers = [add(tenant, label=label)["producer"] for label in ("one", "two", "three")]
    command("revoke", str(numbers[1]))
    superuser.execute("UPDATE producer_token SET expires_at = clock_timestamp() WHERE token_id = %s", [numbers[2]])
    facts = json.loads(command("list", json=True))
    assert [(producer["producer"], producer["label"], producer["status"]) for producer in facts] == [
        (numbers[0], "one", "good"),
        (numbers[1], "two", "revoked"),
        (numbers[2], "three", "expired"),
    ]
    shown = show(bytes.fromhex(facts[0]["tenant"]), prefix="tn")
    lines = command("list").splitlines()
    assert [shown in line and JOB_TYPE in line for line in lines] == [True] * 3
    assert tenant not in "".join(lines)


def test_a_token_is_valid_until_it_is_revoked_or_expires(tenant: str, superuser: Any) -> None:
    first, other = add(tenant, label="one"), add(tenant, label="two")
    found = producers.producer_of(first["token"])
    assert found is not None
    assert (found.producer_id, found.tenant_id, found.job_type) == (first["producer"], tenant, JOB_TYPE)
    assert producers.KEY_PREFIX + base64.b64encode(found.signing_key).decode() == first["signing_key"]
    assert tenant not in repr(found)
    assert "revoked" in command("revoke", str(first["producer"]))
    superuser.execute(
        "UPDATE producer_token SET expires_at = clock_timestamp() WHERE token_id = %s", [other["producer"]]
    )
    assert [producers.producer_of(token) for token in (first["token"], other["token"], "fwp_x", "", "\udcff\x00")] == [
        None
    ] * 5


def test_a_second_revoke_changes_nothing_and_an_unknown_number_is_refused(tenant: str) -> None:
    number = str(add(tenant)["producer"])
    assert json.loads(command("revoke", number, json=True)) == {"producer": int(number), "changed": True}
    assert "already" in command("revoke", number)
    assert json.loads(command("revoke", number, json=True))["changed"] is False
    for unknown in ("4711", "0", "-1", str(2**63), str(2**70)):
        with pytest.raises(CommandError, match="there is no such producer"):
            command("revoke", unknown)


@pytest.mark.parametrize(
    ("overrides", "sentence"),
    [
        ({"tenant": "nobody"}, "`fencewatch tenant add`"),
        ({"tenant": ""}, "tenant_id is empty"),
        ({"tenant": "a\x00b"}, "tenant_id holds a NUL"),
        ({"job_type": "nothing.here"}, "No such job type; `fencewatch sync_job_types`"),
        ({"job_type": "legacy"}, "No such job type"),
        ({"job_type": "'; --"}, "No such job type"),
        ({"job_type": "a\x00b"}, "No such job type"),
        ({"job_type": "\udcff"}, "No such job type"),
        ({"days": 0}, "lasts 1 to 366 days"),
        ({"days": 367}, "lasts 1 to 366 days"),
        ({"label": ""}, "a label is a text of 1 to 100 characters"),
        ({"label": "x" * 101}, "a label is a text of 1 to 100 characters"),
        ({"label": "a\x00b"}, "a label is a text of 1 to 100 characters"),
    ],
)
def test_an_invalid_producer_is_refused_with_the_reason(
    overrides: dict[str, Any], sentence: str, tenant: str, superuser: Any
) -> None:
    with pytest.raises(CommandError, match=sentence):
        add(tenant, **overrides)
    assert superuser.execute("SELECT count(*) FROM producer_token").fetchone() == (0,)
    assert audit_entries(superuser, "producer_add") == []


def test_the_database_refuses_a_token_for_longer_than_a_year(tenant: str) -> None:
    add = "SELECT fencewatch.add_producer(%s, %s, 'checkout', sha256('token'), sha256('key'), %s)"
    with connections["owner"].cursor() as cursor:
        for days in (0, 367, None):
            with pytest.raises(DatabaseError, match="lasts 1 to 366 days"):
                cursor.execute(add, [tenant, JOB_TYPE, days])
        cursor.execute(add, [tenant, JOB_TYPE, 366])
        assert cursor.fetchone() != (None,)


def test_each_change_is_in_the_audit_log_with_its_reason_and_without_its_secrets(tenant: str, superuser: Any) -> None:
    made = add(tenant, reason="checkout goes live")
    for _ in range(2):
        command("revoke", str(made["producer"]), reason="the laptop was stolen")
    assert [(entry[1], entry[2], entry[6]) for entry in audit_entries(superuser, "producer_add")] == [
        ("producer_add", "applied", "checkout goes live")
    ]
    assert [(entry[1], entry[2], entry[6]) for entry in audit_entries(superuser, "producer_revoke")] == [
        ("producer_revoke", "applied", "the laptop was stolen")
    ]
    log = str(superuser.execute("SELECT json_agg(e)::text FROM audit_entry e").fetchone())
    key = base64.b64decode(made["signing_key"].removeprefix(producers.KEY_PREFIX))
    assert "checkout" in log
    for secret in (made["token"], made["signing_key"], hashlib.sha256(made["token"].encode()).hexdigest(), key.hex()):
        assert secret not in log
    assert tenant not in log
