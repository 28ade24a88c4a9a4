"""The dashboard and a host project, served by ASGI, leave each other alone."""

import io
import json
import re
import zipfile
from collections.abc import Iterator
from typing import Any

import httpx
import pytest
from django.conf import settings
from django.utils.csp import build_policy

from fencewatch.workitems.db.tenancy import MEMBER_ROLES, add_membership
from fencewatch.workitems.states import State
from tests.dashboard.mounted import difficult_host
from tests.factories import provider_files
from tests.factories.audit_log import seal_and_publish
from tests.factories.items import add_job_type, guard_off, make_item
from tests.factories.mounted_pages import crawl, follow, submit
from tests.factories.people import add_person, digest_of
from tests.fixtures.cluster import Cluster
from tests.fixtures.mounted import Mounted, make_project

pytestmark = [pytest.mark.programs, pytest.mark.long]
NORTH = "tenant-north"


@pytest.fixture(scope="module")
def site(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mounted]:
    with cluster.database() as database:
        folder = tmp_path_factory.mktemp("host")
        made = make_project(cluster, database, folder, prefix="/intern/geld", settings=difficult_host.SETTINGS)
        made.append("mysite/own.py", difficult_host.OWN)
        made.append("mysite/urls.py", difficult_host.URLS)
        for name in difficult_host.TEMPLATES:
            made.append(f"templates/{name}", "OF THE HOST")
        add_job_type()
        for state in (State.UNKNOWN, State.QUARANTINED, State.SUCCEEDED):
            make_item(state, NORTH, state)
        with guard_off(database.superuser):
            database.superuser.execute("UPDATE work_item SET enqueued_at = '2025-03-04 22:15Z', fence = 1234")
        with made.serving(asgi=True):
            yield made


@pytest.fixture(scope="module")
def ada(site: Mounted) -> httpx.Client:
    user = add_person("ada")
    for role in MEMBER_ROLES:
        add_membership(user_id=user.pk, tenant_id=None, role=role)
    seal_and_publish()
    return site.client(user)


@pytest.fixture(scope="module")
def visited(site: Mounted, ada: httpx.Client) -> dict[str, Any]:
    return crawl(ada, site.prefix)


def test_every_page_works_with_its_own_templates_and_headers(site: Mounted, visited: dict[str, Any]) -> None:
    assert {"/", "/work/*/", "/people/*/", "/account/", "/audit/", "/trends/"} <= visited.keys()
    assert {kind: page.status_code for kind, page in visited.items() if page.is_error} in ({}, {"/health/": 503})
    assert "Traceback" not in site.log
    for page in visited.values():
        assert "OF THE HOST" not in page.text, page.url
        assert page.headers["Content-Security-Policy"] == build_policy(settings.SECURE_CSP)
        assert "Content-Security-Policy-Report-Only" not in page.headers
        assert page.headers["X-Frame-Options"] == "DENY"
        assert page.headers["Content-Language"] == "en-gb"


def test_the_host_stays_as_it_was(site: Mounted, ada: httpx.Client, visited: dict[str, Any]) -> None:
    assert ada.get("/api/v1/openapi.json").status_code == 200
    assert ada.get(f"{site.origin}/changes/").json() == {}
    left = {page.headers["Left"] for page in visited.values()}
    assert list(map(json.loads, left)) == [["de", "Asia/Kolkata", "/own-work/", "ada", "sqlite", {}]]
    assert ada.get(f"{site.origin}/links/").json() == {"item": "/intern/geld/work/ab12/"}


def test_an_item_shows_utc_and_takes_an_action(ada: httpx.Client) -> None:
    page = ada.get(f"/work/{digest_of(NORTH, State.UNKNOWN)}/")
    assert re.search(r'First seen</dt><dd><time [^>]*title="[^"]*22:15[^"]*UTC"', page.text)
    assert 'name="fence" value="1234"' in page.text
    assert "data-applied" in follow(ada, submit(ada, page, "/reconcile/")).text


def test_a_message_arrives_and_a_date_is_english_and_in_utc(site: Mounted, ada: httpx.Client) -> None:
    site.add_user("eva")
    right = {"role": "viewer", "tenant": "all", "until": "2999-03-01"}
    given = follow(ada, submit(ada, ada.get("/people/add/"), "/people/add/", name="eva", **right))
    assert "data-applied>eva has these roles" in given.text
    made = submit(ada, ada.get("/people/invitations/"), "/people/invitations/", label="Omar", **right)
    visitor = site.client()
    secret = re.findall(r"/link/#([\w-]+)", made.text)[0]
    assert (
        "1 Mar 2999, 00:00 UTC" in follow(visitor, submit(visitor, visitor.get("/link/"), "/link/", secret=secret)).text
    )


def test_a_viewer_chooses_a_zone_whatever_the_hosts_is(ada: httpx.Client) -> None:
    assert "Times in UTC" in ada.get("/work/").text
    follow(ada, submit(ada, ada.get("/account/"), "/account/", time_zone="Asia/Kathmandu"))
    assert "UTC+05:45</time>" in ada.get("/work/").text
    assert "since=2026-03-01T00:00Z" in ada.get("/work/?since=2026-03-01T05:45&zone=Asia/Kathmandu").headers["Location"]
    ada.cookies.delete("fencewatch_zone")


def test_errors_get_the_dashboards_pages(site: Mounted, ada: httpx.Client) -> None:
    missing, forged = ada.get("/nothing/"), ada.post("/sign-out/")
    assert (missing.status_code, forged.status_code) == (404, 403)
    assert all("Fencewatch" in page.text for page in (missing, forged))
    assert ada.get("/work?state=unknown").headers["Location"] == f"{site.prefix}/work/?state=unknown"


def test_the_api_asks_for_a_token_although_the_host_requires_a_sign_in(site: Mounted) -> None:
    assert site.client().get("/api/v1/items").status_code == 401


def test_a_sign_in_does_not_count_for_an_impersonated_user(site: Mounted, ada: httpx.Client) -> None:
    site.adopt(add_person("ben", None, role="administrator"))
    assert "Create link" in ada.get("/people/invitations/").text
    assert "Confirm your sign-in" in ada.get("/people/invitations/", headers={"Impersonate": "ben"}).text


def test_a_file_goes_up_and_a_stream_comes_down(ada: httpx.Client) -> None:
    page = ada.get("/reports/")
    file = provider_files.provider_file([provider_files.line("a")])
    assert follow(ada, submit(ada, page, "/reports/", type="test.job", end="yes", files={"file": file})).is_success
    export = submit(ada, ada.get("/audit/"), "/audit/export/", format="jsonl")
    assert "Content-Length" not in export.headers
    assert zipfile.ZipFile(io.BytesIO(export.content)).testzip() is None
