"""A worker uses every place that the limits leave, in a fair order, and rests when there is none."""

import json
from collections import Counter
from datetime import timedelta
from itertools import chain
from threading import Barrier
from types import SimpleNamespace

import pytest

from fencewatch import Limit
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.stores import PostgresPayloads, store
from fencewatch.workitems.protocol import limits
from fencewatch.workitems.worker import limited_backlog
from fencewatch.workitems.worker.claim_cursor import ClaimCursor
from fencewatch.workitems.worker.engine import Engine
from fencewatch.workitems.worker.limited_backlog import LimitedBacklog
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.items import guard_off, let_leases_run_out
from tests.factories.jobs import define_and_sync
from tests.factories.limits import NAME, add, limited, pass_time

HOUR = timedelta(hours=1)


@pytest.fixture(autouse=True)
def _afresh():
    limits.keys_of.cache_clear()


def work(*jobs, concurrency=10, **options):
    return work_until_idle(jobs, seconds=60, concurrency=concurrency, **options).total()


def claimed(superuser):
    rows = superuser.execute(
        "SELECT operation_id FROM work_event JOIN work_item USING (item_id) WHERE verb = 'claim' ORDER BY event_id"
    )
    return [operation.partition("/")[0] for (operation,) in rows]


@pytest.mark.parametrize("by", [None, "tenant", "account"])
def test_a_worker_runs_exactly_as_many_at_once_as_the_limit_allows(tenants, superuser, by):
    held = []
    three = Barrier(
        3,
        action=lambda: held.append(superuser.execute("SELECT FROM work_item WHERE state = 'claimed'").rowcount),
        timeout=30,
    )
    job = limited(Limit(running=3, by=by), handler=lambda work: f"place_{three.wait()}")
    add(job, tenants[0], "a", 30)
    assert work(job) == 30
    assert held == [3] * 10


@pytest.mark.parametrize("concurrency", [1, 10])
@pytest.mark.parametrize("target", [Target.A, Target.D, Target.E])
def test_until_idle_ends_at_a_full_period_and_the_next_run_goes_on(tenants, superuser, concurrency, target):
    job = limited(Limit(starts=4, per=HOUR, by="account"), target=target)
    other, cursor = define_and_sync(Target.E, schema=job.schema), ClaimCursor()
    add(job, tenants[0], "a", 7)
    add(job, tenants[0], "b", 2)
    add(other, tenants[0], "other", 3)
    assert work(job, other, concurrency=concurrency, lookout=cursor) == 4 + 2 + 3
    assert superuser.execute("SELECT drained_at IS NOT NULL FROM limit_state").fetchall() == [(True,)]
    pass_time(superuser, 3_601)
    assert work(job, other, concurrency=concurrency, lookout=cursor) == 3


@pytest.mark.parametrize("by", [None, "tenant"])
def test_tenants_take_turns_for_a_single_place(tenants, superuser, by):
    add_tenant(tenant_id="third", label="Third")
    job = limited(Limit(running=1), Limit(running=5, by=by))
    for tenant, name in zip([*tenants, "third"], "abc", strict=True):
        add(job, tenant, name, 8)
    assert work(job) == 24
    order = claimed(superuser)
    assert [set(order[start : start + 3]) for start in range(0, 24, 3)] == [set("abc")] * 8


@pytest.mark.parametrize("by", [None, "tenant", "account"])
def test_a_higher_priority_gets_nine_of_ten_places(tenants, superuser, by):
    job = limited(Limit(running=1, by=by))
    body = json.dumps({"version": 1, "account": "a"}).encode()
    stored = {"payload_ref": "ref", "payload_hash": store(tenant_id=tenants[0], payload_ref="ref", body=body)}
    for name, priority in (("low", 0), ("high", 5)):
        for place in range(20):
            operation = f"{name}/{place}"
            protocol.enqueue(tenant_id=tenants[0], operation_id=operation, job_type=NAME, priority=priority, **stored)
    assert work(job) == 40
    assert Counter(claimed(superuser)[:20]) == {"high": 18, "low": 2}


def test_no_process_is_started_for_a_takeover_that_the_limit_refuses(tenants, superuser):
    job = limited(Limit(starts=1, per=HOUR, by="account"))
    add(job, tenants[0], "a")
    protocol.claim(job_type=NAME, worker="dead")
    superuser.execute("UPDATE work_item SET claimed_at = claimed_at - interval '1 min'")
    let_leases_run_out(superuser)
    superuser.execute("UPDATE work_item SET lease_expires_at = lease_expires_at - interval '5 s'")

    def rescuers():
        calls = []
        engine = Engine([job], concurrency=5, worker="w", overdue=lambda: calls.append(1))
        engine.run(seconds=60, stop=lambda: False, until_idle=True)
        return bool(calls)

    assert not rescuers()
    pass_time(superuser, 3_601)
    assert rescuers()


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=1_000.0)
    monkeypatch.setattr(limited_backlog, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


def polled(*, by_argument=False):
    backlog = LimitedBacklog(NAME, by_argument=by_argument, store=PostgresPayloads(), using="worker")
    backlog.add(protocol.due({NAME: None})[NAME].partitions)
    return backlog


def take(backlog, **options):
    shares = backlog.shares(10)
    claims = protocol.claim(job_type=NAME, worker="w", limit=10, shares=shares, limited=True, **options)
    backlog.claimed(shares, claims)
    return claims


@pytest.mark.parametrize("by", [None, "tenant"])
def test_a_full_limit_is_checked_twice_a_second_and_as_soon_as_an_own_claim_ends(tenants, clock, by):
    add(limited(Limit(running=1, by=by)), tenants[0], "a", 3)
    backlog = polled()
    (first,) = take(backlog)
    assert take(backlog) == []
    backlog.add(protocol.due({NAME: None})[NAME].partitions)
    backlog.follow([tenants[0]])
    assert backlog.seconds_to_wait() == 0.5
    protocol.complete(first, outcome_code="done")
    backlog.follow([])
    assert backlog.seconds_to_wait() == 0
    assert len(take(backlog)) == 1


def test_a_worker_wakes_when_the_period_opens(tenants, superuser, clock, monkeypatch):
    monkeypatch.setattr(limited_backlog, "CHECK_SECONDS", (0.01, 3_600))
    add(limited(Limit(starts=1, per=HOUR, by="tenant")), tenants[0], "a", 2)
    backlog = polled()
    take(backlog)
    pass_time(superuser, 3_000)
    assert take(backlog) == []
    assert 500 < backlog.seconds_to_wait() < 600


def test_claims_that_get_nothing_become_rarer(tenants, clock):
    add(limited(Limit(running=1)), tenants[0], "a")
    backlog, pauses = polled(), []
    for _ in range(8):
        assert take(backlog, fingerprint="of another release") == []
        pauses.append(round(backlog.seconds_to_wait(), 2))
        clock.now += backlog.seconds_to_wait()
    assert pauses == [0.01, 0.02, 0.04, 0.08, 0.16, 0.32, 0.5, 0.5]


def test_under_a_limit_by_an_argument_one_claim_that_gets_nothing_is_checked_again_at_once(tenants, clock):
    add(limited(Limit(running=1, by="account")), tenants[0], "a")
    while limits.keys_of(NAME, "worker").assign((), None):
        pass
    backlog, pauses = polled(by_argument=True), []
    for _ in range(2):
        assert take(backlog, fingerprint="of another release") == []
        pauses.append(backlog.seconds_to_wait() > 0)
    assert pauses == [False, True]


def test_a_worker_without_a_free_slot_still_reports_that_only_the_limit_holds_items_back(tenants, superuser, clock):
    job = limited(Limit(running=1, by="tenant"))
    add(job, tenants[0], "a", 2)
    backlog = polled()
    take(backlog)

    def is_renewed():
        superuser.execute("UPDATE limit_state SET drained_at = NULL")
        clock.now += limited_backlog.RENEW_SECONDS
        backlog.add(protocol.due({NAME: None})[NAME].partitions)
        backlog.renew()
        return superuser.execute("SELECT drained_at IS NOT NULL FROM limit_state").fetchone()[0]

    assert is_renewed()
    add(job, tenants[1], "b")
    assert not is_renewed()


ACCOUNTS = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, available_at, tenant_digest,
                       claim_limit_key)
SELECT w.tenant_id, 'account/' || n, w.payload_hash, w.payload_ref, w.job_type,
       w.available_at - n * interval '1 millisecond', w.tenant_digest,
       substr(w.claim_limit_key, 1, 4) || substr(sha256(int4send(n)), 1, 12)
  FROM work_item w, generate_series(1, %s) n
"""
STARTS = """
INSERT INTO limit_start
SELECT job_type, tenant_digest, claim_limit_key, now(), 1, 1, now() + interval '1 hour'
  FROM work_item WHERE state = 'queued' AND operation_id <> ALL (%s)
"""


def fill_accounts(superuser, tenant, accounts):
    """Queue an item for each account, and fill the periods of all but five in the middle, whose items are returned."""
    job = limited(Limit(starts=1, per=HOUR, by="account"))
    add(job, tenant, "first")
    (first,) = protocol.claim(job_type=NAME, worker="w")
    free = [f"account/{accounts // 2 + place}" for place in range(5)]
    with guard_off(superuser):
        superuser.execute(ACCOUNTS, [accounts])
    superuser.execute(STARTS, [free])
    protocol.complete(first, outcome_code="done")
    return job, free


@pytest.mark.parametrize("accounts", [10_000, pytest.param(100_000, marks=pytest.mark.long)])
def test_free_accounts_among_many_full_ones_are_claimed_before_the_worker_pauses(tenants, superuser, clock, accounts):
    _, free = fill_accounts(superuser, tenants[0], accounts)
    backlog = polled(by_argument=True)

    def claims_until_pause():
        claims = []
        while backlog:
            claims.append([one.operation_id for one in take(backlog)])
            assert len(claims) <= accounts / 1_000 + 3 * len(free)
        return claims

    assert sorted(chain(*claims_until_pause())) == free
    assert backlog.seconds_to_wait() == 0.5
    clock.now += 0.5
    in_vain = claims_until_pause()
    assert (any(in_vain), len(in_vain) >= accounts / 2_000) == (False, True)  # no step reads every account


def test_a_slow_search_is_followed_by_a_long_rest_in_which_new_accounts_start(tenants, superuser, clock, monkeypatch):
    job, _ = fill_accounts(superuser, tenants[0], 5_000)
    backlog, search, steps = polled(by_argument=True), limits.next_free_key, []

    def slow_search(*arguments, **options):
        steps.append(clock.now)
        clock.now += 1
        return search(*arguments, **options)

    monkeypatch.setattr(limits, "next_free_key", slow_search)
    while backlog:
        take(backlog)
    searched = len(steps)
    add(job, tenants[0], "new")
    clock.now += 0.5
    assert [one.operation_id for one in take(backlog)] == ["new/0"]
    successor = polled(by_argument=True)
    successor.continue_turns_of(backlog)
    assert (take(backlog), take(successor), len(steps)) == ([], [], searched)
    clock.now += 10 * searched
    take(backlog)
    assert len(steps) == searched + 1


def test_until_idle_runs_the_free_accounts_among_many_full_ones_and_ends(tenants, superuser):
    job, free = fill_accounts(superuser, tenants[0], 10_000)
    assert work(job) == len(free)
