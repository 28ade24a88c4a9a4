"""Every page has a budget for its number of queries and its latency. A new page needs one too."""

import time
from collections.abc import Iterator

import pytest
from django.db import connections
from django.template.base import Template
from django.test import Client
from django.test.utils import CaptureQueriesContext

from fencewatch.workitems.db.tenancy import add_membership, add_tenant
from fencewatch.workitems.states import State
from tests.factories.items import JOB_TYPE, add_job_type, make_item, row
from tests.factories.many_items import fill
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.provider_files import line, provider_file
from tests.factories.routes import page_routes
from tests.fixtures.cluster import TENANTS, Cluster

pytestmark = pytest.mark.xdist_group("budgets")

PLAIN = "/work/find/"
# By the name of its route: a page's address, the most statements, and how many times as long as the plain page it may
# take. That is about twice of what it takes when nothing is shared and no plan is kept. `make bench` measures closely.
BUDGETS = {
    "find": (PLAIN, 10, 2),
    "overview": ("/", 43, 12),
    "trends": ("/trends/?period=month", 16, 8),
    "cause": (f"/causes/?state=unknown&type={JOB_TYPE}", 39, 12),
    "work": ("/work/", 29, 8),
    "item": ("/work/{item}/", 28, 6),
    "inbox": ("/inbox/", 23, 5),
    "group": (f"/inbox/items/?type={JOB_TYPE}&because=why", 18, 12),
    "alarms": ("/alarms/", 13, 4),
    "unlisted": ("/unlisted/", 13, 4),
    "twins": ("/inbox/twins/", 15, 4),
    "requests": ("/requests/", 18, 4),
    "reports": ("/reports/", 14, 8),
    "report": ("{report}", 14, 6),
    "batches": ("/batches/", 14, 4),
    "batch": ("{batch}", 19, 10),
    "job-types": ("/job-types/", 19, 4),
    "readiness": ("/readiness/", 20, 6),
    "cut-overs": ("/cut-over/", 12, 4),
    "workers": ("/workers/", 16, 4),
    "shadow": ("/shadow/", 12, 4),
    "data": ("/data/", 19, 10),
    "erasure": ("{erasure}", 14, 4),
    "runbooks": ("/runbooks/", 11, 4),
    "runbook": ("/runbooks/no-worker/", 11, 6),
    "audit": ("/audit/", 19, 8),
    "rights": ("/audit/rights/", 16, 8),
    "reviews": ("/audit/reviews/", 16, 6),
    "review": ("/audit/reviews/2025-03/", 26, 10),
    "export-ids": ("/work/ids/?state=unknown", 18, 8),
    "entry": ("/audit/1/", 13, 4),
    "account": ("/account/", 16, 8),
    "people": ("/people/", 16, 8),
    "people-add": ("/people/add/", 14, 10),
    "people-invite": ("/people/invitations/", 16, 10),
    "person": ("/people/{person}/", 20, 10),
    "people-confirm": ("/people/confirm/", 20, 10),
    "person-confirm": ("/people/{person}/confirm/", 20, 10),
}
FORMS = {
    *(
        "reveal-many",
        "take",
        "assign",
        "leave",
        "act",
        "request",
        "see-to",
        "decide",
        "report-verdicts",
        "batch-new",
        "batch-decide",
        "hold",
    ),
    *("release_hold", "confirm", "prove", "cut_over", "switch_back", "place-hold", "lift-hold", "erase", "sign-in"),
    *(
        "erasure-start",
        "erasure-agree",
        "erasure-cancel",
        "sign-out",
        *(
            "account-password",
            "account-end-session",
            "account-end-sessions",
            "account-add-token",
            "account-revoke-token",
        ),
        "person-change",
        *("confirm-sign-in", "sign-in-code", "second-factor"),
        *("second-factor-renew", "second-factor-off", "second-factor-reset"),
        *("oidc-start", "oidc-confirm", "oidc-callback", "oidc-link"),
        *("link", "people-revoke-link", "person-password-link", "person-email"),
        "close-double",
        "approval-rule",
        "review-mark",
        "review-sign-off",
        "check-group",
    ),
}
FILES = {
    "health",
    "alive",
    "metrics",
    "report-list",
    "batch-export",
    "inventory-export",
    "erasure-record",
    "audit-export",
    "entry-proof",
    "review-bundle",
}
TRIES = 40  # a busy machine makes single answers slow, so the quickest one counts

type Site = tuple[Client, dict[str, str]]


@pytest.fixture(scope="module")
def site(cluster: Cluster) -> Iterator[Site]:
    """A person with every role, and the address of each page. There are items of every kind, and 200 tenants."""
    with cluster.database() as database:
        north = next(iter(TENANTS))
        types = (add_job_type(), add_job_type("other.job", target="B"), "strange.job")
        make_item(State.UNKNOWN, north)
        fill(database.superuser, rows=8_000, types=types)
        for number in range(200):
            add_tenant(tenant_id=f"tenant-{number}")
        ada = add_person("ada", None)
        for role in ("approver", "auditor", "administrator"):
            add_membership(user_id=ada.pk, tenant_id=None, role=role)
        client = signed_in(ada)
        file, tenant = provider_file([line("a key")]), bytes(row(north)["tenant_digest"]).hex()
        places = {
            "item": digest_of(north),
            "person": add_person("ben", north).pk,
            "batch": client.post("/batches/new/", {"verb": "redrive", "state": "unknown"})["Location"],
            "report": client.post("/reports/", {"type": JOB_TYPE, "file": file, "end": "yes"})["Location"],
            "erasure": client.post("/data/erase/", {"tenant": tenant, "whole": "1"})["Location"],
        }
        yield client, {name: address.format(**places) for name, (address, *_) in BUDGETS.items()}


def seconds(client: Client, address: str) -> float:
    started = time.perf_counter()
    client.get(address)
    return time.perf_counter() - started


def test_every_page_has_a_budget() -> None:
    assert {route.name for route in page_routes()} - FORMS - FILES == set(BUDGETS)


@pytest.mark.parametrize("name", BUDGETS)
def test_a_page_keeps_its_budget(site: Site, name: str) -> None:
    client, address, (_, statements, _) = site[0], site[1][name], BUDGETS[name]
    with CaptureQueriesContext(connections["default"]) as asked:
        assert client.get(address).status_code == (400 if address == PLAIN else 200)
    assert len(asked) <= statements, [query["sql"][:80] for query in asked]


@pytest.mark.bench
@pytest.mark.parametrize("name", BUDGETS)
def test_a_page_keeps_its_latency_beside_the_plain_page(site: Site, name: str) -> None:
    client, address, (_, _, times) = site[0], site[1][name], BUDGETS[name]
    plain = page = float("inf")
    for number in range(TRIES):
        plain, page = min(plain, seconds(client, PLAIN)), min(page, seconds(client, address))
        if number and page <= times * plain:
            break
    assert page / plain <= times


def test_a_list_calls_no_template_for_a_row_or_a_tenant(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    called, render = [], Template._render
    monkeypatch.setattr(Template, "_render", lambda self, context: called.append(self.name) or render(self, context))
    assert site[0].get("/work/").text.count("<tr id=") == 25
    assert 0 < len(called) == len(set(called)) <= 12, called
