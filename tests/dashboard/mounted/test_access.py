"""Access to a mounted dashboard: the host project authenticates, and memberships authorise."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from fencewatch.dashboard import urls
from fencewatch.dashboard.people import tokens
from fencewatch.workitems.states import State
from tests.factories.account_page import secret_on
from tests.factories.items import add_job_type, make_item
from tests.factories.mounted_pages import follow, submit
from tests.factories.page_forms import text
from tests.factories.people import PASSWORD, add_person, digest_of
from tests.fixtures.cluster import Cluster
from tests.fixtures.mounted import SIGN_IN, Mounted, make_project

pytestmark = pytest.mark.programs
NORTH, SOUTH = "tenant-north", "tenant-south"
TOKEN = {"label": "cron", "scope": "act", "days": "7"}
ONLY_STAND_ALONE = {
    *("sign-in", "account-password", "account-end-session", "account-end-sessions", "person-password-link"),
    *("sign-in-code", "second-factor", "second-factor-renew", "second-factor-off", "second-factor-reset"),
    *("oidc-start", "oidc-confirm", "oidc-callback", "oidc-link"),
}


@pytest.fixture(scope="module")
def site(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mounted]:
    with (
        cluster.database() as database,
        make_project(cluster, database, tmp_path_factory.mktemp("host")).serving() as served,
    ):
        add_job_type()
        for tenant in (NORTH, SOUTH):
            make_item(State.UNKNOWN, tenant)
        yield served


def sql(site: Mounted, statement: str, *parameters: Any) -> Any:
    return site.database.superuser.execute(statement.encode(), parameters)


def sign_in(site: Mounted, client: Any, name: str) -> None:
    sent = client.post(site.origin + SIGN_IN, data={"username": name, "password": PASSWORD})
    assert sent.status_code == 302
    del client.headers["X-CSRFToken"]  # the sign-in has replaced it


def test_a_visitor_is_sent_to_the_hosts_sign_in_and_back(site: Mounted) -> None:
    client = site.client()
    assert client.get("/work/?state=unknown").headers["Location"] == f"{SIGN_IN}?next=/ops/work/%3Fstate%3Dunknown"
    poll = client.get("/", headers={"HX-Request": "true", "HX-Current-URL": f"{site.url}/"})
    assert (poll.status_code, poll.headers["HX-Redirect"]) == (401, f"{SIGN_IN}?next=/ops/")


def test_a_superuser_has_no_right_and_gets_no_account_by_a_visit(site: Mounted) -> None:
    client = site.client(site.add_user("root", is_superuser=True))
    assert client.get(f"{site.origin}/admin/").status_code == 200
    for path in ("/", "/people/", "/account/", "/audit/", f"/work/{digest_of(NORTH)}/"):
        page = client.get(path)
        assert (page.status_code, "You have no role" in page.text) == (403, True)
    assert client.post("/account/tokens/", data=TOKEN).status_code == 403
    assert not sql(site, "SELECT FROM fencewatch.auth_user WHERE username = 'root'").rowcount


def test_a_name_alone_does_not_lead_to_an_account(site: Mounted) -> None:
    add_person("namesake", None)
    assert site.client(site.add_user("namesake")).get("/").status_code == 403


def test_a_member_acts_in_their_tenant_under_the_restricted_roles(site: Mounted) -> None:
    ada = add_person("ada", NORTH)
    client = site.client(ada)
    assert client.get(f"/work/{digest_of(SOUTH)}/").status_code == 404
    page = client.get(f"/work/{digest_of(NORTH)}/")
    client.headers["X-Request-ID"] = "chosen by the client"
    assert submit(client, page, "/reconcile/", csrfmiddlewaretoken="x" * 32).status_code == 403
    assert "data-applied" in follow(client, submit(client, page, "/reconcile/")).text
    [(entry,)] = sql(site, "SELECT to_jsonb(e) FROM audit_entry e WHERE actor = %s", ada.pk).fetchall()
    assert entry["verb"] == "reconcile"
    assert entry["request_id"] not in (None, "", "chosen by the client")
    pages = "SELECT usename FROM pg_stat_activity WHERE application_name = 'fencewatch web' AND datname = %s"
    assert set(sql(site, pages, site.database.name)) == {("fencewatch_web",)}


def test_an_administrator_gives_a_role_to_a_user_without_a_password_and_closes_the_account(site: Mounted) -> None:
    alma = site.client(add_person("alma", None, role="administrator"))
    sso = site.client(site.add_user("sso", has_password=False))
    given = submit(alma, alma.get("/people/add/"), "/people/add/", name="sso", role="viewer", tenant="all")
    page = follow(alma, given)
    assert sso.get("/work/").status_code == 200
    assert submit(alma, page, "/change/", change="close").status_code == 303
    assert sso.get("/work/").status_code == 403


@pytest.mark.parametrize("change", ["is_active = false", "password = 'md5$new$hash'"])
def test_the_hosts_change_ends_sessions_and_tokens(site: Mounted, change: str) -> None:
    user = add_person(change.split()[0], NORTH)
    client, script = site.client(user), site.client()
    script.headers["Authorization"] = f"Bearer {tokens.make(user=user, label='cron', days=1)}"
    assert (client.get("/work/").status_code, script.get("/api/v1/items").status_code) == (200, 200)
    sql(site, f"UPDATE public.auth_user SET {change} WHERE username = %s", user.username)
    assert (client.get("/work/").status_code, script.get("/api/v1/items").status_code) == (302, 401)


def test_a_token_needs_a_recent_sign_in_to_the_host_and_the_api_takes_no_session(site: Mounted) -> None:
    user = add_person("tess", SOUTH)
    for seconds_ago in (None, 660):
        client = site.client(user, seconds_ago=seconds_ago)
        asked = follow(client, client.post("/account/tokens/", data=TOKEN))
        assert "Sign in again" in text(asked)
    left = submit(client, asked, "/sign-in/confirm/")
    assert left.headers["Refresh"] == f"0; url={SIGN_IN}?next=/ops/account/%23tokens"
    assert client.get("/account/").status_code == 302

    sign_in(site, client, "tess")
    secret = secret_on(submit(client, client.get("/account/"), "/account/tokens/", **TOKEN))
    assert client.get("/api/v1/items").status_code == 401
    script = site.client()
    script.cookies.clear()
    script.headers = {"Authorization": f"Bearer {secret}"}  # type: ignore[assignment]
    item = script.get(f"/api/v1/items/{digest_of(SOUTH)}").json()
    body = {"state": item["state"], "fence": item["fence"], "reason": "the host is gone"}
    done = script.post(f"/api/v1/items/{digest_of(SOUTH)}/reconcile", json=body, headers={"Idempotency-Key": "one"})
    assert (done.status_code, "Set-Cookie" in done.headers) == (200, False), done.text
    assert script.get("/api/v1/openapi.json").json()["servers"][0]["url"].startswith("/ops")


def test_a_job_type_can_demand_a_recent_sign_in_to_the_host(site: Mounted) -> None:
    make_item(State.UNKNOWN, NORTH, "strict", job_type=add_job_type("test.strict", recent_sign_in_seconds=300))
    user, path = add_person("rita", NORTH), f"/work/{digest_of(NORTH, 'strict')}/"
    for seconds_ago, status in ((None, 403), (360, 403), (0, 303)):
        client = site.client(user, seconds_ago=seconds_ago)
        assert submit(client, client.get(path), "/reconcile/").status_code == status


def test_there_is_no_second_way_to_sign_in(site: Mounted) -> None:
    code = "import json; from fencewatch.dashboard.mounted.routes import urlpatterns as u; print(json.dumps([one.name for one in u]))"
    mounted = set(json.loads(site.run("manage.py", "shell", "--verbosity", "0", "-c", code)))
    assert {route.name for route in urls.urlpatterns} - mounted == ONLY_STAND_ALONE
    assert site.client().post("/sign-in/", data={"username": "ada", "password": PASSWORD}).status_code == 404


def test_static_files_are_cached_only_under_their_own_version(site: Mounted) -> None:
    client = site.client()
    version = client.get("/nothing/").text.partition("/ops/static/")[2].partition("/")[0]
    assert "immutable" in client.get(f"/static/{version}/css/tokens.css").headers["Cache-Control"]
    assert client.get(f"/static/{'0' * 12}/css/tokens.css").headers["Cache-Control"] == "no-store"
    assert client.get(f"/static/{version}/%2e%2e/version.py").status_code == 404


def test_an_account_from_before_the_mount_is_no_successor_of_the_last_administrator(site: Mounted) -> None:
    former = add_person("first-user", None, role="administrator")
    last = add_person("last-administrator", None, role="administrator")
    others = "DELETE FROM fencewatch.membership WHERE role = 'administrator' AND user_id NOT IN (%s, %s)"
    sql(site, others, former.pk, last.pk)
    removal = {"change": "take", "right": "administrator:all", "reason": "tidying"}
    with site.client(last) as client:
        assert client.post(f"/people/{last.pk}/change/", data=removal).status_code == 409
        assert "not an account of your project" in client.get(f"/people/{former.pk}/").text
        assert client.post(f"/people/{former.pk}/change/", data=removal).status_code in (302, 303)


def test_the_people_pages_claim_no_last_sign_in(site: Mounted) -> None:
    user = add_person("signs-in-elsewhere", NORTH, role="administrator")
    with site.client(user) as client:
        for path in ("/people/", f"/people/{user.pk}/"):
            shown = client.get(path).text
            assert "Project account" in shown
            assert "Last sign-in" not in shown
