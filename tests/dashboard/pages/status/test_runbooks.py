"""The dashboard serves the runbooks, and links each problem to the right one."""

import re
from collections.abc import Iterator

import pytest
from django.test import Client
from django.urls import reverse, set_script_prefix

from fencewatch.workitems.features.alerting.runbooks import runbooks
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.page_forms import form_on, press
from tests.factories.people import add_person, digest_of, signed_in

OWN = "https://wiki.example/payouts?a=1&b=2"


@pytest.fixture
def client(tenants: tuple[str, str]) -> Client:
    add_job_type()
    return signed_in(add_person("noor", tenants[0]))


@pytest.fixture
def sub_path() -> Iterator[str]:
    set_script_prefix("/ops/")
    yield "/ops/"
    set_script_prefix("/")


def body_of(client: Client, address: str) -> str:
    answer = client.get(address)
    assert answer.status_code == 200, address
    return answer.content.decode()


def test_each_link_of_each_runbook_leads_to_a_page(client: Client) -> None:
    listed = body_of(client, reverse("runbooks"))
    links = set(re.findall(r'href="(/[^"#]*)', listed.partition("<article")[2].partition("</article>")[0]))
    assert len(links) == len(runbooks()) - 1
    for link in links:
        article = body_of(client, link).partition("<article")[2].partition("</article>")[0]
        assert '<h2 id="what-to-do">What to do</h2>' in article
        assert not re.search(r"\]\(|\*\w|\.md\b", article), f"{link} shows Markdown"
        links = links | set(re.findall(r'href="(/[^"#]*)', article))
    assert {reverse("workers"), reverse("job-types"), reverse("overview")} <= links
    for link in links:
        assert client.get(link).status_code in (200, 403), link  # the audit log is for auditors


def test_the_links_work_below_a_path(client: Client, sub_path: str) -> None:
    article = body_of(client, "/runbooks/many-unknown/").partition("<article")[2]
    assert f'href="{sub_path}runbooks/unknown-too-long/"' in article
    assert f'href="{sub_path}job-types/"' in article


def test_a_runbook_that_does_not_exist_is_missing_and_strangers_sign_in_first(client: Client) -> None:
    assert client.get("/runbooks/no-such-thing/").status_code == 404
    assert client.get("/runbooks/README/").status_code == 404
    assert Client().get("/runbooks/no-worker/")["Location"].startswith(reverse("sign-in"))


def test_the_link_of_an_alert_leads_on_to_the_runbook_of_its_job_type(client: Client) -> None:
    address = "/runbooks/many-unknown/?type=test.job"
    assert "payments owns its target system" in body_of(client, address)
    add_job_type(runbook=OWN)
    assert 'href="https://wiki.example/payouts?a=1&amp;b=2" rel="noreferrer">its own runbook</a>' in body_of(
        client, address
    )
    assert "This is about" not in body_of(client, "/runbooks/many-unknown/?type=%00<b>")


def test_what_went_wrong_links_to_the_runbook_of_the_job_type_or_to_ours(
    client: Client, tenants: tuple[str, str]
) -> None:
    for tenant in tenants:
        make_item(State.UNKNOWN, tenant)
    pages = ["/causes/?state=unknown&type=test.job", reverse("item", args=[digest_of(tenants[0], "op-1")])]
    for address in pages:
        assert '<a href="/runbooks/many-unknown/?type=test.job">What to do</a>' in body_of(client, address)
    assert '<a href="/runbooks/no-worker/">What to do</a>' in body_of(client, reverse("overview"))
    add_job_type(runbook=OWN)
    for address in pages:
        assert "What to do for test.job</a>" in body_of(client, address)
    assert 'rel="noreferrer">its own</a>' in body_of(client, f"{reverse('job-types')}?type=test.job")


def test_a_refusal_links_to_the_runbook_if_the_next_step_is_outside(tenants: tuple[str, str]) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    client, digest = signed_in(add_person("otto", tenants[0], role="operator")), digest_of(tenants[0], "op-1")
    form = form_on(body_of(client, f"/work/{digest}/"), "reconcile")
    add_job_type(reconciles=False, no_reconciler_because="the provider ended its look-up")
    body = press(client, digest, "reconcile", form).content.decode()
    refused = body.partition("nothing was done")[2].partition("</p>")[0]
    assert "Fencewatch cannot ask its system." in refused
    assert '<a href="/runbooks/unknown-too-long/?type=test.job">What to do</a>' in refused
