"""The page that cuts jobs over and switches them back."""

from typing import Any

import pytest

from fencewatch.workitems.jobs import Job
from tests.factories.page_forms import form_on, text
from tests.factories.people import add_person, signed_in

WHY = "the new job is ready"


@pytest.fixture
def ada(refund: Job, tenants: tuple[str, str]) -> Any:
    return signed_in(add_person("ada", None))


def form(client: Any, name: str) -> dict[str, str]:
    return {"reason": WHY, **(form_on(client.get("/cut-over/").content.decode(), name) or {})}


def test_the_page_refuses_what_is_not_ready_unless_somebody_insists(ada: Any) -> None:
    assert "still the Celery task" in text(ada.get("/cut-over/"))

    refused = ada.post("/cut-over/start/", form(ada, "start"))
    assert refused.status_code == 422
    assert "The shadow has not been clean for 7 days" in text(refused)

    seen_before = form(ada, "start")
    assert ada.post("/cut-over/start/", {**form(ada, "start"), "anyway": "yes"}).status_code == 303
    assert "cut over since" in text(ada.get("/cut-over/"))

    assert ada.post("/cut-over/start/", {**seen_before, "anyway": "yes"}).status_code == 409
    assert ada.post("/cut-over/back/", form(ada, "back")).status_code == 303
    assert "still the Celery task since" in text(ada.get("/cut-over/"))


def test_with_a_clean_shadow_and_a_passed_drill_nobody_has_to_insist(refund: Job, ada: Any, superuser: Any) -> None:
    superuser.execute(
        "INSERT INTO drill (drill_id, fault, job_type, fingerprint, passed, says, place, ended_at)"
        " SELECT gen_random_uuid(), 'pause', 'shop.refund', %s, true, '', 'staging', now()",
        [refund.definition.fingerprint],
    )
    superuser.execute(
        "INSERT INTO drill SELECT drill_id, other.fault, job_type, fingerprint, true, '', 'staging', ended_at"
        " FROM drill CROSS JOIN unnest('{kill,late,same_key,two_tenants}'::text[]) AS other (fault)"
    )
    superuser.execute(
        "CREATE OR REPLACE FUNCTION fencewatch.shadow_clean_since(of_task text) RETURNS timestamptz"
        " LANGUAGE sql STABLE AS $$ SELECT now() - interval '8 days' WHERE of_task = 'shop.tasks.refund' $$"
    )
    page = ada.get("/cut-over/").content.decode()
    assert "Cut over anyway" not in page
    assert ada.post("/cut-over/start/", form(ada, "start")).status_code == 303
    assert "cut over since" in text(ada.get("/cut-over/"))


def test_of_two_who_switch_back_the_second_is_told(ada: Any) -> None:
    ada.post("/cut-over/start/", {**form(ada, "start"), "anyway": "yes"})
    first, second = form(ada, "back"), form(ada, "back")
    assert [ada.post("/cut-over/back/", sent).status_code for sent in (first, second)] == [303, 409]


def test_only_operators_of_all_tenants_switch(refund: Job, tenants: tuple[str, str]) -> None:
    ben = signed_in(add_person("ben", tenants[0]))

    page = ben.get("/cut-over/")
    assert "only operators of all tenants can switch" in text(page)
    assert form_on(page.content.decode(), "start") is None
    assert ben.post("/cut-over/start/", {"job_type": "shop.refund", "anyway": "yes", "reason": WHY}).status_code == 403


def test_without_such_a_job_the_page_says_how_to_make_one(tenants: tuple[str, str]) -> None:
    assert "@job(instead_of=your_task)" in text(signed_in(add_person("ada", None)).get("/cut-over/"))
