"""The database admits a claim only within the limits of its job type."""

import hashlib
import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from django.db import connections, transaction

from fencewatch import Limit
from fencewatch.compat.batches import run_batch
from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.jobs.stores import StoreUnreachable
from fencewatch.workitems.protocol import lease, limits
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import enqueue, make_due
from tests.factories.limits import NAME, add, limited, pass_time
from tests.fixtures.processes import wait_until

MINUTE = timedelta(minutes=1)


@pytest.fixture(autouse=True)
def _afresh(own_job_types):
    limits.keys_of.cache_clear()


def claim(limit=50, job_type=NAME, **options):
    return protocol.claim(job_type=job_type, worker="host/1/aaaa", limit=limit, **options)


def names(claims):
    return Counter(one.operation_id.partition("/")[0] for one in claims)


def complete(claims):
    for one in claims:
        protocol.complete(one, outcome_code="done")
    return claims


def test_a_place_is_free_again_when_its_item_ends(tenants):
    job = limited(Limit(running=3))
    add(job, tenants[0], "a", 2)
    add(job, tenants[1], "b", 4)
    first = claim()
    assert (len(first), claim(), claim(1)) == (3, [], [])
    complete(first[:1])
    protocol.release(first[1])
    assert len(claim()) == 2


def test_each_tenant_and_each_of_its_accounts_has_its_own_places(tenants):
    job = limited(Limit(running=6), Limit(running=4, by="tenant"), Limit(running=2, by="account"))
    for name in "abc":
        add(job, tenants[0], name, 3)
    add(job, tenants[1], "x", 3, account="a")
    assert names(claim()) == {"a": 2, "b": 2, "x": 2}
    assert claim() == []


@pytest.mark.parametrize(("by", "scopes"), [(None, 1), ("tenant", 2), ("account", 3)])
def test_no_period_has_more_starts_than_allowed(tenants, superuser, by, scopes):
    job = limited(Limit(starts=3, per=MINUTE, by=by))
    complete_all = lambda: len(complete(claim()))  # noqa: E731
    accounts = [(tenants[0], "a"), (tenants[1], "b"), (tenants[0], "c")][:scopes]
    for tenant, name in accounts:
        add(job, tenant, name)
    assert complete_all() == scopes
    pass_time(superuser, 30)
    for tenant, name in accounts:
        add(job, tenant, f"more {name}", 9, account=name)
    assert [complete_all(), complete_all()] == [2 * scopes, 0]
    pass_time(superuser, 35)  # only the first start has left the period
    assert [complete_all(), complete_all()] == [scopes, 0]
    pass_time(superuser, 30)
    assert [complete_all(), complete_all()] == [2 * scopes, 0]
    assert superuser.execute("SELECT sum(starts) FROM limit_start").fetchone() == (3 * scopes,)  # the rest is deleted


def test_two_periods_both_hold_and_a_retry_is_a_start(tenants, superuser):
    job = limited(Limit(starts=1, per=MINUTE), Limit(starts=2, per=timedelta(hours=1)))
    add(job, tenants[0], "a")
    for _ in range(2):
        (one,) = claim()
        protocol.release(one)
        make_due(superuser)
        assert claim() == []
        pass_time(superuser, 61)
    assert claim() == []
    assert 3_400 < limits.room(NAME, (), wanted=1, using="worker").opens_in < 3_480
    pass_time(superuser, 3_480)
    assert len(claim()) == 1


@pytest.mark.parametrize("by", [None, "tenant", "account"])
def test_an_expired_lease_frees_its_place_and_a_takeover_needs_one(tenants, superuser, by):
    add(limited(Limit(running=1, by=by)), tenants[0], "a", 2)
    (dead,) = claim()
    let_leases_run_out(superuser)
    (second,) = claim()
    assert (second.operation_id, claim(1)) == ("a/1", [])
    complete([second])
    (again,) = claim(1)
    assert (again.operation_id, again.attempts) == (dead.operation_id, 2)


def test_a_transaction_that_outlives_its_lease_keeps_its_place(tenants, superuser):
    add(limited(Limit(running=1), target=Target.A), tenants[0], "a", 2)
    claim()
    let_leases_run_out(superuser)
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item WHERE state = 'claimed' FOR UPDATE")
        assert (claim(), claim(1)) == ([], [])
    assert [one.attempts for one in claim(1)] == [2]


def test_a_takeover_is_a_start(tenants, superuser):
    add(limited(Limit(starts=1, per=MINUTE)), tenants[0], "a", 2)
    claim()
    let_leases_run_out(superuser)
    assert claim(1) == []
    pass_time(superuser, 61)
    assert [one.attempts for one in claim(1) + claim()] == [2]


def test_a_backlog_leaves_a_place_to_a_takeover_that_has_waited(tenants, superuser):
    add(limited(Limit(running=2)), tenants[0], "a", 9)
    claim()
    superuser.execute("UPDATE work_item SET lease_expires_at = now() - interval '11 s' WHERE state = 'claimed'")
    assert [one.attempts for one in claim() + claim() + claim(1)] == [1, 2]


def test_a_takeover_that_its_account_holds_back_keeps_no_place_from_others(tenants, superuser):
    job = limited(Limit(running=1), Limit(starts=1, per=MINUTE, by="account"))
    add(job, tenants[0], "a")
    claim()
    superuser.execute("UPDATE work_item SET lease_expires_at = now() - interval '11 s' WHERE state = 'claimed'")
    add(job, tenants[0], "b")
    assert names(claim(1)) == {"b": 1}


@pytest.mark.parametrize("rule", [Limit(running=1), Limit(starts=1, per=MINUTE)])
def test_a_claim_that_waited_for_the_lock_counts_the_claim_before_it(tenants, superuser, rule):
    add(limited(rule), tenants[0], "a", 2)
    shares = dict.fromkeys(protocol.due({NAME: None})[NAME].partitions, 1)
    given = {"job_type": NAME, "worker": "w", "alone": False, "fingerprint": None, "with_payload": False, "since": None}

    def second():
        try:
            return claim(shares=shares, limited=True)
        finally:
            connections.close_all()

    with ThreadPoolExecutor(1) as pool, transaction.atomic(using="worker"):
        parameters = {**given, **lease._by_partition(shares), "limited": True, "overdue": False, "limit": 1}
        assert len(lease.take(parameters, using="worker")) == 1
        connections["worker"].cursor().execute("SET LOCAL idle_in_transaction_session_timeout = 0")
        waiting = pool.submit(second)
        blocked = "SELECT FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"
        wait_until(lambda: waiting.done() or superuser.execute(blocked).rowcount, what="the second claim waits")
    assert waiting.result() == []


def test_a_session_that_keeps_the_lock_is_ended(tenants, superuser):
    add(limited(Limit(running=1)), tenants[0], "a")
    frozen = connections["worker"].copy()
    frozen.cursor().execute("BEGIN")
    frozen.cursor().execute("SELECT fencewatch.admit(%s, false, '{}', '{}', '{}', '{}', 1)", [NAME])
    pid = frozen.connection.info.backend_pid
    wait_until(claim, what="another worker claims")
    wait_until(lambda: not superuser.execute("SELECT FROM pg_stat_activity WHERE pid = %s", [pid]).rowcount, what="end")
    frozen.close()


@pytest.mark.parametrize("by", ["tenant", "account"])
def test_a_locked_item_holds_up_no_other(tenants, superuser, by):
    add(limited(Limit(running=1, by=by)), tenants[0], "a", 3)
    complete(claim())
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item WHERE operation_id = 'a/1' FOR UPDATE")
        assert [one.operation_id for one in claim()] == ["a/2"]


def test_target_d_is_still_claimed_one_at_a_time(tenants):
    add(limited(Limit(running=2), target=Target.D), tenants[0], "a", 3)
    assert [len(claim()) for _ in range(3)] == [1, 1, 0]


def test_a_caller_cannot_escape_by_saying_that_there_are_no_limits(tenants):
    add(limited(Limit(running=1)), tenants[0], "a", 3)
    assert claim(limited=False) == []
    assert claim(fingerprint="of another release") == []
    assert len(claim()) == 1


def test_run_one_and_run_batch_keep_the_limit(tenants):
    job = limited(Limit(starts=2, per=MINUTE, by="account"))
    add(job, tenants[0], "a", 3)
    assert (run_one(job).ended, len(run_batch(job))) == (ClaimOutcome.COMPLETED, 1)
    assert (run_one(job), run_batch(job)) == (None, [])


def test_a_former_name_shares_the_limits(tenants):
    old = limited(Limit(running=2), Limit(starts=3, per=MINUTE))
    add(old, tenants[0], "old", 2)
    first = claim(1)
    registry.remove(old)
    new = limited(Limit(running=2), Limit(starts=3, per=MINUTE), name="billing.new", former_names=[NAME])
    add(new, tenants[0], "new", 5)
    second = claim(job_type=new.name)
    assert (len(second), claim()) == (1, [])
    complete(first + second)
    assert (len(claim(job_type=new.name)), claim()) == (1, [])


def test_items_from_before_the_limit_or_its_argument_are_counted(tenants):
    job = limited()
    for name, region in (("a", "eu"), ("b", "eu"), ("c", "us")):
        add(job, tenants[0], name, 3, region=region)
    early = claim(1)
    limited(Limit(running=1, by="account"))
    assert claim() == []  # the running item may be of any account
    complete(early)
    by_account = claim()
    assert names(by_account) == {"a": 1, "b": 1, "c": 1}
    limited(Limit(running=1, by="region"))
    assert claim() == []
    complete(by_account)
    assert names(claim()) == {"a": 1, "c": 1}
    limited()
    assert len(claim()) == 3


def test_an_item_that_was_claimed_before_the_limit_is_taken_over(tenants, superuser):
    add(limited(), tenants[0], "a", 2)
    claim()
    limited(Limit(running=1, by="account"))
    let_leases_run_out(superuser)
    assert [one.attempts for one in claim(1) + claim(1)] == [2]


def test_an_account_in_the_middle_of_a_full_one_is_found(tenants):
    job = limited(Limit(running=1, by="account"))
    add(job, tenants[0], "early", 110, account="a")
    add(job, tenants[0], "b")
    add(job, tenants[0], "late", 110, account="a")
    assert names(claim()) == {"early": 1, "b": 1}


def test_equal_values_share_a_key_however_they_are_written(tenants):
    job = limited(Limit(running=1, by="account"))
    spellings = [b"17", b'"17"', b"17.0", b'"\\u00317"', b'17, "note": "\\u0000"']
    for number, value in enumerate(spellings):
        enqueue(tenants[0], f"same/{number}", job=job, body=b'{"version": 1, "account": %s}' % value)
    add(job, tenants[0], "other", account=18)
    assert names(claim()) == {"same": 1, "other": 1}


def test_a_key_reveals_no_value_differs_by_tenant_and_survives_a_rotation(tenants, superuser):
    job = limited(Limit(running=1, by="account"))
    for tenant in tenants:
        add(job, tenant, "acct", 1)
    first = claim()
    keys = [key for (key,) in superuser.execute("SELECT claim_limit_key FROM work_item")]
    assert len(set(keys)) == 2
    assert not any(b"acct" in key or key[4:] in hashlib.sha256(b"acct").digest() for key in keys)
    superuser.execute("SELECT fencewatch.rotate_tenant_key(%s, sha512('a'), sha512('b'))", [tenants[0]])
    superuser.execute("DELETE FROM tenant_key WHERE tenant_id = %s AND version = 1", [tenants[0]])
    add(job, tenants[0], "later", account="acct")
    assert claim() == []
    complete(first)
    assert names(claim()) == {"later": 1}
    assert superuser.execute("SELECT count(claim_limit_key) FROM work_item").fetchone() == (1,)


def test_a_tenant_whose_keys_were_destroyed_holds_up_nobody(tenants, superuser):
    job = limited(Limit(running=1, by="account"))
    for tenant, name in ((tenants[0], "a"), (tenants[0], "b"), (tenants[1], "c")):
        add(job, tenant, name)
    superuser.execute("DELETE FROM tenant_key WHERE tenant_id = %s", [tenants[0]])
    assert names(claim()) == {"a": 1, "c": 1}


def test_items_without_the_argument_or_a_readable_payload_end(tenants, superuser):
    job = limited(Limit(running=1, by="account"))
    enqueue(tenants[0], "no argument", job=job, body=b'{"version": 1}')
    enqueue(tenants[0], "no JSON", job=job, body=b"\xff{")
    enqueue(tenants[0], "too deep", job=job, body=b"[" * 500_000)
    enqueue(tenants[0], "other bytes", job=job, payload_hash=bytes(32))
    enqueue(tenants[0], "no payload", job=job, keep=False)
    while run_one(job):
        pass
    states = dict(superuser.execute("SELECT operation_id, state FROM work_item").fetchall())
    assert (states.pop("no argument"), set(states.values())) == ("succeeded", {"quarantined"})


class Bucket:
    """A payload store outside the database."""

    def __init__(self):
        self.bodies, self.failing = {}, set()

    def add(self, job, tenant, name, number):
        body = json.dumps({"version": 1, "account": name}).encode()
        for place in range(number):
            self.bodies[f"payload of {name}/{place}"] = body
            enqueue(tenant, f"{name}/{place}", job=job, body=body, keep=False)

    def get(self, *, tenant_id, payload_ref):
        if payload_ref in self.failing:
            raise StoreUnreachable
        return self.bodies[payload_ref]


def test_payloads_in_another_store_are_read_and_wait_while_it_fails(tenants, monkeypatch):
    monkeypatch.setattr(limits, "RETRY_SECONDS", 0)
    job, bucket = limited(Limit(running=2, by="account")), Bucket()
    bucket.add(job, tenants[0], "a", 3)
    bucket.add(job, tenants[0], "b", 1)
    bucket.failing = {"payload of b/0"}
    assert claim() == []
    assert names(claim(store=bucket)) == {"a": 2}
    bucket.failing.clear()
    assert names(claim(store=bucket)) == {"b": 1}
