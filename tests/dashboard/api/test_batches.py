"""Batches over the API are those of the pages."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from uuid import uuid4

import pytest

from fencewatch.workitems.states import State
from tests.factories.actions import WHY, audit_entries
from tests.factories.api_client import Api, api_of, problem
from tests.factories.batches import run
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.page_forms import start_batch
from tests.factories.people import add_person, digest_of, signed_in
from tests.fixtures.threads import in_thread

QUEUED = {"verb": "abandon", "filter": {"state": ["queued"]}}


@pytest.fixture
def digests(tenants):
    """Three queued items of the first tenant. The second has one too."""
    add_job_type()
    for tenant, number in ((tenants[0], 0), (tenants[0], 1), (tenants[0], 2), (tenants[1], 0)):
        make_item(State.QUEUED, tenant, f"canary-{number}")
    return [digest_of(tenants[0], f"canary-{number}") for number in range(3)]


@pytest.fixture
def ada(tenants):
    return add_person("ada", tenants[0])


def make(api, body=QUEUED, **more):
    (batch,) = api.post("batches", body, **more).json()["batches"]
    return batch


def decide(api, batch, word, key="", **more):
    seen = {"hash": batch["hash"], "reason": WHY} if word in ("start", "agree") else {}
    return api.post(f"batches/{batch['batch']}/{word}", seen | more, key=key)


def listed(api, *digests, **changed):
    seen = ((one, api.get(f"items/{one}").json().get("fence", "0")) for one in digests)
    items = [{"digest": one, "state": "queued", "fence": fence} | changed for one, fence in seen]
    return {"verb": "abandon", "items": items}


def count(superuser):
    return superuser.execute("SELECT count(*) FROM batch").fetchone()[0]


def test_a_batch_goes_from_preview_to_results_with_the_entry_of_the_page(digests, ada, superuser):
    api, browser = api_of(ada), signed_in(ada)
    batch = make(api)
    path = f"batches/{batch['batch']}"
    assert (batch["stage"], batch["forecast"], api.get(path).json()) == ("preview", {"acts": 3}, batch)
    assert problem(decide(api, batch, "start", hash="0" * 64)) == (409, "changed_meanwhile")
    assert problem(decide(api, batch, "start", reason="canary-1 is wrong")) == (422, "reason_names_the_item")
    assert problem(decide(api, batch, "start", verdict="happened")) == (422, "invalid_request")
    started = [decide(api, batch, "start", key="go", first=1, speed=500).json() for _ in range(2)]
    assert started == [{"outcome": "applied", "stage": "running", "repeated": again} for again in (False, True)]
    assert decide(api, batch, "pause").json()["stage"] == "paused"
    assert problem(refused := decide(api, batch, "pause")) == (409, "changed_meanwhile")
    assert "fence" not in refused.json()
    assert decide(api, batch, "resume").json()["stage"] == "running"
    start_batch(browser, browser.post("/batches/new/", {"verb": "abandon", "state": "queued"}))
    by_api, by_page = [entry for entry in audit_entries(superuser, "start_batch") if entry[2] == "applied"]
    assert by_api == by_page
    newest, _ = api.get("batches").json()["batches"]
    assert (newest["hash"], decide(api, newest, "cancel").json()["stage"]) == (batch["hash"], "ending")

    run(4, superuser=superuser)
    ended = api.get(path).json()
    assert (ended["stage"], ended["results"]["done"], ended["first"], ended["speed"]) == ("finished", 3, 1, 500)
    first = api.get(f"{path}/items", limit=2).json()
    last = api.get(f"{path}/items", limit=2, cursor=first["next"]).json()
    assert [(one["digest"], one["result"]) for one in first["items"] + last["items"]] == [
        (one, "done") for one in digests
    ]
    assert (last["next"], api.get(f"{path}/items", result="failed").json()["items"]) == (None, [])
    assert "canary" not in f"{first} {ended}"
    assert browser.get(f"/{path}/").status_code == 200


def test_listed_items_must_be_visible_and_as_the_caller_saw_them(digests, ada, tenants, superuser):
    api = api_of(ada)
    foreign, absent = (
        api.post("batches", listed(api, digests[0], one)) for one in (digest_of(tenants[1], "canary-0"), "0" * 64)
    )
    assert (problem(foreign), foreign.content) == ((404, "no_such_item"), absent.content)
    before = listed(api, *digests)
    api.post(f"items/{digests[1]}/abandon", api.seen(digests[1]))
    changed = api.post("batches", before)
    assert (problem(changed), changed.json()["changed"]) == ((409, "changed_meanwhile"), [digests[1]])
    assert problem(api.post("batches", listed(api, digests[0], fence="7"))) == (409, "changed_meanwhile")
    assert count(superuser) == 0
    assert make(api, listed(api, digests[2], digests[0]))["items"] == 2


def test_bad_selections_and_callers_make_no_batch(digests, ada, tenants, superuser):
    api = api_of(ada)
    for body, refusal in (
        (QUEUED | {"filter": {}}, "bad_filter"),
        (QUEUED | {"filter": {"hours": 1}}, "bad_filter"),
        (QUEUED | {"filter": {"state": ["queued"], "tenant": None}}, "invalid_request"),
        (QUEUED | {"filter": {"state": ["queued"], "type": []}}, "bad_filter"),
        (QUEUED | {"filter": {"state": ["queued"], "job": JOB_TYPE}}, "invalid_request"),
        (QUEUED | {"filter": {"state": ["unknown"]}}, "no_items"),
        (QUEUED | {"verb": "replace"}, "invalid_request"),
        (QUEUED | listed(api, *digests), "invalid_request"),
        (listed(api, *digests) | {"limit": 1}, "invalid_request"),
        ({"verb": "abandon", "items": listed(api, *digests)["items"] * 3334}, "invalid_request"),
        ({"verb": "abandon"}, "invalid_request"),
    ):
        assert problem(api.post("batches", body)) == (422, refusal), body
    assert problem(api_of(ada, scope="read").post("batches", QUEUED)) == (403, "insufficient_scope")
    assert problem(api_of(add_person("vi", tenants[0], role="viewer")).post("batches", QUEUED)) == (
        403,
        "not_permitted",
    )
    assert count(superuser) == 0


def test_a_key_makes_one_batch_even_at_once_and_after_its_items_changed(digests, ada, superuser):
    api = api_of(ada)
    body = listed(api, *digests)
    with ThreadPoolExecutor(3) as threads:
        calls = [threads.submit(in_thread, partial(Api(api.token).post, "batches", body, key="k")) for _ in range(3)]
    answers = [call.result().json() for call in calls]
    assert (sorted(one["repeated"] for one in answers), count(superuser)) == ([False, True, True], 1)
    decide(api, batch := answers[0]["batches"][0], "start")
    run(3, superuser=superuser)
    assert make(api, body, key="k")["batch"] == batch["batch"]
    assert problem(api.post("batches", listed(api, digests[0]), key="k")) == (409, "token_reused")


def test_another_person_of_the_tenant_approves_and_no_stranger_sees_it(digests, ada, tenants):
    add_job_type(second_person=["abandon"])
    api, bo, stranger = api_of(ada), api_of(add_person("bo", tenants[0])), api_of(add_person("cy", tenants[1]))
    unstarted, batch = make(api, QUEUED | {"limit": 1}), make(api)
    assert (unstarted["items"], batch["needs_second_person"]) == (1, True)
    assert problem(decide(bo, batch, "start")) == (404, "no_such_batch")
    assert decide(api, batch, "start").json()["stage"] == "asked"
    first = api.get("batches", limit=1).json()
    last = api.get("batches", limit=1, cursor=first["next"]).json()
    assert [one["batch"] for one in first["batches"] + last["batches"]] == [batch["batch"], unstarted["batch"]]
    assert (
        api.get("batches", stage="asked").json()["batches"] == bo.get("batches").json()["batches"] == first["batches"]
    )

    assert stranger.get("batches").json()["batches"] == []
    for call in (
        lambda one: stranger.get(f"batches/{one['batch']}"),
        lambda one: stranger.get(f"batches/{one['batch']}/items"),
        *(partial(decide, stranger, word=word) for word in ("start", "agree", "pause", "resume", "cancel")),
    ):
        foreign, absent = call(batch), call(batch | {"batch": uuid4()})
        assert (problem(foreign), foreign.content) == ((404, "no_such_batch"), absent.content)
    assert problem(decide(api, batch, "agree")) == (422, "own_request")
    assert problem(decide(bo, batch, "agree", hash=unstarted["hash"])) == (409, "changed_meanwhile")
    assert decide(bo, batch, "agree").json()["stage"] == "running"


def test_a_batch_of_verdicts_takes_the_verdict_and_its_evidence(tenants, ada, superuser):
    add_job_type(target="D", max_attempts=1, attempts_ceiling=1, auto_redrives=0, settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0])
    api = api_of(ada)
    batch = make(api, {"verb": "verdict", "filter": {"state": ["unknown"]}})
    assert problem(decide(api, batch, "start", verdict="happened")) == (422, "evidence_missing")
    assert decide(api, batch, "start", verdict="happened", evidence="the bank's statement").status_code == 200
    run(2, superuser=superuser)
    assert api.get(f"items/{digest_of(tenants[0])}").json()["state"] == "succeeded"
