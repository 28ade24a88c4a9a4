"""The dashboard's pages under `fencewatch watch`, which is read-only."""

import re
from collections.abc import Callable
from dataclasses import dataclass

import pytest
from django.test import Client
from django.urls import URLPattern

from fencewatch.dashboard import urls
from fencewatch.dashboard.embedded.watching import MirrorForUsers
from fencewatch.dashboard.watch import urls as watch_urls
from fencewatch.dashboard.watch.views import READ_ONLY_ROUTES
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.table import server
from tests.factories.people import add_person, signed_in
from tests.fixtures.cluster import Database
from tests.mirror.attached import words
from tests.mirror.team import Team

POLL = {"HX-Request": "true"}


@dataclass(frozen=True)
class Watching:
    poll: Callable[[], None]
    said: list[str]
    client: Client
    database: Database

    def text(self, path: str = "/", client: Client | None = None) -> str:
        response = (client or self.client).get(path, follow=True)
        assert response.status_code == 200
        return words(response)

    def tiles(self, client: Client | None = None) -> dict[str, str]:
        page = (client or self.client).get("/").text
        return dict(
            re.findall(
                r'<(?:a|li id="\S+) class="(?:tile )?s-(\w+)[^>]*>.*?<(?:b|strong)>([\d,]+\+?)</', page, re.DOTALL
            )
        )

    def item(self, operation: str) -> str:
        statement = "SELECT encode(op_digest, 'hex') FROM work_item WHERE operation_id = %s"
        ((digest,),) = self.database.superuser.execute(statement, [operation])
        return f"/work/{digest}/"


@pytest.fixture
def watching(database: Database, watch_pages: None, watch) -> Watching:
    watched = watch(limits=dict.fromkeys(LIMITS, 5), scans=False)
    return Watching(watched.scan, watched.said, signed_in(add_person("olga", None)), database)


def test_watch_shows_stuck_work_without_real_ids_and_says_how_to_act(team: Team, watching: Watching) -> None:
    for state in ("claimed", "unknown", "quarantined", "queued", "failed_terminal", "succeeded"):
        team.add(state, 2, tenant="canary-tenant", name=f"canary-{state}")
    watching.poll()
    counted = dict.fromkeys(("stalled", "unknown", "quarantined", "failed_terminal", "claimed", "queued"), "2")
    assert watching.tiles().items() >= counted.items()
    items = [watching.item(f"canary-{state}-1") for state in ("claimed", "unknown", "quarantined", "queued")]
    for path in ("/", "/work/", "/inbox/", "/inbox/items/?type=legacy", "/batches/", "/workers/", *items):
        page = watching.client.get(path, follow=True)
        assert "fencewatch attach" in words(page)
        assert not re.search("canary|ref-1|fencewatch (worker|keeper)|Start a worker|Ask an administrator", page.text)
        assert set(re.findall(r'method="post" action="[^"]*?([\w-]+)/"', page.text)) <= {
            "find",
            "sign-out",
            "reveal",
            "account",
        }
    assert "2 items" in watching.text("/inbox/items/?type=legacy")
    assert "Last workernode-1" in watching.text(items[1])
    assert "uarantine rate" not in watching.text()
    assert watching.client.post("/work/find/", {"q": "canary-unknown-1"}).url == items[1]


def test_watch_warns_once_about_a_user_whose_tenant_has_no_rows(team: Team, watch, superuser) -> None:
    team.add("unknown")
    said: list[str] = []
    watched = watch(scans=False)
    mirror = MirrorForUsers(superuser, {"ann": ["acme"], "bob": ["acne"]}, say=said.append)
    for _ in range(2):
        watched.sync.poll(mirror)
    assert [line.partition(":")[0] for line in said] == ["--user bob=acne"]


def test_under_watch_no_form_changes_the_mirror_and_only_reveal_works(team: Team, watching: Watching) -> None:
    team.add("unknown")
    watching.poll()
    item, everything = watching.item("unknown-1"), "SELECT w::text FROM work_item w"
    before = watching.database.superuser.execute(everything).fetchall()
    routes = [one for one in urls.urlpatterns if isinstance(one, URLPattern) and one.name not in READ_ONLY_ROUTES]
    paths = [f"/{one.pattern}" for one in routes if "<" not in str(one.pattern) and one in watch_urls.urlpatterns]
    for path in ("/people/", "/account/tokens/", "/link/", "/api/v1/holds"):
        assert (path, watching.client.post(path).status_code) == (path, 404)
    for path in (*paths, f"{item}verdict/", f"{item}redrive/", f"{item}request/reveal/"):
        response = watching.client.post(path)
        assert (path, response.status_code, "Nothing was done" in response.text) == (path, 403, True)
    form = dict(re.findall(r'name="(token|state|fence)" value="([^"]*)"', watching.client.get(item).text))
    form |= {"field": "operation_id", "reason": "-"}
    assert "unknown-1" in watching.client.post(f"{item}reveal/", form, follow=True).text
    assert watching.database.superuser.execute(everything).fetchall() == before


def test_watch_shows_alarms_without_a_form_to_clear_them(team: Team, watching: Watching) -> None:
    team.add("unknown")
    watching.poll()
    team.run("DELETE FROM work_item")
    watching.poll()
    assert ("1 unresolved row has vanished" in watching.text(), "All clear" in watching.text()) == (True, False)
    page = watching.client.get("/alarms/").text
    assert (watching.item("unknown-1") in page, 'name="reason"' in page) == (True, False)
    assert "Its row vanished" in watching.text(watching.item("unknown-1"))


def test_under_watch_the_account_page_has_only_the_time_zone(watching: Watching) -> None:
    page = watching.client.post("/account/", {"time_zone": "Asia/Tokyo"}, follow=True)
    assert re.findall(r'<section class="panel" id="([\w-]+)"', page.text) == ["time-zone"]
    assert "Times in Asia/Tokyo" in watching.client.get("/").text


def test_a_user_sees_only_the_rows_and_counts_of_their_tenant(team: Team, watching: Watching) -> None:
    team.add("unknown", 2)
    team.add("queued", 7)
    team.add("unknown", 1, tenant="other", name="theirs")
    team.add("secret-state", 1, tenant="other")
    watching.poll()
    ann = signed_in(add_person("ann", "acme", role="viewer"))
    assert (watching.tiles(ann)["unknown"], watching.tiles(ann)["queued"], watching.tiles()["unknown"]) == (
        "2",
        "7",
        "3",
    )
    assert ann.get(watching.item("theirs-1")).status_code == 404
    assert "secret-state" in watching.text()
    assert "secret-state" not in watching.text(client=ann)
    assert "Reveal" not in watching.text(watching.item("unknown-1"), ann)


def test_pages_follow_the_table_and_judge_leases_by_its_clock(team: Team, watching: Watching, monkeypatch) -> None:
    team.add("claimed", 2, lease="-1 second")
    watching.poll()
    assert watching.tiles()["stalled"] == "2"
    team.run("UPDATE work_item SET lease_expires_at = now() + interval '1 minute'")
    team.run("DELETE FROM work_item WHERE operation_id = 'claimed-2'")
    watching.poll()
    assert "All clear" in watching.text()
    assert watching.database.superuser.execute("SELECT FROM work_item WHERE state = 'gone'").rowcount == 1

    team.run(
        "UPDATE work_item SET lease_expires_at = now() - interval '59 min', updated_at = now() - interval '1 hour'"
    )
    with monkeypatch.context() as slow:  # a source whose clock is an hour behind
        slow.setattr(server, "_CLOCK", server._CLOCK.replace("clock_timestamp()", "now() - interval '1 hour'"))
        watching.poll()
    assert (watching.tiles()["claimed"], watching.tiles()["stalled"]) == ("1", "0")

    team.run("UPDATE work_item SET state = 'succeeded'")
    watching.poll()
    assert "Done." in watching.text(watching.item("claimed-1"))


def test_a_new_claim_that_leaves_updated_at_alone_is_not_stalled(team: Team, watching: Watching) -> None:
    team.add("queued")
    team.run("UPDATE work_item SET updated_at = now() - interval '1 day'")
    watching.poll()
    team.run("UPDATE work_item SET state = 'claimed', attempts = 1, lease_expires_at = now() + interval '1 hour'")
    watching.poll()
    assert (watching.tiles()["claimed"], watching.tiles()["stalled"]) == ("1", "0")


def test_a_backlog_is_counted_whole_and_listed_in_part(team: Team, watching: Watching) -> None:
    team.add("queued", 40)
    team.add("failed_terminal", 90)
    team.run("UPDATE work_item SET updated_at = now()")
    watching.poll()
    assert (watching.tiles()["queued"], watching.tiles()["failed_terminal"]) == ("40", "90")
    assert re.search(r"Oldest unknown – 0 items.*Failed for good 90", watching.text())
    assert "35 more queued rows are counted on the overview, but not listed" in watching.text("/work/")
    assert "All clear" in watching.text()
    team.add("claimed", 9)
    watching.poll()
    assert (watching.tiles()["claimed"], watching.tiles()["stalled"]) == ("9", "9")


def test_rows_that_break_the_usual_rules_are_shown_or_named(team: Team, watching: Watching) -> None:
    team.add("paused")
    team.add("unknown", tenant="t" * 129)
    team.add("queued", tenant="")
    team.run("UPDATE work_item SET attempts = 5, fence = -1, updated_at = '-infinity' WHERE state = 'queued'")
    watching.poll()
    assert "All clear" not in watching.text()
    team.add("claimed")
    team.run("UPDATE work_item SET lease_expires_at = NULL, lease_owner = NULL, attempts = 0 WHERE state = 'claimed'")
    watching.poll()
    text = watching.text()
    assert "1 row has the state paused, and is left out" in text
    assert "1 unknown row is left out, because the tenant or the operation id is null or too long" in text
    assert "1 queued row has no attempts left" in text
    assert "1 claimed row has no lease, and counts as stalled" in text
    assert watching.tiles()["stalled"] == "1"
    assert "5 of 5" in watching.text(watching.item("queued-1"))


def test_a_long_outcome_code_is_cut_to_the_length_that_list_filters_accept(team: Team, watching: Watching) -> None:
    team.add("quarantined")
    team.run("UPDATE work_item SET outcome_code = repeat('x', 150)")
    watching.poll()
    assert "1 item" in watching.text(f"/work/?state=quarantined&because={'x' * 100}")


def test_no_page_is_all_clear_on_old_or_partial_data(team: Team, watching: Watching) -> None:
    def calm() -> list[bool]:
        said = {"/": "All clear", "/work/": "No unfinished work", "/inbox/": "Nothing to decide", "/health/": "OK"}
        return [text in words(watching.client.get(path)) for path, text in said.items()]

    assert "The first scan is under way" in watching.text()
    assert (calm(), watching.tiles()["unknown"]) == ([False] * 4, "0+")
    watching.poll()
    assert calm() == [True] * 4
    watching.database.superuser.execute("UPDATE attachment SET scanned_at = scanned_at - interval '30 s'")
    poll = POLL | {"If-None-Match": watching.client.get("/", headers=POLL)["ETag"]}
    unchanged = watching.client.get("/", headers=poll)
    assert (unchanged.status_code, float(unchanged["Fencewatch-Age"]) >= 30) == (304, True)

    watching.database.superuser.execute("UPDATE attachment SET scanned_at = scanned_at - interval '1 hour'")
    assert "The data is old" in watching.client.get("/", headers=poll).text
    assert calm() == [False] * 4
    watching.poll()

    team.run(f"SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = '{team.role}'")
    watching.poll()
    assert "The table cannot be read" in watching.text()
    assert calm() == [False] * 4
    watching.poll()
    assert calm() == [True] * 4
    assert [line.partition(":")[0] for line in watching.said] == [
        "The table cannot be read",
        "The table can be read again.",
    ]

    team.run("ALTER TABLE work_item ENABLE ROW LEVEL SECURITY")
    watching.poll()
    assert "Row security may hide rows" in watching.text()
    assert calm()[:3] == [False] * 3


def test_a_table_with_few_columns_and_hashes_as_text_has_item_pages(team: Team, request) -> None:
    team.add("unknown", 2)
    team.run("""
        ALTER TABLE work_item DROP tenant_id, DROP fence, DROP attempts, DROP max_attempts, DROP lease_owner,
              DROP outcome_code, DROP payload_ref, ADD UNIQUE (operation_id), ALTER payload_hash TYPE text
              USING CASE operation_id WHEN 'unknown-1' THEN 'sha256:C0FFEE00' ELSE 'wP/uAA==' END""")
    watching = request.getfixturevalue("watching")
    watching.poll()
    hashes = watching.database.superuser.execute("SELECT encode(payload_hash, 'hex') FROM fencewatch.work_item")
    assert hashes.fetchall() == [("c0ffee00",)] * 2
    assert "no column for tenant_id, fence" in watching.text(watching.item("unknown-1"))
