"""The dashboard's statements about owners, duplicate risk and problems, and the promises that it must never make."""

import re
from html import unescape
from typing import Any

import pytest
from django.test import Client

from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.features.readiness.board import MEANS, MEANS_NOT
from fencewatch.workitems.states import DUPLICATE_RISK, State, Target
from tests.factories.actions import age_items
from tests.factories.items import add_job_type, claim_one, let_leases_run_out, make_item
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in

PROMISE = re.compile(r"exactly[ -]once|never (runs? |happens? |sent )?twice|no duplicates|guarantee", re.IGNORECASE)
OWNERS = {
    State.SUCCEEDED: None,
    State.FAILED_TERMINAL: "billing (service owner)",
    State.UNKNOWN: "On-call, with payments",
    State.QUARANTINED: "checkout (producer team)",
    State.CLAIMED: "Workers, automatically",
    State.QUEUED: "Workers, automatically",
}


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Client:
    return signed_in(add_person("ada", tenants[0]))


def test_an_items_page_names_the_owner_of_the_next_step_in_every_state(ada: Client, tenants: tuple[str, str]) -> None:
    add_job_type()
    assert set(OWNERS) == set(State)
    for state, owner in OWNERS.items():
        digest = make_item(state, tenants[0], state).op_digest.hex()
        assert (f"Who: {owner}." if owner else "None. It has ended") in text(ada.get(f"/work/{digest}/")), state


def test_pages_name_the_risk_of_an_items_own_target_and_promise_no_more(ada: Client, tenants: tuple[str, str]) -> None:
    risks = {target: risk.format(window="24 h") for target, risk in DUPLICATE_RISK.items()}
    for target in Target:
        attempts = 1 if target in (Target.D, Target.F) else 3
        more = {"side_effect": "idempotent"} if target == Target.E else {}
        name = add_job_type(f"test.{target.lower()}", target=target, max_attempts=attempts, ceiling=attempts, **more)
        digest = make_item(State.UNKNOWN, tenants[0], name, job_type=name).op_digest.hex()
        page = unescape(text(ada.get(f"/work/{digest}/")))
        assert [of for of, risk in risks.items() if risk in page] == [target]
        assert PROMISE.findall(page) == [], target
    details = (f"/job-types/?type=test.{target.lower()}" for target in risks)
    for address in ("/", "/work/", "/job-types/", *details, "/job-types/job-types.csv", "/readiness/"):
        answer = ada.get(address)
        assert answer.status_code == 200
        assert PROMISE.findall(text(answer)) == [], address


def test_the_board_says_what_a_go_means_and_what_it_does_not(ada: Client) -> None:
    add_job_type()
    page = unescape(text(ada.get("/readiness/")))
    assert MEANS in page
    assert MEANS_NOT in page


def test_the_overview_shows_stalled_work_the_age_of_unknown_work_and_both_rates(
    ada: Client, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0], "unknown")
    age_items(superuser, seconds=20 * 60)
    make_item(State.QUARANTINED, tenants[0], "quarantined")
    make_item(State.CLAIMED, tenants[0], "taken over")
    let_leases_run_out(superuser)
    claim_one("another")
    let_leases_run_out(superuser)
    count()
    count()
    page = text(ada.get("/"))
    assert "Stalled 1 oldest" in page
    assert "Oldest unknown 20 min 1 item, over limit 15 min" in page
    assert "Takeover rate 1 of 4 in 1 h" in page
    assert "Quarantine rate 1 of 2 in 1 h" in page
