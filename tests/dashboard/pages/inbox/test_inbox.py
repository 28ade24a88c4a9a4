"""The inbox groups items by payload error, acts only on the items shown, and hides other teams and tenants."""

import hashlib
import re
from typing import Any

import pytest

from fencewatch.dashboard.services import reveals
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_to_team
from fencewatch.workitems.jobs.s3_payloads import S3Payloads
from fencewatch.workitems.jobs.stores import StoreUnreachable, store
from fencewatch.workitems.states import State
from tests.factories.actions import act, answer_check, check_payload_now, seen
from tests.factories.batches import run as run_batches
from tests.factories.items import HASH, add_job_type, claim_one, enqueue, make_item, quarantine, row
from tests.factories.page_forms import decide_group, group_form, group_page, press, text
from tests.factories.people import add_person, digest_of, signed_in


@pytest.fixture
def pia(tenants: tuple[str, str]) -> Any:
    return add_person("pia", tenants[0], role="approver")


@pytest.fixture
def three(tenants: tuple[str, str]) -> list[str]:
    """Make three items with the same fault and return their digests."""
    add_job_type()
    return [quarantine(tenants[0], f"op-{number}").op_digest.hex() for number in (1, 2, 3)]


def test_one_bug_is_one_line_with_a_count(pia: Any, three: list[str], tenants: tuple[str, str]) -> None:
    quarantine(tenants[0], "op-4", path="/currency", rule="enum")
    add_job_type("other.job")
    quarantine(tenants[0], "op-5", job_type="other.job")
    quarantine(tenants[1], "op-1")  # another tenant's
    page = signed_in(pia).get("/inbox/").content.decode()
    lines = re.findall(
        r'class="group-count">([\d,+]+)</strong>.*?title="([\w.]+)".*?class="group-why">([^<]*)<', page, re.DOTALL
    )
    assert lines == [
        ("3", "test.job", "/amount has the wrong type"),
        ("1", "test.job", "/currency has a value that is not allowed"),
        ("1", "other.job", "/amount has the wrong type"),
    ]


def test_a_group_over_two_tenants_is_one_line_for_whoever_sees_both(three: list[str], tenants: tuple[str, str]) -> None:
    quarantine(tenants[1], "op-9")
    both = add_person("bo", *tenants, role="approver")
    everybody = add_person("eva", None, role="approver")
    for person in (both, everybody):
        page = text(signed_in(person).get("/inbox/"))
        assert re.search(r"4 test\.job /amount has the wrong type checkout · 2 tenants", page), page


def test_one_decision_is_about_all_items_of_a_group_or_about_the_selected_ones(
    pia: Any, three: list[str], tenants: tuple[str, str], superuser: Any
) -> None:
    client = signed_in(pia)
    quarantine(tenants[0], "other", path="/currency", rule="enum")
    assert decide_group(client, group_page(client), "reject", item=[f"{three[1]}:1"]).status_code == 303
    run_batches(2, superuser=superuser)
    states = {operation: row(tenants[0], operation)["state"] for operation in ("op-1", "op-2", "op-3", "other")}
    assert list(states.values()) == ["quarantined", "failed_terminal", "quarantined", "quarantined"]
    assert decide_group(client, group_page(client), "reject").status_code == 303
    run_batches(2, superuser=superuser)
    assert [row(tenants[0], operation)["state"] for operation in ("op-1", "op-3", "other")] == [
        "failed_terminal",
        "failed_terminal",
        "quarantined",
    ]


def test_payloads_of_a_group_are_checked_before_they_are_approved(
    pia: Any, three: list[str], tenants: tuple[str, str], superuser: Any
) -> None:
    client = signed_in(pia)
    answer = decide_group(client, group_page(client), "approve")
    run_batches(1, superuser=superuser)
    for reason in (None, "schema_invalid", None):
        assert answer_check(reason=reason) is True
    run_batches(1, superuser=superuser)
    assert [row(tenants[0], f"op-{n}")["state"] for n in (1, 2, 3)] == ["queued", "quarantined", "queued"]
    shown = text(client.get(answer["Location"]))
    assert "The payload is invalid. Fix the code that reads it" in shown


@pytest.mark.parametrize("value", ["{foreign}:1", "zz:1", f"{'0' * 64}:1", "':1", "{foreign}:-1"])
def test_forged_selections_reach_nothing_of_another_tenant(
    value: str, pia: Any, three: list[str], tenants: tuple[str, str], superuser: Any
) -> None:
    foreign = quarantine(tenants[1], "op-1")
    client = signed_in(pia)
    form = group_form(group_page(client), verb="reject", item=[value.format(foreign=foreign.op_digest.hex())])
    assert client.post("/batches/new/", form).status_code == 404
    assert superuser.execute("SELECT count(*) FROM batch_item").fetchone() == (0,)


def test_a_team_sees_and_decides_its_own_job_types_only(three: list[str], tenants: tuple[str, str]) -> None:
    add_job_type("other.job", producer_team="shipping")
    quarantine(tenants[0], "op-9", job_type="other.job")
    theo = add_person("theo", tenants[0], role="approver")
    add_to_team(user_id=theo.pk, team="shipping")
    add_to_team(user_id=add_person("cleo", tenants[0], role="approver").pk, team="checkout")
    client = signed_in(theo)
    page = client.get("/inbox/").content.decode()
    assert "other.job" in page
    assert "test.job" not in page
    theirs = client.get("/inbox/items/?type=test.job&because=schema_invalid&fault=%2Famount+type").content.decode()
    assert "belongs to another producer team" in theirs
    assert 'name="verb" value="approve"' not in theirs


def test_whoever_only_looks_is_told_so_instead_of_a_dead_button(three: list[str], tenants: tuple[str, str]) -> None:
    for role in ("viewer", "operator", "auditor"):
        client = signed_in(add_person(role, tenants[0], role=role))
        page = group_page(client)
        assert 'name="verb" value="approve"' not in page
        assert "Your roles in this tenant do not allow this" in page


def test_first_runs_wait_in_the_inbox_until_they_are_approved(
    pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(target="D", max_attempts=1, ceiling=1, approve_first_run=True)
    made = enqueue(tenants[0])
    client = signed_in(pia)
    assert "First runs to approve" in client.get("/inbox/").content.decode()
    item = text(client.get(f"/work/{made.op_digest.hex()}/"))
    assert "Its first run waits for approval" in item
    assert "checkout" in item
    page = group_page(client)
    check_payload_now(pia, made.op_digest, tenants[0])
    decide_group(client, page, "approve")
    run_batches(1, superuser=superuser)
    assert claim_one().attempts == 1
    assert "Nothing to decide" in client.get("/inbox/").content.decode()


def test_what_was_refused_at_the_door_is_listed(pia: Any, three: list[str], tenants: tuple[str, str]) -> None:
    enqueue(tenants[0], payload_hash=b"\x01" * 32)
    enqueue(tenants[1], "foreign", payload_hash=b"\x02" * 32)
    enqueue(tenants[1], "foreign", payload_hash=b"\x03" * 32)
    protocol.reject_intake(b"<canary>", source="queue:refunds", reason="unparseable", tenant_id=tenants[0])
    protocol.reject_intake(b"nobody's", source="queue:nobodys", reason="unparseable")
    page = signed_in(pia).get("/inbox/").content.decode()
    assert "enqueued again with another payload" in page
    assert (b"\x01" * 32).hex()[:12] in page
    assert HASH.hex()[:12] in page
    assert (b"\x03" * 32).hex()[:12] not in page
    assert "queue:refunds" in page
    assert "nobodys" not in page
    assert "canary" not in page
    assert "nobodys" in signed_in(add_person("eva", None, role="approver")).get("/inbox/").content.decode()


def test_the_items_page_shows_what_the_machine_found_and_no_value(
    pia: Any, three: list[str], tenants: tuple[str, str]
) -> None:
    digest = three[0]
    act(pia, "check", bytes.fromhex(digest), seen(tenants[0]))
    answer_check(
        reason="schema_invalid",
        findings={
            "rule": "type",
            "path": "/amount",
            "faults": [{"path": "/amount", "rule": "type", "detail": "integer"}, {"path": "/*", "rule": "maxLength"}],
            "structure": {
                "type": "object",
                "count": 2,
                "members": [
                    {"key": "amount", "declared": True, "value": {"type": "string", "length": 12}},
                    {"key": "undeclared key of 4 characters", "declared": False, "value": {"type": "null"}},
                ],
            },
        },
    )
    shown = text(signed_in(pia).get(f"/work/{digest}/"))
    for part in (
        "/amount must be an integer",
        "amount: string, 12 characters",
        "(undeclared key of 4 characters)",
    ):
        assert part in shown, part
    assert "The payload is invalid" in shown


def test_a_pasted_id_does_not_get_past_the_one_in_use(pia: Any, three: list[str], tenants: tuple[str, str]) -> None:
    enqueue(tenants[0], "refund-88")
    client = signed_in(pia)
    for typed, fault in (("\ufeffrefund-88 ", "is already in use"), ("refund\u2060-88", "U+2060 (word joiner)")):
        refused = press(client, three[0], "replace", payload='\ufeff{"version": 1}', operation=typed)
        assert (refused.status_code, fault in text(refused)) == (422, True)


def test_a_replacement_by_page_is_queued_and_each_names_the_other(
    pia: Any, three: list[str], tenants: tuple[str, str]
) -> None:
    client = signed_in(pia)
    wrong = press(client, three[0], "replace", payload='{"version": 1, "version": 2}', operation="anew")
    assert wrong.status_code == 422
    assert "rule unique_keys" in text(wrong)
    assert "&quot;version&quot;: 2" in wrong.content.decode()
    done = press(client, three[0], "replace", payload='{"version": 1,\r\n "amount": 3}', operation="anew")
    assert done.status_code == 303
    new = row(tenants[0], "anew")
    assert new["payload_hash"] == hashlib.sha256(b'{"version": 1,\n "amount": 3}').digest()
    page = client.get(done["Location"]).content.decode()
    assert f"/work/{digest_of(tenants[0], 'anew')}/" in page
    assert f"/work/{three[0]}/" in client.get(f"/work/{digest_of(tenants[0], 'anew')}/").content.decode()
    assert "anew" not in page


def test_a_payload_is_revealed_on_the_page_with_its_entry(pia: Any, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    store(tenant_id=tenants[0], payload_ref="ref", body=b'{"<b>": "canary \xff"}')
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest.hex()
    answer = press(signed_in(pia), digest, "reveal", field="payload")
    assert answer.status_code == 200
    assert "{&quot;&lt;b&gt;&quot;: &quot;canary \\xff&quot;}" in answer.content.decode()
    otto = add_person("otto", tenants[0])
    assert "canary" not in press(signed_in(otto), digest, "reveal", field="payload").content.decode()


def test_what_waits_for_approval_is_no_backlog_that_is_due(pia: Any, tenants: tuple[str, str]) -> None:
    add_job_type(approve_first_run=True)
    enqueue(tenants[0])
    client = signed_in(pia)
    assert "none is due" in text(client.get("/"))
    listed = text(client.get("/work/?state=queued"))
    assert "first run waits for approval" in listed
    assert "8999-12" not in listed


def test_a_payload_in_a_bucket_is_revealed_too_and_one_that_is_gone_or_out_of_reach_is_told(
    pia: Any, bucket: S3Payloads, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reveals, "payload_store", lambda _: bucket)
    add_job_type()
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest.hex()
    client = signed_in(pia)
    assert "Payload missing" in text(press(client, digest, "reveal", field="payload"))
    bucket.put(tenant_id=tenants[1], payload_ref="ref", body=b'"foreign canary"')
    assert "canary" not in text(press(client, digest, "reveal", field="payload"))
    bucket.put(tenant_id=tenants[0], payload_ref="ref", body=b'"own canary"')
    assert "own canary" in text(press(client, digest, "reveal", field="payload"))

    def out_of_reach(**_: object) -> bytes:
        raise StoreUnreachable

    monkeypatch.setattr(S3Payloads, "get", lambda self, **asked: out_of_reach(**asked))
    assert "does not answer" in text(press(client, digest, "reveal", field="payload"))


@pytest.mark.parametrize(
    ("payload", "says"),
    [
        ("{" + '"a": "' + "x" * 1_100_000 + '"}', "rule size|1,048,576 bytes"),
        ('{"version": 1, "a": "\x00"}', "not valid JSON at line 1, column 22 .rule json"),
        ('{"version": NaN}', "rule finite_numbers"),
        ("", "rule json|1,048,576"),
        ("[" * 100, "rule depth"),
    ],
)
def test_a_replacement_that_is_no_payload_is_refused_with_its_rule(
    payload: str, says: str, pia: Any, three: list[str], tenants: tuple[str, str]
) -> None:
    before = row(tenants[0])
    answer = press(signed_in(pia), three[0], "replace", payload=payload)
    assert answer.status_code == 422
    assert re.search(says, text(answer)), text(answer)[:900]
    assert row(tenants[0]) == before


def test_a_check_names_the_place_of_invalid_json(pia: Any, three: list[str]) -> None:
    client = signed_in(pia)
    press(client, three[0], "check")
    assert answer_check(reason="unparseable", findings={"rule": "json", "line": 3, "column": 7})
    assert "Payload is not valid JSON at line 3, column 7" in text(client.get(f"/work/{three[0]}/"))


def test_what_people_type_is_shown_as_text_and_nothing_else(
    pia: Any, three: list[str], tenants: tuple[str, str]
) -> None:
    wild = '🧨\'; DROP TABLE work_item; -- <script>alert(1)</script> =HYPERLINK("x")'
    answer = press(signed_in(pia), three[0], "replace", payload='{"version": 1}', operation=wild)
    assert answer.status_code == 303
    assert row(tenants[0], wild)["state"] == "queued"
    page = signed_in(pia).get(
        "/inbox/items/", {"type": "<script>x</script>", "because": "\x00" * 9, "fault": "x" * 10_000}
    )
    assert page.status_code == 200
    assert "<script>x" not in page.content.decode()
