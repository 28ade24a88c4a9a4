"""Reading items, causes, tenants and audit entries through the HTTP API."""

import re
from typing import Any

import pytest

from fencewatch.dashboard.api.items import ItemQuery
from fencewatch.dashboard.services.filters import FIELDS
from fencewatch.workitems import protocol
from fencewatch.workitems.queries.common.scope import SORTS
from fencewatch.workitems.states import State
from tests.factories.api_client import api_of, every, problem
from tests.factories.items import claim_one, enqueue, guard_off, make_item
from tests.factories.people import add_person, digest_of, signed_in

ABSENT = "0" * 64


def test_an_item_has_its_history_and_offers(people: tuple[str, str]) -> None:
    claim = make_item(State.CLAIMED, people[0])
    item = api_of(add_person("olga", people[0])).get(f"items/{claim.op_digest.hex()}").json()
    assert (item["state"], item["fence"]) == ("claimed", str(claim.fence))
    assert item["offers"]["revoke"] == {"offered": True, "because": None}
    assert item["offers"]["redrive"]["offered"] is False
    assert str(claim.fence) in [event["fence"] for event in item["events"]]
    assert item["older_events"] is None


def test_a_long_history_continues(people: tuple[str, str], superuser: Any) -> None:
    claim = make_item(State.QUEUED, people[0])
    for _ in range(52):
        protocol.send([protocol.Write(protocol.Verb.RELEASE, claim_one(), waiting=True)], using="worker")
    api, path = api_of(add_person("olga", people[0])), f"items/{claim.op_digest.hex()}"
    first = api.get(path).json()
    rest = api.get(path, before=first["older_events"]).json()
    assert rest["older_events"] is None
    assert (len(first["events"] + rest["events"]),) == superuser.execute("SELECT count(*) FROM work_event").fetchone()


def test_a_fence_that_javascript_would_round_survives(people: tuple[str, str], superuser: Any) -> None:
    digest, fence = make_item(State.CLAIMED, people[0]).op_digest.hex(), 2**53 + 1
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET fence = %s", [fence])
    api = api_of(add_person("olga", people[0]))
    seen = api.seen(digest)
    assert seen["fence"] == str(fence)
    assert problem(api.post(f"items/{digest}/revoke", seen | {"fence": fence})) == (422, "invalid_request")
    assert problem(api.post(f"items/{digest}/revoke", seen | {"fence": str(fence - 1)})) == (409, "changed_meanwhile")
    assert api.post(f"items/{digest}/revoke", seen).json()["outcome"] == "applied"


def test_pages_lose_and_repeat_no_item_although_all_tie(people: tuple[str, str], superuser: Any) -> None:
    for number in range(5):
        enqueue(people[0], f"op-{number}")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET available_at = (SELECT min(available_at) FROM work_item)")
    api, digests = api_of(add_person("olga", people[0])), sorted(digest_of(people[0], f"op-{n}") for n in range(5))
    for sort in (*SORTS, "-age", "-fence"):
        assert sorted(item["digest"] for item in every(api, "items", "items", sort=sort)) == digests, sort
    cursor = api.get("items", limit=1).json()["next"]
    for path, query in [
        ("items", {"cursor": cursor, "state": "queued"}),
        ("items", {"cursor": cursor[:-2]}),
        ("causes", {"cursor": cursor}),
        ("tenants", {"cursor": "é:"}),
    ]:
        assert problem(api.get(path, **query)) == (422, "bad_cursor")


def test_the_filters_are_those_of_the_work_list(people: tuple[str, str]) -> None:
    assert set(ItemQuery.model_fields) == {*FIELDS, "limit", "cursor"}
    unknown = make_item(State.UNKNOWN, people[0], "op-1").op_digest.hex()
    claimed = make_item(State.CLAIMED, people[1], "op-2").op_digest.hex()
    api = api_of(add_person("olga", *people))

    def listed(**query: Any) -> set[str]:
        return {item["digest"] for item in api.get("items", **query).json()["items"]}

    assert listed() == listed(state=["unknown", "claimed"]) == listed(stalled="false") == {unknown, claimed}
    assert listed(state="unknown") == listed(because="timeout") == {unknown}
    assert listed(tenant=api.get(f"items/{claimed}").json()["tenant_digest"]) == {claimed}
    assert listed(stalled="true") == listed(type="other") == listed(since="2999-01-01T00:00:00Z") == set()
    assert listed(begun="true").isdisjoint(listed(begun="false"))
    for query in ({"stat": "unknown"}, {"limit": 201}, {"worker": ["a", "b"]}, {"type": ""}, {"error": "\0"}):
        assert problem(api.get("items", **query)) == (422, "invalid_request"), query
    for query in ({"state": "lost"}, {"since": "soon"}, {"hours": 5}, {"pending": "true", "closed": "true"}):
        assert problem(api.get("items", **query)) == (422, "bad_filter"), query


def test_another_tenant_and_raw_ids_show_nowhere(people: tuple[str, str]) -> None:
    own, foreign = (make_item(State.UNKNOWN, tenant, "canary-4711").op_digest.hex() for tenant in people)
    others = api_of(add_person("sam", people[1]))
    assert others.post(f"items/{foreign}/reconcile", others.seen(foreign)).status_code == 200
    hidden = others.get(f"items/{foreign}").json()["tenant_digest"]
    api, stranger = api_of(add_person("ada", people[0], role="auditor")), api_of(add_person("nobody"))
    answers = [api.get(path) for path in ("items", f"items/{own}", "causes", "tenants", "audit-entries")]
    assert {answer.status_code for answer in answers} == {200}
    shown = " ".join(answer.content.decode() for answer in answers)
    assert own in shown
    assert [secret for secret in (foreign, hidden, "canary-4711", *people) if secret in shown] == []
    assert (
        api.get("items", tenant=hidden).json()["items"]
        == api.get("audit-entries", item=foreign).json()["entries"]
        == []
    )
    assert {problem(stranger.get(name)) for name in ("items", "causes", "tenants")} == {(403, "not_permitted")}
    one, other = api.get(f"items/{foreign}"), api.get(f"items/{ABSENT}")
    assert problem(one) == (404, "no_such_item")
    assert (one.content, dict(one.headers)) == (other.content, dict(other.headers))


def test_a_token_for_one_tenant_sees_no_other(people: tuple[str, str]) -> None:
    own, foreign = (make_item(State.CLAIMED, tenant).op_digest.hex() for tenant in people)
    user = add_person("olga", None)
    whole = api_of(user)
    assert len(every(whole, "tenants", "tenants")) == 2
    api = api_of(user, tenants=[bytes.fromhex(whole.get(f"items/{own}").json()["tenant_digest"])])
    assert [item["digest"] for item in api.get("items").json()["items"]] == [own]
    assert problem(api.post(f"items/{foreign}/revoke", whole.seen(foreign))) == (404, "no_such_item")


def test_find_takes_real_ids_and_digests_and_is_audited(people: tuple[str, str], superuser: Any) -> None:
    own, foreign = (make_item(State.UNKNOWN, tenant, "order-4711").op_digest.hex() for tenant in people)
    api = api_of(add_person("olga", people[0]), scope="read")

    def found(text: str) -> list[str]:
        return [item["digest"] for item in api.post("items/find", {"q": text}).json()["items"]]

    assert found(own) == found(api.get(f"items/{own}").json()["short"]) == [own]
    searches = "SELECT count(*) FROM audit_entry WHERE verb = 'search'"
    assert superuser.execute(searches).fetchone() == (0,)
    assert found(" order-4711\n") == [own]
    assert superuser.execute(searches).fetchone() == (1,)
    assert found(foreign) == found("order-4712") == []
    assert problem(api.post("items/find", {"q": " "})) == (422, "invalid_request")
    answers = [api.post("items/find", {"q": "order-1"}) for _ in range(30)]
    assert problem(answers[-1]) == (429, "too_many")
    assert answers[-1]["Retry-After"] == "60"


def test_a_cause_leads_to_its_items(people: tuple[str, str]) -> None:
    states = (State.UNKNOWN, State.QUARANTINED, State.FAILED_TERMINAL)
    digests = {make_item(state, people[0], state.value).op_digest.hex() for state in states}
    api = api_of(add_person("olga", people[0]))
    causes = every(api, "causes", "causes")
    assert sorted(cause["state"] for cause in causes) == sorted(states)
    assert {
        item["digest"] for cause in causes for item in api.get("items", **cause["filters"]).json()["items"]
    } == digests
    assert api.get(f"causes/{causes[0]['cause']}").json() == causes[0]
    foreign = api_of(add_person("sam", people[1]))
    assert problem(foreign.get(f"causes/{causes[0]['cause']}")) == (404, "no_such_cause")
    assert foreign.get(f"causes/{causes[0]['cause']}").content == foreign.get("causes/0").content


@pytest.mark.parametrize("everywhere", [True, False])
def test_audit_entries_are_those_of_the_page(people: tuple[str, str], superuser: Any, everywhere: bool) -> None:
    operator = api_of(add_person("olga", *people))
    for digest in [make_item(State.CLAIMED, tenant).op_digest.hex() for tenant in people]:
        assert operator.post(f"items/{digest}/revoke", operator.seen(digest)).status_code == 200
    auditor = add_person("ada", None if everywhere else people[0], role="auditor")
    api, client = api_of(auditor), signed_in(auditor)
    listed = every(api, "audit-entries", "entries")
    assert every(api, "audit-entries", "entries", sort="when") == listed[::-1]
    linked = re.findall(r'href="/audit/(\d+)/"', client.get("/audit/").content.decode())
    assert [entry["entry"] for entry in listed] == [int(number) for number in dict.fromkeys(linked)]
    revoked = api.get("audit-entries", verb="revoke", actor="olga", people="true", **{"from": "2020-01-01T00:00:00Z"})
    assert [(one["actor_name"], one["reason"]) for one in revoked.json()["entries"]] == [
        ("olga", "the host is gone")
    ] * (1 + everywhere)
    assert api.get(f"audit-entries/{listed[0]['entry']}").json() == listed[0]
    (newest,) = superuser.execute("SELECT max(entry_id) FROM audit_entry WHERE verb = 'revoke'").fetchone()
    absent = api.get("audit-entries/999999")
    assert problem(absent) == problem(api.get(f"audit-entries/{newest}", shard="east")) == (404, "no_such_entry")
    assert (api.get(f"audit-entries/{newest}").content == absent.content) is not everywhere
    assert problem(operator.get("audit-entries")) == problem(operator.get("audit-entries/1")) == (403, "not_permitted")
