"""The page cache shares statistics for one second between users with the same tenants, and shares nothing else."""

import html
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import pytest
from django.conf import settings
from django.db import connections
from django.test import Client
from django.test.utils import CaptureQueriesContext

from fencewatch.dashboard.pages.common import cache, rendering
from fencewatch.dashboard.people import access
from fencewatch.workitems.db.tenancy import add_membership, add_to_team, remove_membership
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.states import State
from tests.factories.actions import WHY
from tests.factories.items import add_job_type, make_item
from tests.factories.page_forms import form_on, text
from tests.factories.people import add_person, digest_of, signed_in


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """Enable the cache, with a clock that is frozen until a test sets `now`."""
    standing = SimpleNamespace(now=0.0, monotonic=lambda: standing.now)
    monkeypatch.setattr(settings, "SHARED_SECONDS", 1.0)
    monkeypatch.setattr(cache, "_read", {})
    for module in (access, rendering, cache):
        monkeypatch.setattr(module, "time", standing)
    return standing


@pytest.fixture
def north(tenants: tuple[str, str]) -> str:
    """A tenant with one unknown and one quarantined item. The other tenant has none."""
    add_job_type(second_person=["abandon"])
    make_item(State.UNKNOWN, tenants[0])
    make_item(State.QUARANTINED, tenants[0], "strange")
    return tenants[0]


def form_to_take(client: Client) -> dict[str, str]:
    (form,) = re.findall(
        r'<form class="take".*?</form>', client.get("/causes/?state=unknown&type=test.job").text, re.DOTALL
    )
    return {name: html.unescape(value) for name, value in re.findall(r'"hidden" name="(\w+)" value="([^"]*)"', form)}


@pytest.mark.parametrize(
    ("address", "says"),
    [("/", "Quarantined {} "), ("/work/?state=quarantined", " {} item"), ("/inbox/", " {} test.job")],
)
def test_figures_are_shared_for_a_second_and_say_their_age(north: str, clock: Any, address: str, says: str) -> None:
    ada, bob = (signed_in(add_person(name, north)) for name in ("ada", "bob"))
    tag = ada.get(address)["ETag"]
    make_item(State.QUARANTINED, north, "newer")
    clock.now = 0.9
    assert says.format(1) in text(bob.get(address))
    assert "0.9 s old" in text(bob.get(address))
    poll = ada.get(address, headers={"HX-Request": "true", "If-None-Match": tag})
    assert (poll.status_code, poll["Fencewatch-Age"]) == (304, "0.9")
    clock.now = 1.0
    assert says.format(2) in text(bob.get(address))
    assert ada.get(address, headers={"HX-Request": "true", "If-None-Match": tag}).status_code == 200


def test_nobody_gets_what_was_read_for_other_tenants(north: str, tenants: tuple[str, str]) -> None:
    ada = add_person("ada", north)
    owners = [signed_in(person) for person in (ada, add_person("all", None), add_person("both", *tenants))]
    strangers = [signed_in(add_person("eve", tenants[1])), signed_in(add_person("nobody"))]
    item = f"/work/{digest_of(north)}/"
    signs = {"/": "test.job", "/work/": item, "/inbox/": "test.job", item: "test.job"}
    for address, sign in signs.items():
        assert [sign in client.get(address).text for client in owners + strangers] == [True] * 3 + [False] * 2
    remove_membership(user_id=ada.pk, tenant_id=north, role="operator")
    assert not [address for address, sign in signs.items() if sign in owners[0].get(address).text]


def test_roles_and_teams_are_not_shared(north: str) -> None:
    vera = add_person("vera", north, role="viewer")
    add_to_team(user_id=vera.pk, team="another team")
    clients = [signed_in(add_person("ada", north)), signed_in(vera)]
    signs = {
        "/": "Reconcile and",
        "/work/": "For many",
        "/inbox/": "test.job",
        f"/work/{digest_of(north)}/": "act-reconcile",
    }
    for address, sign in signs.items():
        assert [sign in client.get(address).text for client in clients] == [True, False], address
    poll = {"HX-Request": "true", "If-None-Match": clients[1].get("/")["ETag"]}
    add_membership(user_id=vera.pk, tenant_id=north, role="operator")
    assert "Reconcile and" in clients[1].get("/", headers=poll).text


def test_each_person_gets_forms_of_their_own_and_sees_at_once_what_they_did(
    north: str, clock: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(settings, "SHARED_SECONDS", 600)  # the moment after a form follows the real clock
    people = [add_person(name, north) for name in ("ada", "bob")]
    ada, bob = (signed_in(person, enforce_csrf_checks=True) for person in people)
    assert form_to_take(ada)["token"] != form_to_take(ada)["token"]
    assert "Reconcile and run again" in text(ada.get("/"))  # which others share from now on
    assert bob.post("/causes/take/", form_to_take(bob) | {"later": "0"}).status_code == 303
    assert " You Reconcile and run again" in text(bob.get("/"))
    assert "bob" not in text(ada.get("/"))
    clock.now = 600
    assert " You Reconcile and run again" in text(signed_in(people[1]).get("/"))
    assert " bob Reconcile and run again" in text(ada.get("/"))


def test_who_may_decide_a_request_is_not_shared(north: str) -> None:
    make_item(State.QUEUED, north, "op-2")
    ada, bob, digest = add_person("ada", north), add_person("bob", north), digest_of(north, "op-2")
    asks = signed_in(ada)
    form = form_on(asks.get(f"/work/{digest}/").text, "abandon")
    asked = asks.post(f"/work/{digest}/request/abandon/", form | {"reason": WHY})
    assert asked.status_code == 303, text(asked)
    cache._read.clear()
    assert "You requested" in text(signed_in(ada).get(f"/work/{digest}/"))
    assert "ada requested" in text(signed_in(bob).get(f"/work/{digest}/"))


def request() -> Any:
    person = SimpleNamespace(scope=Scope(sees_all=True), source=None)
    return SimpleNamespace(method="GET", session={}, read_at=0.0, person=person, sources={})


def test_people_who_come_at_once_wait_for_one_reading(clock: Any) -> None:
    came, readings = threading.Semaphore(0), []
    clock.monotonic = lambda: came.release() or 5.0  # also for one that takes longer than a second

    def reads() -> str:
        readings.append(all(came.acquire(timeout=30) for _ in range(8)))
        with cache._lock:  # the last of them has found this reading
            return "figures"

    with ThreadPoolExecutor(8) as threads:
        assert set(threads.map(lambda _: cache.cached(request(), "page", reads), range(8))) == {"figures"}
    assert readings == [True]


def test_an_error_is_not_shared_and_old_answers_leave_the_memory(clock: Any) -> None:
    with pytest.raises(ZeroDivisionError):
        cache.cached(request(), "page", lambda: 1 / 0)
    assert cache.cached(request(), "page", lambda: "figures") == "figures"
    clock.now = 1.0
    cache.cached(request(), "another page", list)
    assert len(cache._read) == 1


def test_an_unchanged_poll_reads_no_item_and_logs_nothing(north: str, caplog: pytest.LogCaptureFixture) -> None:
    ada = signed_in(add_person("ada", north))
    caplog.set_level("INFO")
    for address in ("/", "/work/", "/inbox/", f"/work/{digest_of(north)}/"):
        poll = {"HX-Request": "true"}
        tag = ada.get(address, headers=poll)["ETag"]
        assert "request_finished" in caplog.text
        caplog.clear()
        with CaptureQueriesContext(connections["default"]) as asked:
            assert ada.get(address, headers=poll | {"If-None-Match": tag}).status_code == 304
        assert len(asked) <= 9
        assert not [query for query in asked if re.search("work_item|label|read_audit", query["sql"])]
        assert not caplog.records


def test_the_menu_is_whole_wherever_it_is_drawn(north: str) -> None:
    person = add_person("ada", north)
    add_membership(user_id=person.pk, tenant_id=north, role="auditor")
    ada, poll, not_found = signed_in(person), {"HX-Request": "true"}, f"/work/{digest_of(north)}/?before=x"
    for answer in (ada.get("/work/find/"), ada.get("/work/find/", headers=poll), ada.get(not_found)):
        assert "<li>Operator<span>North</span></li><li>Auditor<span>North</span></li>" in answer.text
        assert 'href="/audit/"' in answer.text
    assert ada.get(not_found, headers=poll).status_code == 404
