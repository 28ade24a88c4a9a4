"""The conditions in the writes about providers, and what they read in a large table."""

import pytest
from django.db import DatabaseError, connections

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol import Verb, Write
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, let_leases_run_out, row
from tests.factories.many_items import fill

both = pytest.mark.parametrize("verb", [Verb.WITHDRAW, Verb.DEFER])


def begun(tenant, **of_job_type):
    add_job_type(**of_job_type)
    enqueue(tenant)
    claim = claim_one("first")
    protocol.begin(claim)
    return claim


def as_worker(statement):
    with connections["worker"].cursor() as cursor:
        cursor.execute(statement)


@pytest.mark.parametrize("verb", [Verb.WITHDRAW, Verb.DEFER, Verb.RETRY])
@pytest.mark.parametrize("wrong", ["fence", "worker", "tenant_id", "operation_id"])
def test_only_the_claim_itself_can_write(tenants, verb, wrong):
    claim = begun(tenants[0])
    before = row(tenants[0])
    other = {"fence": claim.fence - 1, "worker": "second", "tenant_id": tenants[1], "operation_id": "op-2"}
    with pytest.raises(OwnershipLost):
        protocol.write(Write(verb, claim._replace(**{wrong: other[wrong]}), "pending"))
    assert row(tenants[0]) == before


@both
def test_only_a_provider_can_have_turned_a_call_away(tenants, verb):
    with pytest.raises(OwnershipLost):
        protocol.write(Write(verb, begun(tenants[0], target="B"), "pending"))


@pytest.mark.parametrize(
    "change",
    [
        "effect_fence = NULL, effect_at = NULL",
        "effect_fence = fence - 1",
        "state = 'queued', outcome_code = 'pending'",
        "state = 'queued', outcome_code = 'retry'",
        "state = 'succeeded', fence = fence + 1",
    ],
)
def test_no_plain_statement_can_do_the_same(tenants, change):
    begun(tenants[0])
    as_worker("""SET fencewatch.action = '{"verb": "webhook"}'""")
    with pytest.raises(DatabaseError, match=r"stamped with the fence|begun under this claim|permission denied"):
        as_worker(f"UPDATE fencewatch.work_item SET {change}")
    as_worker("RESET fencewatch.action")


def test_a_withdrawn_stamp_gives_way_to_the_one_before_it(tenants, superuser):
    first = begun(tenants[0])
    let_leases_run_out(superuser)
    claim_one("second")
    let_leases_run_out(superuser)
    third = claim_one("third")
    protocol.begin(third)
    protocol.write(Write(Verb.WITHDRAW, third))
    assert row(tenants[0])["effect_fence"] == first.fence


def test_a_pending_claim_uses_up_its_clearance(tenants, superuser):
    claim = begun(tenants[0])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET cleared_for_attempt = attempts")
    protocol.write(Write(Verb.DEFER, claim, "pending"))
    following = claim_one("second")
    assert (following.cleared, following.must_reconcile) == (False, True)


@pytest.mark.parametrize("rows", [20_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_a_webhook_and_a_probe_read_few_pages_of_a_large_table(tenants, superuser, rows):
    add_job_type()
    fill(superuser, rows=rows)
    with guard_off(superuser):  # of a million items, some hundred are claimed or unknown
        superuser.execute(
            "UPDATE work_item SET state = 'succeeded', lease_owner = NULL, lease_expires_at = NULL"
            " WHERE state IN ('claimed', 'unknown') AND item_id > 10000"
        )
        superuser.execute(
            "UPDATE work_item SET idempotency_key = md5(operation_id)::uuid, effect_system = (SELECT system FROM job_type"
            " WHERE name = 'test.job')"
        )
    superuser.execute(
        "INSERT INTO provider_reference (item_id, operation_id, reference, fence)"
        " SELECT item_id, operation_id, 're_' || operation_id, 1 FROM work_item"
    )
    superuser.execute("VACUUM ANALYZE work_item, provider_reference")
    ((tenant, key),) = superuser.execute(
        "SELECT tenant_id, idempotency_key FROM work_item WHERE operation_id = 'bulk-100'"
    )
    settle = f"settle('{tenant}', 'test.job', {{}}, 'succeeded', 'paid')".format
    calls = {
        settle("NULL, 're_bulk-100'"): 200,
        settle("NULL, 're_nobody'"): 200,
        settle("'nobody', NULL"): 200,
        settle(f"'{key}', NULL"): 300,
        settle(f"'{'0' * 64}', NULL"): 2_500,
        f"apply_early_webhook('{tenant}', 'bulk-100')": 100,
        "known_effects('test.job')": 300,
    }
    worker = connections["worker"].cursor()  # a superuser has every role of the server, and each costs a look-up
    for call, maximum in calls.items():
        for _ in range(2):  # the first call also reads the catalog
            ((found,),) = worker.execute(f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT fencewatch.{call}")
        pages = found[0]["Plan"]["Shared Hit Blocks"] + found[0]["Plan"]["Shared Read Blocks"]
        print(f"{pages:6} pages {found[0]['Execution Time']:8.2f} ms  {call[:70]}")
        assert pages < maximum, call
