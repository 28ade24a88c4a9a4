"""Requests for a second approver over the API are those of the pages."""

import re
from uuid import uuid4

import pytest

from fencewatch.workitems.states import State
from tests.factories.actions import WHY, age_items
from tests.factories.api_client import api_of, problem
from tests.factories.items import add_job_type, claim_one, make_item
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.plain_worker import quarantined_by

REASON = {"reason": WHY}
ENTRIES = """
SELECT actor, verb, outcome, outcome_reason, state_before, state_after, second_person, subject -> 'for', reason
  FROM audit_entry LEFT JOIN audit_text USING (entry_id) WHERE op_digest = decode(%s, 'hex') ORDER BY entry_id
"""


@pytest.fixture
def north(tenants):
    """A tenant whose job type needs two people to abandon an item."""
    add_job_type(second_person=["abandon"])
    return tenants[0]


def queued(tenant, operation="op-1"):
    make_item(State.QUEUED, tenant, operation)
    return digest_of(tenant, operation)


def send(api, digest, **more):
    return api.post(f"items/{digest}/abandon/request", api.seen(digest, WHY), **more)


def submit(browser, page, action):
    form = re.search(rf'action="([^"]*{action}[^"]*)"(.*?)</form>', browser.get(page).content.decode(), re.DOTALL)
    fields = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form[2]))
    assert browser.post(form[1], fields | REASON).status_code == 303


def test_a_decline_stands_on_the_item_and_its_next_request_which_says_what_outdated_it(north):
    ada, bo = add_person("ada", north), add_person("bo", north)
    asker, other, digest = api_of(ada), api_of(bo), queued(north)
    other.post(f"requests/{send(asker, digest).json()['request']}/decline", {"reason": "it is still wanted"})
    path = f"requests/{send(asker, digest).json()['request']}"
    for read in (asker.get(f"items/{digest}"), other.get(path)):
        (decline,) = read.json()["declines"]
        assert (decline["verb"], decline["person"], decline["why"]) == ("abandon", bo.pk, "it is still wanted")
    assert asker.get(path).json()["outdated_by"] is None
    claim_one()
    change = asker.get(path).json()["outdated_by"]
    assert (change["event"], change["state"], change["ran_again"]) == ("claim", "claimed", True)


def test_an_approver_records_the_verdict_that_an_approval_needs(foreign, superuser, tenants):
    digest = quarantined_by(foreign, tenants[0]).hex()
    api = api_of(add_person("pia", tenants[0], role="approver"))
    age_items(superuser, seconds=3600)
    assert problem(api.post(f"items/{digest}/approve/request", api.seen(digest, WHY)))[1] == "verdict_needed"
    denial = {"verdict": "did_not_happen", "evidence": WHY}
    assert api.post(f"items/{digest}/verdict", api.seen(digest, WHY) | denial).status_code == 200
    assert api.post(f"items/{digest}/approve/request", api.seen(digest, WHY)).json()["request"]


@pytest.mark.parametrize(
    ("decision", "status"), [("agree", "agreed"), ("decline", "declined"), ("withdraw", "withdrawn")]
)
def test_each_decision_is_made_once_with_the_entries_of_the_pages(north, superuser, decision, status):
    ada, bo = add_person("ada", north), add_person("bo", north)
    decider = ada if decision == "withdraw" else bo
    asker, other, by_api = api_of(ada), api_of(decider), queued(north)
    first, again = (send(asker, by_api, key="ask").json() for _ in range(2))
    assert again == first | {"repeated": True}
    path = f"requests/{first['request']}"
    assert (asker.get(path).json()["yours"], api_of(bo).get(path).json()["yours"]) == (False, True)
    assert [other.post(f"{path}/{decision}", REASON, key="k").json()["repeated"] for _ in range(2)] == [False, True]
    ended = asker.get(path).json()
    assert (ended["status"], ended["ended_by"], ended["ended_why"]) == (status, decider.pk, WHY)

    by_page = queued(north, "op-2")
    submit(signed_in(ada), f"/work/{by_page}/", "abandon")
    submit(signed_in(decider), "/requests/", decision)
    assert superuser.execute(ENTRIES, [by_api]).fetchall() == superuser.execute(ENTRIES, [by_page]).fetchall()
    assert problem(other.post(f"{path}/{decision}", REASON)) == (409, "decided_already")


def test_the_refusals_are_those_of_the_database(north, superuser):
    ada, digest = add_person("ada", north), queued(north)
    asker, seen = api_of(ada), api_of(ada).seen(digest)
    assert problem(asker.post(f"items/{digest}/abandon", seen)) == (422, "second_person_needed")
    assert problem(asker.post(f"items/{digest}/abandon/request", seen | {"fence": "9"})) == (409, "changed_meanwhile")
    assert problem(send(api_of(ada, scope="read"), digest)) == (403, "insufficient_scope")
    path = f"requests/{send(asker, digest).json()['request']}"
    assert problem(send(asker, digest)) == (422, "second_person_asked")
    bo = add_person("bo", north)
    for api, decision, refusal in (
        (asker, "agree", (422, "own_request")),
        (asker, "decline", (422, "own_request")),
        (api_of(bo), "withdraw", (422, "not_your_request")),
        (api_of(bo, scope="read"), "agree", (403, "insufficient_scope")),
        (api_of(add_person("vi", north, role="viewer")), "agree", (403, "not_permitted")),
    ):
        assert problem(api.post(f"{path}/{decision}", REASON)) == refusal
    assert asker.get(path).json()["status"] == "waits"


def test_lists_have_pages_and_another_tenants_request_is_like_an_absent_one(north, tenants):
    asker, stranger = api_of(add_person("ada", north)), api_of(add_person("cy", tenants[1]))
    digests = [queued(north, f"canary-{number}") for number in range(3)]
    sent = [send(asker, digest, key=digest).json()["request"] for digest in digests]
    asker.post(f"requests/{sent[1]}/withdraw", REASON)
    first = asker.get("requests", limit=2).json()
    last = asker.get("requests", limit=2, cursor=first["next"]).json()
    assert ([one["request"] for one in first["requests"] + last["requests"]], last["next"]) == (sent[::-1], None)
    assert [one["request"] for one in asker.get("requests", waiting="true").json()["requests"]] == [sent[2], sent[0]]
    assert problem(asker.get("requests", waiting="true", cursor=first["next"])) == (422, "bad_cursor")
    assert "canary" not in f"{first} {last} {asker.get(f'requests/{sent[0]}').content}"
    assert send(asker, digests[1]).json()["request"] not in sent
    assert send(asker, digests[1], key=digests[1]).json()["request"] == sent[1]

    assert stranger.get("requests").json()["requests"] == []
    for call in (stranger.get, lambda path: stranger.post(f"{path}/agree", REASON)):
        foreign, absent = call(f"requests/{sent[0]}"), call(f"requests/{uuid4()}")
        assert (problem(foreign), foreign.content) == ((404, "no_such_request"), absent.content)
