"""GET requests to action URLs, as from the address bar, a shared link or the redirect after sign-in."""

import re
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from django.test import Client
from django.urls import reverse

from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ITEM_VERBS
from tests.factories.items import add_job_type, make_item
from tests.factories.people import PASSWORD, add_person, digest_of, signed_in

ON_ITEM = [("act", verb) for verb in ITEM_VERBS] + [("request", verb) for verb in ITEM_VERBS]
ERASURE = "/data/erasures/0b9a9b0e-7e0e-4f0e-9b4e-0a1f5f6f7a8b/"
ELSEWHERE = {
    "/requests/agree/": "/requests/",
    "/job-types/hold/": "/job-types/",
    "/job-types/release-hold/": "/job-types/",
    "/batches/new/": "/work/",
    "/batches/0b9a9b0e-7e0e-4f0e-9b4e-0a1f5f6f7a8b/start/": "/batches/0b9a9b0e-7e0e-4f0e-9b4e-0a1f5f6f7a8b/",
    "/data/erase/": "/data/",
    "/data/hold/": "/data/",
    "/data/hold/1/lift/": "/data/",
    f"{ERASURE}agree/": ERASURE,
    "/audit/export/": "/audit/",
    "/audit/reviews/2026-Q1/sign-off/": "/audit/reviews/2026-Q1/",
    "/sign-out/": "/",
    "/sign-out/?next=https://elsewhere.example/": "/",
}


@pytest.fixture
def digest(tenants: tuple[str, str]) -> str:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    return digest_of(tenants[0])


def everything(superuser: Any) -> list[Any]:
    """The rows that an action would change or add."""
    tables = ("work_item", "work_event", "audit_entry", "action_token", "job_type")
    return [superuser.execute(f"SELECT * FROM {table} ORDER BY 1, 2").fetchall() for table in tables]


@pytest.mark.parametrize("method", ["get", "head"])
def test_a_get_of_an_items_action_url_redirects_to_the_item_and_changes_nothing(
    digest: str, tenants: tuple[str, str], superuser: Any, method: str
) -> None:
    client, before = signed_in(add_person("ada", tenants[0])), everything(superuser)
    for name, verb in ON_ITEM:
        address = reverse(name, args=[digest, verb])
        answer = getattr(client, method)(address, {"next": "https://elsewhere.example/"})
        assert (answer.status_code, answer["Location"]) == (302, f"/work/{digest}/"), address
    assert everything(superuser) == before


@pytest.mark.parametrize("method", ["get", "head"])
def test_a_get_of_any_other_action_url_redirects_to_the_page_of_its_form(
    digest: str, superuser: Any, method: str
) -> None:
    client, before = signed_in(add_person("omar", None)), everything(superuser)
    for address, page in ELSEWHERE.items():
        answer = getattr(client, method)(address)
        assert (answer.status_code, answer["Location"]) == (302, page), address
    assert client.get("/").status_code == 200  # still signed in
    assert everything(superuser) == before


def test_a_user_who_may_not_see_the_item_gets_the_same_404_from_its_action_url(
    digest: str, tenants: tuple[str, str]
) -> None:
    client = signed_in(add_person("sol", tenants[1]))

    def seen(of: str) -> tuple[int, bytes]:
        answer = client.get(f"/work/{of}/verdict/", follow=True)
        return answer.status_code, re.sub(rb'csrfmiddlewaretoken" value="[^"]+', b"", answer.content)

    assert seen(digest) == seen("0" * 64)
    assert seen(digest)[0] == 404


def test_signing_in_on_the_way_leads_to_the_item_and_not_to_its_action_url(
    digest: str, tenants: tuple[str, str]
) -> None:
    add_person("ada", tenants[0])
    client = Client()
    asked = client.get(f"/work/{digest}/verdict/", follow=True)
    assert asked.redirect_chain[-1] == (f"/sign-in/?next=/work/{digest}/verdict/", 302)
    landed = client.post(asked.redirect_chain[-1][0], {"username": "ada", "password": PASSWORD}, follow=True)
    assert landed.redirect_chain[-1] == (f"/work/{digest}/", 302)
    assert landed.status_code == 200


def test_a_form_sent_after_the_session_ended_leads_back_to_its_page() -> None:
    for address, page in ELSEWHERE.items():
        if not address.startswith("/sign-out/"):
            asked = urlsplit(Client().post(address)["Location"])
            assert (asked.path, parse_qs(asked.query)["next"]) == ("/sign-in/", [page])


@pytest.mark.parametrize("method", ["put", "delete", "patch"])
def test_a_method_that_no_page_takes_is_refused_with_a_page(digest: str, tenants: tuple[str, str], method: str) -> None:
    client = signed_in(add_person("ada", tenants[0]))
    for address in (f"/work/{digest}/verdict/", f"/work/{digest}/", "/sign-out/", *ELSEWHERE):
        answer = getattr(client, method)(address)
        assert answer.status_code == 405
        assert "Nothing was done" in answer.content.decode(), address
