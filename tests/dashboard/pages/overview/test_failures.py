"""Failed items stay on the overview until somebody runs them again or cancels them."""

import html
import re

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.queries.overview.causes import NEWEST_FAILURES, SHOWN
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.items import add_job_type, make_item, row, run_out, write_all
from tests.factories.page_forms import form_on, press, start_batch, text
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.worker_reports import report

CAUSE = "/causes/?state=failed_terminal&type=test.job&because=attempts_used_up"


@pytest.fixture
def ada(tenants):
    add_job_type()
    report()
    return signed_in(add_person("ada", tenants[0]))


def batch_form(page, label):
    (form,) = [one for one in re.findall(r"<form.*?</form>", page.text, re.DOTALL) if f">{label}</button>" in one]
    return {name: html.unescape(value) for name, value in re.findall(r'name="(\w+)" value="([^"]*)"', form)}


@pytest.mark.parametrize(
    ("page", "label", "state"), [("/", "Run again", "queued"), (CAUSE, "Cancel these items", "failed_terminal")]
)
def test_the_overview_is_clear_only_after_somebody_has_dealt_with_the_cause(
    ada, tenants, superuser, page, label, state
):
    run_out(tenants[1])
    assert "All clear" in text(ada.get("/"))
    for key in "ab":
        run_out(tenants[0], key)
    assert "All clear" not in text(ada.get("/"))
    start_batch(ada, ada.post("/batches/new/", batch_form(ada.get(page), label)))
    batches.run(3, superuser=superuser)
    assert [row(tenants[0], key)["state"] for key in "ab"] == [state] * 2
    assert "All clear" in text(ada.get("/"))


def test_older_causes_do_not_hide_a_new_failure(ada, tenants):
    for number in range(SHOWN + NEWEST_FAILURES + 2):
        write_all(Verb.FAIL, [make_item(State.CLAIMED, tenants[0], f"op-{number}")], outcome_code=f"code_{number}")
    page = ada.get("/")
    assert f"because=code_{number}" in page.text
    assert "and 2 more" in text(page)


def test_no_page_says_of_a_harmless_job_that_ran_that_it_has_not_acted(ada, tenants):
    run_out(tenants[0], target="E")
    for page in (f"/work/{digest_of(tenants[0])}/", "/work/?state=failed_terminal"):
        assert '"quiet">May have run<' in ada.get(page).text


@pytest.mark.parametrize(
    ("verb", "cautions"),
    [("redrive", ["enqueued a substitute"]), ("abandon", ["can never run again", "claimed items"])],
)
def test_a_preview_warns_of_its_failed_and_running_items(ada, tenants, verb, cautions):
    def warnings():
        page = text(ada.post("/batches/new/", {"verb": verb, "type": "test.job"}, follow=True))
        return [one for one in cautions if one in page]

    make_item(State.UNKNOWN, tenants[0], "unknown")
    assert warnings() == []
    run_out(tenants[0])
    make_item(State.CLAIMED, tenants[0], "runs")
    assert warnings() == cautions


def test_a_success_that_a_lookup_found_says_that_the_job_may_be_unfinished(ada, tenants):
    protocol.complete(make_item(State.CLAIMED, tenants[0]), outcome_code="found_by_look_up")
    assert "code after the call may not have run" in text(ada.get(f"/work/{digest_of(tenants[0])}/"))


def test_the_pages_name_the_missing_option(ada, tenants):
    run_out(tenants[0], redrive_failed=None)
    for page in (CAUSE, f"/work/{digest_of(tenants[0])}/"):
        assert "<code>redrive_failed=True</code>" in ada.get(page).text
    assert "Run again" not in text(ada.get("/"))
    assert "Cancel these items" not in signed_in(add_person("vic", tenants[0], role="viewer")).get(CAUSE).text


def test_a_closed_failure_is_still_called_a_failure(ada, tenants):
    make_item(State.FAILED_TERMINAL, tenants[0])
    page = ada.get(press(ada, digest_of(tenants[0]), "abandon")["Location"])
    assert "Failed: refused. A person has closed it." in text(page)
    assert "not a failure" not in text(page)
    assert [form_on(page.text, verb) for verb in ("abandon", "redrive")] == [None, None]


def test_the_page_of_a_cancelled_job_names_the_worker_that_may_still_act(ada, tenants):
    protocol.begin(make_item(State.CLAIMED, tenants[0]))
    page = ada.get(press(ada, digest_of(tenants[0]), "abandon")["Location"])
    assert "The item is now unknown" in text(page)
    assert "nothing stops its call. The worker host/1/aaaa" in text(page)
