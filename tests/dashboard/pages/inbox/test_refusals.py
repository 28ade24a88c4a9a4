"""Refused messages and conflicts stay in the inbox until a person of the team marks them as seen, which is audited."""

import re
from datetime import UTC, datetime
from typing import Any
from uuid import uuid4

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_to_team, give_right
from fencewatch.workitems.operations import refusals
from tests.factories.actions import audit_entries
from tests.factories.items import add_job_type, enqueue
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in


def reject(tenant: str | None, body: bytes = b"{}", *, source: str = "orders", job_type: str = "") -> None:
    protocol.reject_intake(body, source=source, reason="operation_id", tenant_id=tenant, job_type=job_type)


def conflict(tenant: str, operation: str = "op-1") -> None:
    enqueue(tenant, operation)
    enqueue(tenant, operation, payload_hash=b"\x01" * 32)


def forms(client: Any) -> list[dict[str, str]]:
    """The fields of each form that marks something as seen."""
    page = client.get("/inbox/").content.decode()
    found = re.findall(r'<form method="post" action="/inbox/mark-as-seen/">(.*?)</form>', page, re.DOTALL)
    return [dict(re.findall(r'name="(\w+)" value="([^"]*)"', form)) for form in found]


def see_to(client: Any, **changed: str) -> Any:
    return client.post("/inbox/mark-as-seen/", forms(client)[0] | changed)


@pytest.fixture
def pia(tenants: tuple[str, str]) -> Any:
    return signed_in(add_person("pia", tenants[0], role="approver"))


def test_a_message_and_a_conflict_wait_until_somebody_marks_them_as_seen(
    pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    reject(tenants[0])
    conflict(tenants[0])
    for table in ("intake_rejected", "enqueue_conflict"):
        superuser.execute(f"ALTER TABLE {table} DISABLE TRIGGER USER")
        superuser.execute(f"UPDATE {table} SET last_at = last_at - interval '90 days'")
    page = text(pia.get("/inbox/"))
    assert "orders" in page
    assert "enqueued again with another payload" in page
    assert "Nothing to decide" not in page


def test_one_click_takes_a_line_off_the_list_and_is_audited(pia: Any, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    for number in range(7):
        reject(tenants[0], b"%d" % number)
    reject(tenants[0], source="refunds")
    conflict(tenants[0])
    assert len(forms(pia)) == 3
    assert "Mark all 7 as seen" in text(pia.get("/inbox/"))
    for left in (2, 1, 0):
        assert see_to(pia).status_code == 303
        page = pia.get("/inbox/")
        assert "Marked as seen" in text(page)
        assert len(forms(pia)) == left
    assert "Nothing to decide" in text(pia.get("/inbox/"))
    found = superuser.execute(
        "SELECT actor IS NOT NULL, outcome, tenant_digest IS NOT NULL, subject ->> 'of', (subject ->> 'rows')::int"
        " FROM audit_entry WHERE verb = 'see_to' ORDER BY 4"
    ).fetchall()
    assert found == [
        (True, "applied", True, "orders", 7),
        (True, "applied", True, "refunds", 1),
        (True, "applied", True, "test.job", 1),
    ]


def test_what_came_after_the_page_was_made_stays_and_so_does_what_came_again(
    pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    reject(tenants[0], b"first")
    reject(tenants[0], b"second")
    (form,) = forms(pia)
    reject(tenants[0], b"first")  # again
    reject(tenants[0], b"third")
    assert pia.post("/inbox/mark-as-seen/", form).status_code == 303
    left = superuser.execute("SELECT body FROM intake_rejected WHERE seen_to_at IS NULL ORDER BY 1").fetchall()
    assert left == [(b"first",), (b"third",)]
    see_to(pia)
    assert forms(pia) == []
    reject(tenants[0], b"second")
    assert len(forms(pia)) == 1


def test_a_double_click_gets_the_first_answer_and_a_stale_form_is_refused(
    pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    reject(tenants[0])
    first, other = forms(pia)[0], forms(pia)[0]
    assert [pia.post("/inbox/mark-as-seen/", first).status_code for _ in range(2)] == [303, 303]
    late = pia.post("/inbox/mark-as-seen/", other)
    assert (late.status_code, "Another person marked these as seen" in text(late)) == (409, True)
    assert [outcome for _, _, outcome, *_ in audit_entries(superuser, "see_to")] == ["applied", "changed"]


def test_only_the_producers_of_the_tenant_and_the_job_type_mark_it(
    pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    reject(tenants[0], job_type="test.job")
    (form,) = forms(pia)
    for name, tenant, role in (
        ("otto", tenants[0], "operator"),
        ("vera", tenants[0], "viewer"),
        ("sue", tenants[1], "approver"),
    ):
        client = signed_in(add_person(name, tenant, role=role))
        assert forms(client) == []
        assert client.post("/inbox/mark-as-seen/", form).status_code in (403, 422)
    forged = pia.post("/inbox/mark-as-seen/", form | {"source": "refunds"})
    assert (forged.status_code, "not valid for you" in text(forged)) == (422, True)
    theo = add_person("theo", tenants[0], role="approver")
    add_to_team(user_id=theo.pk, team="shipping")
    add_to_team(user_id=add_person("cleo", tenants[0], role="approver").pk, team="checkout")
    assert forms(signed_in(theo)) == []
    assert superuser.execute("SELECT seen_to_at FROM intake_rejected").fetchall() == [(None,)]


def test_a_role_that_may_mark_but_not_reject_is_bound_to_its_teams_too(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    reject(tenants[0], job_type="test.job")
    give_right(role="operator", verb="see_to")
    otto = add_person("otto", tenants[0])
    add_to_team(user_id=add_person("cleo", tenants[0], role="approver").pk, team="checkout")
    (tenant,) = superuser.execute("SELECT tenant_digest FROM intake_rejected").fetchone()
    shown = {"source": "orders", "reason": "operation_id", "shown": 1, "shown_until": datetime.now(UTC)}
    with operator_context(otto.pk, writes=True):
        answer = refusals.see_to(bytes(tenant), job_type="test.job", token=uuid4(), **shown)
    assert (answer.outcome, answer.because) == ("refused", "not_your_team")


def test_messages_without_a_tenant_are_marked_by_people_of_all_tenants(tenants: tuple[str, str]) -> None:
    reject(None)
    eva = signed_in(add_person("eva", None, role="approver"))
    assert "no tenant" in text(eva.get("/inbox/"))
    assert see_to(eva).status_code == 303
    assert forms(eva) == []


def test_a_get_of_the_action_url_redirects_to_the_inbox(pia: Any) -> None:
    assert pia.get("/inbox/mark-as-seen/")["Location"] == "/inbox/"
