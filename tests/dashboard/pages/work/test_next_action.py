"""An item's page shows what can be done, and says each reason against the rest once."""

import html
import re
from dataclasses import replace
from typing import Any

import pytest

from fencewatch.dashboard.pages.common.action_forms import ActionForm
from fencewatch.dashboard.pages.work.refusals import refusals
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.operations.messages import _BECAUSE
from fencewatch.workitems.queries.work.next_step import Step
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import VERBS
from tests.factories import reconciles
from tests.factories.actions import act_on, reconcile_with
from tests.factories.items import add_job_type, make_item, parked, run_out
from tests.factories.late_outcomes import frozen
from tests.factories.page_forms import form_on, press, text
from tests.factories.people import add_person, digest_of, signed_in

SENTENCES = {one for message in _BECAUSE.values() for one in re.findall(r"\S.*?\.(?= |$)", message)}


def repeated(response: Any) -> list[str]:
    said = html.unescape(text(response))
    return [sentence for sentence in SENTENCES if said.count(sentence) > 1]


@pytest.mark.parametrize("state", State)
def test_no_refusal_is_said_twice_in_any_state_to_any_role(state: State, tenants: tuple[str, str]) -> None:
    add_job_type()
    make_item(state, tenants[0])
    person = add_person("ada", tenants[0], role="viewer")
    for role in ("approver", "operator"):
        add_membership(user_id=person.pk, tenant_id=tenants[0], role=role)
        page = signed_in(person).get(f"/work/{digest_of(tenants[0])}/")
        assert repeated(page) == []
        assert page.text.count('class="verb closed') <= 1


def test_no_combination_of_reasons_repeats_or_loses_a_sentence() -> None:
    forms = [ActionForm(verb=replace(VERBS["redrive"], code=code), why_not=why) for code, why in _BECAUSE.items()]
    step = Step(code="elsewhere", owner="", barred=tuple((code, code) for code in list(_BECAUSE)[::3]))
    barred, others = refusals(step, forms, [("Revoke", why) for why in _BECAUSE.values()])
    assert barred
    said = [one for refusal in (*barred, *others) for one in re.findall(r"\S.*?\.(?= |$)", refusal.why)]
    assert sorted(said) == sorted(SENTENCES)


def test_a_running_reconcile_is_one_reason_for_four_actions_also_after_a_refused_form(tenants: tuple[str, str]) -> None:
    claim, ada = parked(tenants[0]), add_person("ada", tenants[0])
    client, digest = signed_in(ada), digest_of(tenants[0])
    act_on(ada, "reconcile", claim)
    page = client.get(f"/work/{digest}/")
    assert reconciles.take() is not None
    running = client.get(f"/work/{digest}/")
    assert "Reconcile, Run again, Record verdict, Cancel A reconcile is running." in text(running)
    assert "next-action" not in running.text
    refused = press(client, digest, "verdict", form_on(page.text, "verdict"))
    assert text(running).count("A reconcile is running") == text(refused).count("A reconcile is running") == 1


@pytest.mark.parametrize(
    ("verdict", "primary"), [(None, "reconcile"), ("did_not_happen", "redrive"), ("cannot_tell", "verdict")]
)
def test_an_unknown_item_leads_with_its_next_action(verdict: str, primary: str, tenants: tuple[str, str]) -> None:
    claim, ada = parked(tenants[0]), add_person("ada", tenants[0])
    if verdict:
        reconcile_with(ada, claim, verdict)
    page = signed_in(ada).get(f"/work/{digest_of(tenants[0])}/")
    assert re.findall(r'<details class="verb ([^"]*)"', page.text)[0] == f"verb-{primary} next-action"
    assert repeated(page) == []


def test_a_wait_that_ends_by_itself_is_the_next_step(tenants: tuple[str, str]) -> None:
    parked(tenants[0], target="D", max_attempts=1, reconciles=False, settle_seconds=600)
    page = signed_in(add_person("ada", tenants[0])).get(f"/work/{digest_of(tenants[0])}/")
    assert re.search(r"Next step .* Wait for the settle time, until \d", text(page))
    assert repeated(page) == []


def test_a_worker_in_the_history_leads_to_its_items(tenants: tuple[str, str]) -> None:
    claim = parked(tenants[0])
    page = signed_in(add_person("ada", tenants[0])).get(f"/work/{digest_of(tenants[0])}/").text
    history = page[page.index('<ol class="timeline"') :].partition("</ol>")[0]
    assert f'href="/work/?worker={claim.worker.replace("/", "%2F")}">{claim.worker}</a>' in history


def test_no_page_suggests_a_new_operation_where_the_work_may_be_done(tenants) -> None:
    run_out(tenants[0], target="E")
    client, digest = signed_in(add_person("ada", tenants[0])), digest_of(tenants[0])
    assert "Fix the cause, then run it again." in text(client.get(f"/work/{digest}/"))
    add_job_type(target="C", redrive_failed=True)
    step = text(client.get(f"/work/{digest}/")).partition("Next step")[2].partition("Cancel ends it")[0]
    assert "Check in the other system whether its work was done." in step
    assert "new operation" not in step


def test_an_item_that_was_closed_as_unresolved_still_names_the_worker_that_may_act(tenants, superuser) -> None:
    claim, ada = frozen(tenants[0], superuser), add_person("ada", tenants[0])
    assert act_on(ada, "verdict", claim, verdict="cannot_tell").outcome == "applied"
    assert "An earlier worker may still be alive" in text(signed_in(ada).get(f"/work/{digest_of(tenants[0])}/"))


def test_one_item_that_cannot_run_again_makes_no_button_that_cancels_its_whole_cause(tenants) -> None:
    ada, oldest = add_person("ada", tenants[0]), parked(tenants[0], max_attempts=1, ceiling=1)
    reconcile_with(ada, oldest, "did_not_happen")
    client, cause = signed_in(ada), "/causes/?state=unknown&type=test.job"
    assert "Cancel these items" in text(client.get(cause))
    make_item(State.UNKNOWN, tenants[0], "op-2")
    assert "Open the item" in text(client.get(cause))
    assert "Cancel these items" not in client.get(cause).text.partition('id="other-actions"')[0] + text(client.get("/"))
