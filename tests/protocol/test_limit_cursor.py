"""A limit skips the rows that an old snapshot keeps, and still counts every claim."""

from datetime import timedelta

import psycopg
import pytest
from django.db import connections

from fencewatch import Limit
from fencewatch.workitems import protocol
from fencewatch.workitems.protocol import limits
from tests.factories.items import guard_off, let_leases_run_out
from tests.factories.jobs import enqueue
from tests.factories.limits import NAME, add, limited, pass_time

FINISHED = 1_000
COPIES = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, available_at, tenant_digest,
                       claim_limit_key, state, attempts, fence, claimed_at, lease_owner, lease_expires_at)
SELECT w.tenant_id, %(state)s || '/' || n, w.payload_hash, w.payload_ref, w.job_type, t.at, w.tenant_digest,
       w.claim_limit_key, %(state)s, w.attempts, w.fence, t.at,
       CASE %(state)s WHEN 'claimed' THEN w.lease_owner END, CASE %(state)s WHEN 'claimed' THEN w.lease_expires_at END
  FROM work_item w, generate_series(1, %(number)s) n,
       LATERAL (SELECT w.claimed_at - interval '1 minute' - n * interval '1 millisecond') t (at)
 WHERE w.operation_id = 'long/0'
"""


@pytest.fixture(autouse=True)
def _afresh(own_job_types):
    limits.keys_of.cache_clear()


def claim(limit=50, **options):
    return protocol.claim(job_type=NAME, worker="host/1/aaaa", limit=limit, **options)


def age_claims(superuser):
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET claimed_at = claimed_at - interval '1 hour' WHERE state = 'claimed'")


def fix_cursor(superuser):
    """Make a cursor from a search of everything, which lasts for the whole test and is due to move."""
    pass_time(superuser, 0)
    connections["worker"].cursor().execute("SELECT fencewatch.admit(%s, false, '{}', '{}', '{}', '{}', 0)", [NAME])
    superuser.execute(
        "UPDATE limit_cursor SET made_at = made_at - interval '1 second', valid_until = made_at + interval '1 hour'"
    )


def entries_read(superuser):
    connections["worker"].cursor().execute("SELECT pg_stat_force_next_flush()")
    return superuser.execute(
        "SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relname IN ('work_item', 'limit_start')"
    ).fetchone()[0]


@pytest.mark.parametrize("by", [None, "tenant", "account"])
@pytest.mark.parametrize("rule", [{"running": 2}, {"starts": 2, "per": timedelta(hours=1)}], ids=["running", "starts"])
def test_finished_rows_are_not_read_under_an_old_snapshot(tenants, superuser, rule, by):
    job = limited(Limit(**rule, by=by), lease=3_600)
    add(job, tenants[0], "long", account="a")
    assert len(claim()) == 1
    with guard_off(superuser):
        for state in ("queued", "claimed"):
            superuser.execute(COPIES, {"state": state, "number": FINISHED})
    superuser.execute(
        "INSERT INTO limit_start SELECT 'other', '', '', now(), n, 1, now() - interval '1 minute'"
        "  FROM generate_series(1, %s) n",
        [FINISHED],
    )
    age_the_long_one = "UPDATE work_item SET claimed_at = now() - interval '1 hour' WHERE operation_id = 'long/0'"
    with psycopg.connect(superuser.info.dsn, password=superuser.info.password) as report:
        report.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        report.execute("SELECT 1")
        with guard_off(superuser):
            superuser.execute(age_the_long_one)  # older than all finished items
            superuser.execute(
                "UPDATE work_item SET state = 'succeeded', lease_owner = NULL, lease_expires_at = NULL"
                " WHERE operation_id <> 'long/0'"
            )
        superuser.execute("DELETE FROM limit_start WHERE job_type = 'other'")
        fix_cursor(superuser)
        add(job, tenants[0], "new", 3, account="a")
        partitions = protocol.due({NAME: None})[NAME].partitions
        keys = limits.keys_of(NAME, "worker")
        keys._sweep_at, keys._is_finding = float("inf"), False  # the sweep reads everything, and is throttled
        superuser.execute("SELECT pg_stat_force_next_flush()")
        before = entries_read(superuser)
        keys.assign(partitions, None)
        room = limits.room(NAME, partitions, wanted=5, using="worker")
        claims = claim(5, alone=True, shares=dict.fromkeys(partitions, 5), limited=True)
        assert (min(room.places, *room.items), [one.operation_id for one in claims]) == (1, ["new/0"])
        assert 0 < entries_read(superuser) - before < FINISHED / 5


def test_rows_that_have_just_finished_are_not_read(tenants, superuser):
    job = limited(Limit(running=2, by="account"), lease=3_600)
    add(job, tenants[0], "long", account="a")
    assert len(claim()) == 1
    fix_cursor(superuser)
    with guard_off(superuser):
        for state in ("queued", "claimed"):
            superuser.execute(COPIES, {"state": state, "number": FINISHED})
    with psycopg.connect(superuser.info.dsn, password=superuser.info.password) as report:
        report.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        report.execute("SELECT 1")
        with guard_off(superuser):
            superuser.execute("UPDATE work_item SET claimed_at = now(), available_at = now()")
            superuser.execute("UPDATE work_item SET state = 'succeeded', lease_owner = NULL, lease_expires_at = NULL")
        add(job, tenants[0], "new", 3, account="a")
        partitions = protocol.due({NAME: None})[NAME].partitions
        limits.keys_of(NAME, "worker").assign(partitions, None)
        assert len(claim(1, alone=False, shares=dict.fromkeys(partitions, 1), limited=True)) == 1
        superuser.execute("SELECT pg_stat_force_next_flush()")
        before = entries_read(superuser)
        room = limits.room(NAME, partitions, wanted=5, using="worker")
        claims = claim(5, shares=dict.fromkeys(partitions, 5), limited=True)
        assert (min(room.places, *room.items), [one.operation_id for one in claims]) == (1, ["new/1"])
        assert 0 < entries_read(superuser) - before < FINISHED / 5


def test_each_claim_moves_the_cursor_to_the_oldest_running_item(tenants, superuser):
    add(limited(Limit(running=2), lease=3_600), tenants[0], "a", 20)
    fix_cursor(superuser)
    (running,) = claim(1)
    for _ in range(19):
        (latest,) = claim()
        assert claim() == []
        assert superuser.execute("SELECT least(claimed_from, older_claims[1]) FROM limit_cursor").fetchall() == [
            (running.claimed_at,)
        ]
        protocol.complete(running, outcome_code="done")
        running = latest


def test_a_long_list_of_old_claims_is_not_copied_for_each_claim(tenants, superuser):
    add(limited(Limit(running=2), lease=3_600), tenants[0], "a", 3)
    fix_cursor(superuser)
    before = superuser.execute(  # a list for which it rests half a minute, so that no pause of the test matters
        "UPDATE limit_cursor SET older_claims = ARRAY(SELECT to_timestamp(generate_series(1, 60000))) RETURNING number"
    ).fetchall()
    assert (len(claim(alone=False, limited=True)), claim(alone=False, limited=True)) == (2, [])
    assert superuser.execute("SELECT number FROM limit_cursor").fetchall() == before


@pytest.mark.parametrize("old", [1, 200, 201, 300])
def test_old_claims_count_and_are_taken_over(tenants, superuser, old):
    job = limited(Limit(running=old + 2), lease=3_600)
    add(job, tenants[0], "long")
    claim()
    with guard_off(superuser):
        superuser.execute(COPIES, {"state": "claimed", "number": old})
    fix_cursor(superuser)
    add(job, tenants[0], "new", 3)
    assert (len(claim()), claim()) == (1, [])
    assert superuser.execute("SELECT cardinality(older_claims) <= 200 FROM limit_cursor").fetchall() == [(True,)]
    let_leases_run_out(superuser)
    assert [one.operation_id for one in claim(1)] == [f"claimed/{old}"]


@pytest.mark.parametrize(
    "change",
    ["valid_until = made_at", "made_at = made_at + interval '30 minutes'", "names = '{another}'"],
    ids=["it has expired", "the clock went back", "other job types share the limit now"],
)
def test_a_cursor_that_may_miss_a_claim_is_not_used(tenants, superuser, change):
    add(limited(Limit(running=1), lease=3_600), tenants[0], "a", 2)
    claim()
    fix_cursor(superuser)
    age_claims(superuser)  # as if it had committed long after it was made
    superuser.execute(f"UPDATE limit_cursor SET {change}")
    assert claim() == []


def test_an_item_that_is_due_before_the_cursor_gets_its_key_and_its_claim(tenants, superuser):
    job = limited(Limit(running=1, by="account"))
    fix_cursor(superuser)
    limits.keys_of(NAME, "worker")._sweep_at = float("inf")
    enqueue(tenants[0], "late", job=job, body=b'{"version": 1, "account": "a"}')
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET available_at = available_at - interval '1 hour'")
    assert [one.operation_id for one in claim()] == ["late"]


def test_an_item_before_the_cursor_is_not_forgotten_while_its_account_is_full(tenants, superuser):
    job = limited(Limit(running=1, by="account"))
    fix_cursor(superuser)
    add(job, tenants[0], "late", 2)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET available_at = available_at - interval '1 hour'")
    add(job, tenants[0], "new")
    first, new = claim()
    protocol.complete(first, outcome_code="done")
    (partition,) = protocol.due({NAME: None})[NAME].partitions
    partition.head = new.available_at  # where a worker's claims leave it
    assert [one.operation_id for one in claim(shares={partition: 1})] == ["late/1"]


def test_an_earlier_release_has_keys_assigned_without_heads(tenants, superuser):
    add(limited(Limit(running=1, by="account")), tenants[0], "a", 2)
    (partition,) = protocol.due({NAME: None})[NAME].partitions
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "SELECT assigned FROM fencewatch.assign_limit_keys(%s, %s::bytea[], '{0}', NULL)",
            [NAME, [partition.tenant_digest]],
        )
        assert cursor.fetchall() == [(2,)]
