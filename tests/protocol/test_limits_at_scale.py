"""A claim of a limited job type reads neither a full account's backlog nor every account."""

from datetime import timedelta

import pytest
from django.db import connections

from fencewatch import Limit
from fencewatch.workitems import protocol
from fencewatch.workitems.protocol import limits
from tests.factories.items import guard_off
from tests.factories.limits import NAME, add, limited

pytestmark = pytest.mark.long

ROWS = 1_000_000
FILL = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, available_at, tenant_digest,
                       claim_limit_key)
SELECT w.tenant_id, 'bulk/' || n, w.payload_hash, w.payload_ref, w.job_type,
       w.available_at - n * interval '1 millisecond', w.tenant_digest, {key}
  FROM work_item w, generate_series(1, %s) n
 WHERE w.operation_id = 'full/0'
"""


def entries_read(superuser):
    connections["worker"].cursor().execute("SELECT pg_stat_force_next_flush()")
    return superuser.execute(
        "SELECT (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relname = 'work_item') + seq_tup_read"
        "  FROM pg_stat_user_tables WHERE relname = 'work_item'"
    ).fetchone()[0]


def test_a_backlog_is_not_read(own_job_types, tenants, superuser):
    def claim():
        """Return what a worker's steps claim, and how many index entries and rows they read."""
        partitions = protocol.due({NAME: None})[NAME].partitions
        limits.keys_of.cache_clear()
        before = entries_read(superuser)
        limits.keys_of(NAME, "worker").assign(partitions, None)
        limits.room(NAME, partitions, wanted=10, using="worker")
        claims = protocol.claim(job_type=NAME, worker="w", limit=10, shares=dict.fromkeys(partitions, 10), limited=True)
        read = entries_read(superuser) - before
        print(f"{len(claims)} claimed, {read:,} entries read")
        return [one.operation_id for one in claims], read

    job = limited(Limit(running=1, by="account"), lease=3_600)
    add(job, tenants[0], "full")
    assert claim()[0] == ["full/0"]
    with guard_off(superuser):
        superuser.execute(FILL.format(key="w.claim_limit_key"), [ROWS])
    for statistics in ("from before the backlog", "fresh"):
        add(job, tenants[0], statistics)
        claimed, read = claim()
        assert claimed == [f"{statistics}/0"]
        assert read < 10_000  # most of it is the sweep for items without a key
        superuser.execute("ANALYZE work_item")
        connections["worker"].close()

    with guard_off(superuser):
        accounts = FILL.format(key="substr(w.claim_limit_key, 1, 4) || substr(sha256(int4send(n)), 1, 12)")
        superuser.execute(accounts.replace("'bulk/'", "'account/'").replace("- n *", "+ n * 0.001 *"), [100_000])
    claimed, read = claim()
    assert (len(claimed), read < 12_000) == (10, True)

    limited(Limit(starts=1, per=timedelta(days=1), by="account"), lease=3_600)
    superuser.execute(
        "INSERT INTO limit_start SELECT DISTINCT job_type, tenant_digest, claim_limit_key, now(), 1, 1,"
        " now() + interval '1 day' FROM work_item"
    )
    add(job, tenants[0], "newest")
    claimed, read = claim()
    assert (claimed, read < 12_000) == (["newest/0"], True)
    (partition,), before = protocol.due({NAME: None})[NAME].partitions, entries_read(superuser)
    last, is_free = limits.next_free_key(NAME, partition, after=b"", using="worker")
    assert (last is None, is_free, entries_read(superuser) - before < 2_500) == (False, False, True)

    limited(Limit(running=1, by="tenant"), lease=3_600)
    add(job, tenants[1], "other tenant")
    claimed, read = claim()
    assert (claimed, read < 100) == (["other tenant/0"], True)
