"""The readiness board, its attestation form, and the inventory export for auditors."""

import csv
import html
import io
import re
from typing import Any

import pytest
from django.test import Client

from fencewatch.workitems.features.readiness.controls import ATTESTATIONS
from fencewatch.workitems.operations.messages import refusal_message
from tests.factories.actions import audit_entries
from tests.factories.items import add_job_type
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in

REVIEW = ATTESTATIONS["data_flow_review"]
REFUND = "/readiness/?type=billing.refund"


@pytest.fixture
def jobs(tenants: tuple[str, str]) -> tuple[str, str]:
    add_job_type("billing.refund", target="A", owner="Billing", runbook="https://wiki.example/refunds")
    add_job_type("ledger.post", target="B", owner="Finance")
    add_job_type("mail.send", target="D", max_attempts=1, owner="Finance", side_effect="reversible")
    return tenants


@pytest.fixture
def omar(jobs: tuple[str, str]) -> Client:
    return signed_in(add_person("omar", None))


@pytest.fixture
def udo(jobs: tuple[str, str]) -> Client:
    return signed_in(add_person("udo", None, role="auditor"))


def form(client: Client, address: str = "/readiness/") -> dict[str, Any]:
    """The fields of the form, as a browser sends them."""
    page = client.get(address).content.decode()
    found = re.search(r'action="/readiness/confirm/"(.*?)</form>', page, re.DOTALL)
    assert found is not None
    fields: dict[str, Any] = {"about": [], "says": [], "months": "12"}
    for tag in re.findall(r"<input [^>]+>", found[1]):
        name, value = (html.unescape(re.search(rf' {part}="([^"]*)"', tag)[1]) for part in ("name", "value"))  # type: ignore[index]
        if name in ("about", "says"):
            fields[name].append(value)
        else:
            fields[name] = value
    return fields


def send(client: Client, fields: dict[str, Any]) -> Any:
    return client.post("/readiness/confirm/", fields)


def newest(superuser: Any) -> dict[tuple[str, str], str]:
    rows = superuser.execute("SELECT job_type, kind, says FROM statement ORDER BY statement_id").fetchall()
    return {(name, kind): says for name, kind, says in rows}


def test_a_step_that_several_job_types_need_is_spelled_out_once(omar: Client) -> None:
    cells = re.findall(r'<td [^>]*class="c-step"[^>]*>(.*?)</td>', omar.get("/readiness/").text, re.DOTALL)
    assert [("<strong>" in cell, "As for billing.refund." in cell) for cell in cells] == [
        (True, False),
        *[(False, True)] * 2,
    ]


def test_one_click_states_what_fencewatch_knows_about_every_job_type(omar: Client, superuser: Any) -> None:
    assert send(omar, form(omar)).status_code == 303
    found = newest(superuser)
    assert {name: says for (name, kind), says in found.items() if kind == "end_to_end_owner"} == {
        "billing.refund": "Billing",
        "ledger.post": "Finance",
        "mail.send": "Finance",
    }
    assert found["billing.refund", "runbook"] == "https://wiki.example/refunds"
    assert not [key for key in found if key[1] == "alert_route"], "an empty field states nothing"
    page = text(omar.get("/readiness/"))
    assert "It is on record with your name." in page
    assert form(omar)["about"] == [
        "runbook ledger.post mail.send",
        "alert_route billing.refund ledger.post mail.send",
    ], "only this is missing now"
    assert "omar, " in text(omar.get(REFUND))


def test_only_auditors_state_who_has_reviewed_the_data(omar: Client, udo: Client, superuser: Any) -> None:
    assert REVIEW not in re.sub(
        r'<section id="readiness".*?</section>', "", omar.get("/readiness/").content.decode(), flags=re.DOTALL
    )
    fields = form(omar, REFUND)
    fields["about"].append("data_flow_review billing.refund")
    fields["says"].append("I did")
    refused = send(omar, fields)
    assert refused.status_code == 422
    assert refusal_message("not_your_review") in text(refused)
    assert newest(superuser) == {}
    fields = form(udo, REFUND)
    fields["says"] = ["udo, on paper" if about.startswith("data_flow_review") else "" for about in fields["about"]]
    assert send(udo, fields).status_code == 303
    assert newest(superuser) == {("billing.refund", "data_flow_review"): "udo, on paper"}


def test_people_of_some_tenants_see_the_board_and_cannot_state_anything(jobs: tuple[str, str], omar: Client) -> None:
    otto = signed_in(add_person("otto", jobs[0]))
    page = otto.get("/readiness/").content.decode()
    assert "billing.refund" in page
    assert "/readiness/confirm/" not in page
    assert send(otto, form(omar)).status_code == 403


def test_a_form_does_not_replace_what_somebody_has_stated_since(omar: Client, udo: Client, superuser: Any) -> None:
    early, late = form(omar, REFUND), form(udo, REFUND)
    late["says"] = ["the new team"] * len(late["says"])
    assert send(udo, late).status_code == 303
    early["says"][0] = "my own text"
    refused = send(omar, early)
    assert refused.status_code == 409
    assert 'value="my own text"' in refused.content.decode()
    assert set(newest(superuser).values()) == {"the new team"}
    assert [entry[2] for entry in audit_entries(superuser, "confirm")] == ["applied", "changed"]


def test_the_board_lists_what_cannot_be_undone_first_and_says_what_is_missing(omar: Client) -> None:
    page = omar.get("/readiness/").content.decode()
    assert re.findall(r"data-row>([\w.]+)</a>", page) == ["billing.refund", "ledger.post", "mail.send"]
    body = text(omar.get("/readiness/"))
    assert "No-go billing.refund Irreversible · Billing" in body
    assert "This was not checked yet." in body
    assert "It is no certificate" in body
    one = text(omar.get(REFUND))
    assert len(re.findall(r"\d\. [A-Z]", one)) == 9
    assert omar.get("/readiness/?type=absent").status_code == 404


def test_the_inventory_names_risk_drill_and_verdict_and_can_be_handed_in(omar: Client, superuser: Any) -> None:
    superuser.execute(
        "INSERT INTO drill (drill_id, fault, job_type, fingerprint, passed, says, place, ended_at)"
        " VALUES (gen_random_uuid(), 'kill', 'ledger.post', 'old', true, 'x', 'staging', clock_timestamp())"
    )
    names = ("billing.refund", "ledger.post", "mail.send")
    page = " ".join(text(omar.get("/job-types/", {"type": name})) for name in names)
    assert "Irreversible. Nobody can undo a duplicate" in page
    assert "Reversible. Somebody can undo" in page
    assert re.search(r"No-go [^.]*it needs a drill", page)
    assert re.search(r"Last drill passed 0 s ago|Last drill passed \d+ s ago, in staging", page)
    answer = omar.get("/job-types/job-types.csv")
    assert re.search(r'filename="job-types-\d{4}-\d\d-\d\d\.csv"', answer["Content-Disposition"])
    rows = list(csv.reader(io.StringIO(answer.content.decode())))
    assert rows[0][0].startswith("Job types as of ")
    assert "no certificate" in rows[2][0]
    assert [row[1:3] for row in rows[5:]] == [
        [name, "no-go"] for name in ("billing.refund", "ledger.post", "mail.send")
    ]


def test_the_overview_says_in_one_line_what_must_be_confirmed_again(omar: Client, superuser: Any) -> None:
    send(omar, form(omar))
    assert "confirmed again" not in text(omar.get("/"))
    superuser.execute("UPDATE statement SET expires_on = (clock_timestamp() AT TIME ZONE 'UTC')::date + 9")
    body = text(omar.get("/"))
    assert re.search(r"\d+ attestations about 3 job types must be confirmed again\. The first expires on ", body)
    assert "Next: Billing, Finance." in body


def check_now(client: Client, address: str) -> dict[str, str]:
    """The fields of the button "Check now"."""
    (found,) = re.findall(
        r'action="/readiness/prove/"[^>]*>(.*?)</form>', client.get(address).content.decode(), re.DOTALL
    )
    return dict(re.findall(r'name="(token|job_type)" value="([^"]*)"', found))


def test_check_now_lets_workers_check_again_and_leads_back(omar: Client, jobs: tuple[str, str], superuser: Any) -> None:
    def asked() -> set[str]:
        rows = superuser.execute("SELECT job_type FROM check_round WHERE asked_at IS NOT NULL").fetchall()
        return {name for (name,) in rows}

    superuser.execute("INSERT INTO check_round (job_type) VALUES ('billing.refund'), ('ledger.post')")
    fields = check_now(omar, REFUND)
    answer = omar.post("/readiness/prove/", fields)
    assert (answer.status_code, answer["Location"]) == (303, REFUND)
    assert "The results appear here within seconds." in text(omar.get(REFUND))
    assert asked() == {"billing.refund"}
    of_another_form = {**fields, "job_type": ""}
    assert omar.post("/readiness/prove/", of_another_form).status_code == 422
    omar.post("/readiness/prove/", check_now(omar, "/readiness/"))
    assert asked() == {"billing.refund", "ledger.post"}

    fields = check_now(omar, "/readiness/?type=mail.send")
    superuser.execute("DELETE FROM job_type WHERE name = 'mail.send'")
    assert omar.post("/readiness/prove/", fields).status_code == 404
    otto = signed_in(add_person("otto", jobs[0]))
    assert "/readiness/prove/" not in otto.get("/readiness/").content.decode()
