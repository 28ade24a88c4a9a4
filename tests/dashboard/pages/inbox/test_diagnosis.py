"""The pages of a group and an item say what is wrong with payloads, and lead with the action that can succeed."""

import html
import re
from collections.abc import Iterator
from typing import Any

import pytest

from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.states import Target
from tests.factories.actions import answer_check, audit_entries
from tests.factories.invalid_payloads import SECRET, VERSION_7, refuse, run_checks
from tests.factories.jobs import BODY, SCHEMA, define_and_sync
from tests.factories.page_forms import group_form, group_page
from tests.factories.people import add_person, digest_of, signed_in

CHECK = "/inbox/check/"


@pytest.fixture
def job(tenants: tuple[str, str]) -> Iterator[JobType]:
    with registry.isolated():
        yield define_and_sync(Target.D)


@pytest.fixture
def pia(tenants: tuple[str, str]) -> Any:
    return signed_in(add_person("pia", tenants[0], role="approver"))


def words(page: str) -> str:
    return html.unescape(re.sub(r"\s+", " ", re.sub(r"<[^>]+>", " ", page)))


def primary_of_group(page: str) -> list[str]:
    return re.findall(r'class="[^"]*\bprimary"[^>]*>([^<]+)<', page.partition("<main")[2].partition("</main>")[0])


def item_page(client: Any, tenant: str, operation: str = "op-1") -> str:
    return str(client.get(f"/work/{digest_of(tenant, operation)}/").text)


def primary_of_item(page: str) -> list[str]:
    return re.findall(r"verb-(\w+) next-action", page)


def test_a_group_says_what_all_have_in_common_where_they_differ_and_the_remedy(
    job: JobType, pia: Any, tenants: tuple[str, str]
) -> None:
    refuse(job, tenants[0], *VERSION_7)
    refuse(job, tenants[1], {"version": 7})  # another tenant's, with another fault
    run_checks(job)
    page = group_page(pia)
    for part in (
        "All 4 invalid",
        "/version Unsupported version 1 7 all 4",
        "/amount Wrong type an integer string in 3 null in 1 all 4",
        "/* Extra nothing object under a key of 16 characters 2 of 4",
        "To make them valid, set /version to 1, send /amount as an integer and remove undeclared keys.",
        "Or deploy a schema for version 7, then check again.",
        "Compared with version 1.",
        "Approve No payload is valid.",
    ):
        assert part in words(page)
    assert primary_of_group(page) == ["Reveal and replace"]
    item = item_page(pia, tenants[0], "op-3")
    assert "amount: null" in item
    assert primary_of_item(item) == ["replace"]
    for hidden in (SECRET, "12.50", "notify", "op-1", "Missing"):
        assert hidden not in words(page) + words(item)


@pytest.mark.parametrize(
    ("body", "how", "remedy"),
    [
        (BODY[:-4], {}, "send the whole payload"),
        (b"{'a': 1}", {}, "send valid JSON"),
        (b'{"a": 1, "a": 2}', {}, "send each key once"),
        (b"[]", {}, "send a JSON object"),
        (BODY.decode().encode("utf-16"), {}, "encode it as UTF-8"),
        (b"\xef\xbb\xbf" + BODY, {}, "leave out the byte order mark"),
        (BODY, {"payload_hash": b"1" * 32}, "store exactly the bytes that were hashed at enqueue"),
        (BODY, {"keep": False}, "store the payload that was enqueued under its reference"),
        (b'{"version": 1, "amount": 0}', {}, "make /amount 1 or more"),
        (b'{"version": 1}', {}, "add /amount"),
        (b'{"amount": 1}', {}, "set /version to 1"),
    ],
)
def test_every_reason_has_its_remedy_on_both_pages(
    body: bytes, how: Any, remedy: str, job: JobType, pia: Any, tenants: tuple[str, str]
) -> None:
    refuse(job, tenants[0], body, **how)
    run_checks(job)
    for page in (group_page(pia), item_page(pia, tenants[0])):
        assert f'<p class="remedy">To make it valid, {remedy}.</p>' in page


def test_the_primary_action_follows_checks_and_deploys(job: JobType, pia: Any, tenants: tuple[str, str]) -> None:
    def primary() -> tuple[list[str], list[str]]:
        return primary_of_group(group_page(pia)), primary_of_item(item_page(pia, tenants[0]))

    refuse(job, tenants[0], {"version": 7, "amount": 1}, {"version": 7, "amount": 2})
    assert "All 2 not checked" in group_page(pia)
    assert primary() == (["Check payloads"], ["check"])
    assert "All 2 being checked" in pia.post(CHECK, group_form(group_page(pia)), follow=True).text
    assert primary() == ([], [])
    assert run_checks(job, scheduled=False) == 2
    assert primary() == (["Reveal and replace"], ["replace"])
    with registry.isolated():
        deployed = define_and_sync(Target.D, schema={**SCHEMA, 7: {"required": ["amount"]}})
    assert primary() == (["Check again"], ["check"])
    pia.post(CHECK, group_form(group_page(pia)))
    assert run_checks(deployed, scheduled=False) == 2
    assert "All 2 valid now" in group_page(pia)
    assert primary() == (["Approve"], ["approve"])


def test_one_click_checks_only_what_the_user_may_check_and_only_once(
    job: JobType, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for tenant in tenants:
        refuse(job, tenant, *VERSION_7[:2])
    form = group_form(group_page(pia))
    viewer = signed_in(add_person("vera", tenants[0], role="viewer"))
    assert "2 of 2 not checked. Your roles" in viewer.post(CHECK, form, follow=True).text
    signed_in(add_person("stranger")).post(CHECK, form)
    pia.post(CHECK, form | {"item": [f"{digest_of(tenant, 'op-2')}:1" for tenant in tenants]})
    assert "1 being checked, 1 not checked" in group_page(pia)
    for _ in range(2):
        pia.post(CHECK, form)
    assert [entry[2] for entry in audit_entries(superuser, "check")] == ["refused", "refused", "applied", "applied"]
    assert superuser.execute("SELECT DISTINCT tenant_id FROM payload_check").fetchall() == [(tenants[0],)]


def test_a_sample_is_called_one_and_keeps_approve(
    job: JobType, pia: Any, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inbox, "SHOWN", 2)
    refuse(job, tenants[0], *VERSION_7[:3])
    run_checks(job)
    page = group_page(pia)
    assert "a sample: the oldest 2" in page
    assert 'class="" name="verb" value="approve"' in page


@pytest.mark.parametrize(
    ("reason", "findings", "line", "primary"),
    [
        ("unknown_version", {"path": "/version", "rule": "known", "known": [1], "found": 7}, "/version Unsupported version 1 7", "check"),
        ("schema_invalid", {"faults": [{"path": "/", "rule": "required", "detail": '"amount"'}]}, "/amount Missing", "replace"),
        ("schema_invalid", {"faults": [{"path": "/", "rule": "additionalProperties", "detail": ""}]}, "/* Extra", "replace"),
        ("schema_invalid", {"faults": [{"path": "/a", "rule": "enum", "detail": '["cut sho'}]}, "/a Not allowed", "replace"),
        ("unparseable", {}, "Payload Unreadable strict JSON it is not valid JSON", "replace"),
    ],
)  # fmt: skip
def test_a_check_of_an_earlier_release_is_still_shown(
    reason: str, findings: Any, line: str, primary: str, job: JobType, pia: Any, tenants: tuple[str, str]
) -> None:
    refuse(job, tenants[0], VERSION_7[0])
    pia.post(CHECK, group_form(group_page(pia)))
    assert answer_check(reason=reason, findings=findings, job_type=job.name)
    item = item_page(pia, tenants[0])
    assert line in words(item)
    assert line in words(group_page(pia))
    assert primary_of_item(item) == [primary]
