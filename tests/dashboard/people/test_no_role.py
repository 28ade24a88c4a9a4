"""An account without a role sees only that, and its own settings. tests/matrix sends it to every route."""

import gc
import io
import json
import re

import pytest
from django.core.management import CommandError, call_command

from fencewatch.dashboard.pages.audit.export import EXPORTS_AT_ONCE
from fencewatch.workitems.states import State
from tests.factories.actions import audit_entries
from tests.factories.api_client import api_of
from tests.factories.audit_log import seal_and_publish
from tests.factories.items import add_job_type, make_item, row
from tests.factories.people import add_person, signed_in
from tests.factories.reviews import MONTH

POLL = {"HX-Request": "true"}


@pytest.fixture
def claim(tenants):
    add_job_type()
    return make_item(State.CLAIMED, tenants[0])


def links_on(response):
    return set(re.findall(r'(?:<a [^>]*href|action)="(/[^"]*)"', response.text))


@pytest.mark.parametrize(
    "url", ["/", "/job-types/", "/job-types/job-types.csv", "/workers/", "/readiness/", "/runbooks/"]
)
def test_a_page_about_work_says_no_role_and_leads_only_to_the_account(claim, url):
    assert signed_in(add_person("vic", claim.tenant_id, role="viewer")).get(url).status_code == 200
    answer = signed_in(add_person("eve")).get(url)
    assert (answer.status_code, "You have no role" in answer.text) == (403, True)
    assert links_on(answer) == {"/", "/account/", "/account/#time-zone", "/sign-out/"}
    assert [name for name in (claim.job_type, claim.worker) if name in answer.text] == []


def test_the_account_page_hides_a_suspension(claim, monkeypatch):
    monkeypatch.setattr("fencewatch.dashboard.pages.common.rendering._suspensions", lambda _: {"": "restored"})
    pages = [signed_in(user).get("/account/") for user in (add_person("vic", None, role="viewer"), add_person("eve"))]
    assert [(page.status_code, 'id="suspended"' in page.text) for page in pages] == [(200, True), (200, False)]


@pytest.mark.parametrize("change", ["DELETE FROM membership", "UPDATE membership SET ends_at = now()"])
def test_an_open_page_reloads_once_the_last_role_has_ended(claim, superuser, change):
    client = signed_in(add_person("ada", claim.tenant_id))
    assert client.get("/", headers=POLL).status_code == 200
    superuser.execute(change)
    answer = client.get("/", headers=POLL)
    assert (answer.status_code, answer["HX-Refresh"], answer.content) == (403, "true", b"")


@pytest.mark.parametrize("command", [("work", "list"), ("work", "requests"), ("batch", "new", "revoke", "--stalled")])
def test_a_command_does_not_report_that_there_is_no_work(claim, monkeypatch, command):
    monkeypatch.setenv("FENCEWATCH_TOKEN", api_of(add_person("eve")).token)
    with pytest.raises(CommandError, match="no role") as refused:
        call_command(*command)
    assert refused.value.returncode == 4


def test_an_action_is_refused_and_audited(claim, superuser, monkeypatch):
    user, before, out = add_person("eve"), row(claim.tenant_id), io.StringIO()
    monkeypatch.setenv("FENCEWATCH_TOKEN", api_of(user).token)
    with pytest.raises(SystemExit) as ended:
        call_command(
            "work", "revoke", claim.op_digest.hex(), f"--fence={claim.fence}", "--reason=x", "--json", stdout=out
        )
    assert (ended.value.code, json.loads(out.getvalue())["because"]) == (4, "not_permitted")
    assert [entry[:3] for entry in audit_entries(superuser, "revoke")] == [(user.pk, "revoke", "refused")]
    assert row(claim.tenant_id) == before


def test_refused_downloads_leave_the_export_slots_to_auditors(tenants, request):
    gc.disable()  # a refusal's traceback keeps the view's variables until the next collection
    request.addfinalizer(gc.enable)
    seal_and_publish()
    url, form = f"/audit/reviews/{MONTH}/bundle/", {"reason": "yearly audit"}
    eve, auditor = signed_in(add_person("eve")), signed_in(add_person("iris", None, role="auditor"))
    assert {eve.post(url, form).status_code for _ in range(EXPORTS_AT_ONCE + 1)} == {403}
    seal_and_publish()
    answer = auditor.post(url, form)
    assert (answer.status_code, answer.getvalue()[:2]) == (200, b"PK")
