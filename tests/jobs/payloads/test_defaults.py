"""A release may add or remove an argument with a default. A repeated call stays a replay, in old code and in new."""

import json
from datetime import timedelta
from itertools import combinations

import pytest

from fencewatch import Api
from fencewatch.workitems.jobs import producer
from fencewatch.workitems.jobs.payloads import canonical
from fencewatch.workitems.jobs.payloads.repeats import MAX_SPELLINGS, spellings
from fencewatch.workitems.jobs.stores import digest_of
from tests.factories.api_jobs import acts_and_answers
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import make_due
from tests.factories.payment_provider import answer, provider
from tests.factories.releases import Release, conflicts, enqueue_as_schema_6, put_away

NOT_JSON = object()
SIGNATURES = {
    "none": lambda work, n: None,
    "one": lambda work, n, notify=False: None,
    "changed": lambda work, n, notify=True: None,
    "required": lambda work, n, notify: None,
    "three": lambda work, n, notify=False, tries=1, tags=("é", {"b": 1.5, "a": None}): None,
    "reordered": lambda work, *, tries=1, n, notify=False: None,
    "open": lambda work, n, **more: None,
    "open with one": lambda work, n, notify=False, **more: None,
    "not JSON": lambda work, n, notify=False, clock=NOT_JSON: None,
    "nul": lambda work, n, end="\0": None,
}
# The signature and the arguments of a first call, those of a second call, and the answer to the second.
CASES = [
    ("none", {}, "one", {}, "replay"),
    ("none", {}, "one", {"notify": False}, "replay"),
    ("none", {}, "one", {"notify": True}, "conflict"),
    ("none", {}, "one", {"notify": 0}, "conflict"),
    ("none", {}, "one", {"notify": None}, "conflict"),
    ("none", {}, "one", {"n": 8}, "conflict"),
    ("one", {}, "none", {}, "replay"),
    ("one", {"notify": False}, "none", {}, "replay"),
    ("one", {"notify": True}, "none", {}, "conflict"),
    ("one", {"notify": False}, "one", {}, "replay"),
    ("one", {"notify": True}, "one", {}, "conflict"),
    ("one", {"notify": False}, "three", {"tries": 1, "tags": ["é", {"a": None, "b": 1.5}]}, "replay"),
    ("three", {"tries": 1.0}, "one", {"notify": False}, "replay"),
    ("three", {}, "three", {"tries": True}, "conflict"),
    ("three", {"tries": 1}, "reordered", {"notify": False}, "replay"),
    ("one", {}, "changed", {}, "replay"),
    ("one", {"notify": False}, "changed", {"notify": False}, "replay"),
    ("one", {"notify": False}, "changed", {}, "conflict"),
    ("changed", {}, "changed", {"notify": False}, "conflict"),
    ("one", {}, "required", {"notify": False}, "replay"),
    ("one", {}, "required", {"notify": True}, "conflict"),
    ("open", {"zeta": 1, "Älpha": 2}, "open with one", {"notify": False, "zeta": 1, "Älpha": 2}, "replay"),
    ("open", {"zeta": 1}, "open with one", {}, "conflict"),
    ("one", {"notify": False}, "not JSON", {}, "replay"),
    ("nul", {"end": "\0"}, "nul", {}, "replay"),
    ("nul", {"end": "\0\0"}, "nul", {}, "conflict"),
]


@pytest.fixture
def releases(tenants):
    return {name: Release(tenants[0], function) for name, function in SIGNATURES.items()}


def payloads(superuser):
    return [json.loads(body) for (body,) in superuser.execute("SELECT body FROM payload ORDER BY payload_ref")]


@pytest.mark.parametrize("where", ["work table", "archive", "tombstone", "bucket"])
def test_only_another_value_is_a_conflict(tenants, superuser, where, request):
    if where == "bucket":
        request.getfixturevalue("in_bucket")
    pairs = [
        [Release(tenants[0], SIGNATURES[signature], f"shop.job_{number}") for signature in (case[0], case[2])]
        for number, case in enumerate(CASES)
    ]
    for (first, _), (_, given, *_) in zip(pairs, CASES, strict=True):
        assert first.start_workers().enqueue(**{"n": 7, **given}) == "enqueued"
        first.run()
    put_away(superuser, where)
    before = payloads(superuser)
    answers = [second.enqueue(**{"n": 7, **case[3]}) for (_, second), case in zip(pairs, CASES, strict=True)]
    assert [case for case, answer in zip(CASES, answers, strict=True) if answer != case[4]] == []
    assert (conflicts(superuser), payloads(superuser)) == (answers.count("conflict"), before)


@pytest.fixture
def in_bucket(bucket, monkeypatch):
    monkeypatch.setattr(producer, "payload_store", lambda alias: bucket)
    monkeypatch.setattr("fencewatch.workitems.worker.runner.payload_store", lambda alias: bucket)
    return bucket


def test_a_bucket_keeps_the_first_payload_and_takes_a_call_after_a_rollback(tenants, in_bucket):
    ran = []
    code = Release(tenants[0], lambda work, notify=False: ran.append((work.key, notify))).start_workers()
    assert [code.enqueue("1"), code.enqueue("1", notify=False)] == ["enqueued", "replay"]
    in_bucket.put(tenant_id=tenants[0], payload_ref="shop.a/2", body=b'{"version":1}')  # its item was rolled back
    assert code.enqueue("2", notify=True) == "enqueued"
    code.run()
    code.run()
    assert ran == [("1", False), ("2", True)]


@pytest.mark.parametrize("where", ["work table", "tombstone"])
def test_items_that_were_stored_with_all_defaults_stay_replays(releases, tenants, superuser, where):
    assert enqueue_as_schema_6(tenants[0], n=7, notify=False) == "enqueued"
    releases["one"].start_workers().run()
    put_away(superuser, where)
    later = ("one", "three", "reordered", "none")
    assert [releases[name].start_workers().enqueue(n=7) for name in later] == ["replay"] * 4
    assert (conflicts(superuser), releases["three"].enqueue(n=7, tries=2)) == (0, "conflict")


def test_an_earlier_fencewatch_may_repeat_a_call_that_omits_a_default(releases, tenants, superuser):
    releases["one"].start_workers().enqueue(n=7)
    assert [enqueue_as_schema_6(tenants[0], n=7, notify=notify) for notify in (False, True)] == ["replay", "conflict"]
    assert conflicts(superuser) == 1


def test_the_old_worker_runs_a_call_that_omits_the_new_argument(tenants):
    ran = []
    old = Release(tenants[0], lambda work, n: ran.append(n)).start_workers()
    Release(tenants[0], SIGNATURES["not JSON"]).enqueue(n=7)
    old.run()
    assert ran == [7]


def test_a_passed_value_arrives_although_the_default_has_changed(releases, tenants):
    ran = []
    releases["one"].enqueue("passed", n=7, notify=False)
    releases["one"].enqueue("omitted", n=7)
    new = Release(tenants[0], lambda work, n, notify=True: ran.append((work.key, notify))).start_workers()
    new.run()
    new.run()
    assert ran == [("passed", False), ("omitted", True)]


def test_each_run_gets_a_fresh_default_also_in_its_payload(tenants):
    seen = []

    def collect(work, tags=[]):  # noqa: B006
        seen.append((list(tags), list(work.payload["tags"])))
        tags.append(work.key)

    code = Release(tenants[0], collect).start_workers()
    for key in "12":
        code.enqueue(key)
        code.run()
    assert seen == [([], [])] * 2


def test_a_default_that_the_jobs_own_schema_requires_is_stored(tenants, superuser):
    Release(tenants[0], SIGNATURES["three"], schema={1: {"type": "object", "required": ["tries"]}}).enqueue(n=7)
    assert payloads(superuser) == [{"n": 7, "tries": 1, "version": 1}]


def test_one_statement_answers_unless_only_a_hash_is_left(releases, superuser, monkeypatch):
    statements, ask, code = [], producer.ask, releases["one"].start_workers()
    monkeypatch.setattr(producer, "ask", lambda *given, **more: statements.append(given) or ask(*given, **more))
    assert [code.enqueue(n=7), code.enqueue(n=7, notify=False), code.enqueue(n=8)] == ["enqueued", "replay", "conflict"]
    code.run()
    put_away(superuser, "tombstone")
    assert (code.enqueue(n=7), len(statements)) == ("replay", 4)
    assert (code.enqueue(n=7, notify=False), len(statements)) == ("replay", 6)


def test_a_batch_gets_an_answer_for_each_call(releases, tenants, superuser):
    def call(key, **given):
        body = releases["one"].job.body({"n": 7, **given})
        return producer.Call(operation_id=f"shop.a/{key}", job_type="shop.a", body=body, defaults={"notify": "false"})

    calls = [call("1"), call("1", notify=True), call("1", notify=False), call("2")]
    answers = [answer.outcome for answer in producer.submit(calls, tenant=tenants[0])]
    assert (answers, conflicts(superuser)) == (["enqueued", "conflict", "replay", "enqueued"], 1)
    assert producer.submit([], tenant=tenants[0]) == []


@pytest.mark.parametrize(("count", "differences"), [(10, 10), (25, 2), (300, 1)])
def test_the_search_for_spellings_is_bounded_and_starts_with_the_likely_ones(count, differences):
    names = [f"a{number}" for number in range(count)]
    found = set(spellings(canonical(dict.fromkeys(names[:5], 0)), dict.fromkeys(names, "0")))
    assert len(found) == MAX_SPELLINGS
    for start in ({*()}, {*names}, {*names[:5]}):
        for changed in (some for size in range(differences + 1) for some in combinations(names[:12], size)):
            assert digest_of(canonical(dict.fromkeys(start.symmetric_difference(changed), 0))) in found


def test_a_default_that_changes_before_a_retry_makes_no_second_payment(tenants, superuser):
    def old(work, amount=5):
        work.post("/payments", json={"amount": amount})

    def new(work, amount=6):
        work.post("/payments", json={"amount": amount})

    with provider() as bank:
        api = Api(bank.url, remembers_keys=timedelta(days=1))
        first = Release(tenants[0], old, api=api).start_workers()
        first.enqueue()
        bank.answers += [acts_and_answers(503), answer(422)]
        first.run()
        superuser.execute("UPDATE rate_limit SET until = clock_timestamp()")
        let_leases_run_out(superuser)
        make_due(superuser)
        Release(tenants[0], new, api=api).start_workers().run()
        assert (row(tenants[0], "shop.a/7")["state"], len(bank.effects)) == ("unknown", 1)
