"""Reconcile, redrive and approve on rows that only workers with plain statements run."""

from datetime import timedelta

import pytest
from django.db import DatabaseError, connections

from fencewatch.workitems.db.audit_context import audit_context
from tests.factories import reconciles
from tests.factories.actions import (
    act,
    age_answers,
    age_items,
    answer_check,
    answer_waiting_run,
    audit_entries,
    check_payload_now,
    rule_out,
    seen,
)
from tests.factories.failovers import redefine
from tests.factories.items import HASH, add_job_type, enqueue, fail_over, guard_off, let_leases_run_out, row
from tests.factories.many_items import fill
from tests.factories.people import add_person
from tests.factories.plain_worker import CLAIM, COMPLETE, INSERT, claimed_by, declare, quarantined_by, swept
from tests.factories.second_person import decide, request_verb

LOOK_UP = {"reconciles": True}
DROPS_REPEATS = {"target": "C", "key_window_seconds": 86400}


@pytest.fixture
def tenant(tenants):
    return tenants[0]


@pytest.fixture
def bob(tenant):
    return add_person("bob", tenant)


def denied_by(person, digest, tenant):
    assert act(person, "verdict", digest, seen(tenant), verdict="did_not_happen").outcome == "applied"


def looked_up(person, digest, tenant, verdict="did_not_happen", **more):
    assert act(person, "reconcile", digest, seen(tenant)).outcome == "applied"
    return answer_waiting_run(verdict, job_type="payouts", **more)


def checks_started():
    return reconciles.call_function("SELECT fencewatch.schedule_checks(10)")[0][0]


def test_two_persons_grant_one_attempt_beyond_max_attempts(foreign, superuser, tenant, ada, bob):
    digest = swept(foreign, superuser, tenant)
    assert act(ada, "redrive", digest, seen(tenant)).because == "no_fresh_verdict"
    denied_by(ada, digest, tenant)
    assert act(ada, "redrive", digest, seen(tenant)).because == "second_person_needed"
    request = request_verb(ada, "redrive", tenant)
    (left,) = superuser.execute("SELECT expires_at - now() FROM second_person_request").fetchone()
    assert left > timedelta(hours=3, minutes=50)
    age_answers(superuser, seconds=3 * 3600)
    assert decide(bob, request).outcome == "applied"
    _, operation, _, attempts, _ = foreign.execute(CLAIM, {"worker": "node-2"}).fetchone()
    assert (operation, attempts, row(tenant)["max_attempts"]) == ("op-1", 6, 6)


def test_a_verdict_of_yesterday_allows_no_redrive(foreign, superuser, tenant, ada):
    digest = swept(foreign, superuser, tenant)
    denied_by(ada, digest, tenant)
    age_answers(superuser, seconds=5 * 3600)
    assert act(ada, "redrive", digest, seen(tenant)).because == "no_fresh_verdict"


@pytest.mark.parametrize("declared", [False, True])
def test_two_persons_approve_a_payload_that_nobody_can_check(foreign, superuser, tenant, pia, paul, declared):
    if declared:
        declare({})
    digest = quarantined_by(foreign, tenant)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET attempts = 5")
    assert checks_started() == 0
    assert act(pia, "check", digest, seen(tenant)).because == "payload_unread"
    assert act(pia, "approve", digest, seen(tenant)).because == "not_settled"
    age_items(superuser, seconds=3600)
    assert act(pia, "approve", digest, seen(tenant)).because == "verdict_needed"
    rule_out(superuser, pia, tenant)
    assert act(pia, "approve", digest, seen(tenant)).because == "second_person_needed"
    request = request_verb(pia, "approve", tenant)
    assert decide(pia, request).because == "own_request"
    assert decide(paul, request).outcome == "applied"
    assert foreign.execute(CLAIM, {"worker": "node-2"}).fetchone()[3] == 6


@pytest.mark.parametrize("change", ["fence = fence + 1", "payload_hash = '\\x02'"])
def test_such_an_approval_is_bound_to_fence_and_hash(foreign, superuser, tenant, pia, paul, change):
    quarantined_by(foreign, tenant)
    rule_out(superuser, pia, tenant)
    request = request_verb(pia, "approve", tenant)
    with guard_off(superuser):
        superuser.execute(f"UPDATE work_item SET {change}")
    assert decide(paul, request).outcome == "changed"
    assert row(tenant)["state"] == "quarantined"


def test_a_checked_payload_is_never_approved_by_itself(foreign, superuser, tenant, pia, paul):
    digest = quarantined_by(foreign, tenant)
    age_items(superuser, seconds=30 * 86400)
    declare({"reads_payloads": True})
    assert act(pia, "approve", digest, seen(tenant)).because == "no_fresh_check"
    assert checks_started() == 1
    assert answer_check(job_type="payouts")
    assert (checks_started(), row(tenant)["state"]) == (0, "quarantined")
    assert act(pia, "replace", digest, seen(tenant)).because == "foreign_payloads"
    rule_out(superuser, pia, tenant)
    assert decide(paul, request_verb(pia, "approve", tenant)).outcome == "applied"


@pytest.mark.parametrize("name", ["payouts", "other"])
def test_a_check_under_an_earlier_file_allows_no_approval(foreign, superuser, tenant, pia, name):
    declare({"reads_payloads": True}, {"name": "other", "operation_prefix": "x", "reads_payloads": True})
    digest = quarantined_by(foreign, tenant)
    check_payload_now(pia, digest, tenant, job_type="payouts")
    declare({"name": name, "reads_payloads": True, "schemas": {"1": {"type": "array"}}})
    assert act(pia, "approve", digest, seen(tenant)).because == "no_fresh_check"
    assert checks_started() == 1


@pytest.mark.parametrize(
    ("target", "days_old", "because"),
    [
        ({}, 0, "second_person_needed"),
        ({"target": "A"}, 0, None),
        ({"target": "B"}, 0, None),
        (DROPS_REPEATS, 0, None),
        (DROPS_REPEATS, 2, "second_person_needed"),
        (DROPS_REPEATS | {"attempts_ceiling": 5}, 0, "ceiling_reached"),
    ],
)
def test_the_declared_target_decides_how_many_persons_a_redrive_takes(
    foreign, superuser, tenant, ada, target, days_old, because
):
    digest = swept(foreign, superuser, tenant)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET enqueued_at = now() - make_interval(days => %s)", [days_old])
    declare(LOOK_UP | target)
    assert looked_up(ada, digest, tenant) == "unknown"
    assert act(ada, "redrive", digest, seen(tenant)).because == because


def test_the_schedule_asks_about_old_rows_and_redrives_none(foreign, superuser, tenant):
    swept(foreign, superuser, tenant, seconds_ago=30 * 86400)
    declare(LOOK_UP | DROPS_REPEATS | {"auto_redrives": 3})
    assert reconciles.schedule() == 1
    assert answer_waiting_run("did_not_happen", job_type="payouts") == "unknown"
    assert reconciles.schedule() == 0


@pytest.mark.parametrize("code", [None, "declined"])
def test_did_not_happen_counts_only_after_the_settle_time(foreign, superuser, tenant, ada, code):
    declare(LOOK_UP | {"settle_seconds": 3600})
    digest = swept(foreign, superuser, tenant, seconds_ago=600)
    assert looked_up(ada, digest, tenant, code=code) == "unknown"
    assert superuser.execute("SELECT verdict FROM reconcile_run").fetchall() == [("cannot_tell",)]
    assert act(ada, "redrive", digest, seen(tenant)).because == "no_fresh_answer"
    age_answers(superuser, seconds=300)
    with guard_off(superuser):
        superuser.execute("UPDATE job_type SET declared_at = now() - interval '2 hours' WHERE name = 'payouts'")
    assert reconciles.schedule() == 0
    age_items(superuser, seconds=3000)
    assert reconciles.schedule() == 1
    answer_waiting_run("did_not_happen", code=code, job_type="payouts")
    assert act(ada, "redrive", digest, seen(tenant)).because == ("ended" if code else "second_person_needed")


def test_happened_counts_at_once(foreign, superuser, tenant, ada):
    declare(LOOK_UP)
    assert looked_up(ada, swept(foreign, superuser, tenant, seconds_ago=0), tenant, "happened") == "succeeded"


@pytest.mark.parametrize("name", ["payouts", "other"])
def test_an_answer_under_an_earlier_file_allows_no_redrive(foreign, superuser, tenant, ada, name):
    declare(LOOK_UP)
    digest = swept(foreign, superuser, tenant)
    looked_up(ada, digest, tenant)
    declare(LOOK_UP | {"name": name, "system": "D another host"})
    assert act(ada, "redrive", digest, seen(tenant)).because == "no_fresh_answer"
    assert reconciles.schedule() == 1


def test_rows_get_the_job_type_with_the_longest_prefix(foreign, superuser, tenant):
    done = claimed_by(foreign, tenant, "pay-done")
    foreign.execute(COMPLETE, done)
    swept(foreign, superuser, tenant, "pay-parked")
    held = claimed_by(foreign, tenant, "pay-big-held")
    foreign.execute(INSERT, {"tenant": tenant, "operation": "mail-1", "hash": HASH})
    big = {"name": "big", "operation_prefix": "pay-big-"}
    assert declare({"operation_prefix": "pay-"}, big, {"name": "s3", "payload_ref_prefix": "s3:"}) == [
        "payouts",
        "big",
        "s3",
    ]
    foreign.execute(INSERT, {"tenant": tenant, "operation": "pay-new", "hash": HASH})
    assert enqueue(tenant, "pay-big-new", job_type="legacy").outcome == "enqueued"
    assert enqueue(tenant, "pay-big-new", job_type="legacy").outcome == "replay"

    def types():
        return dict(superuser.execute("SELECT operation_id, job_type FROM work_item").fetchall())

    def counts():
        return superuser.execute(
            "SELECT job_type, sum(items) FROM waiting_count GROUP BY 1 HAVING sum(items) <> 0"
        ).fetchall()

    assert types() == {
        **dict.fromkeys(["pay-done", "mail-1"], "legacy"),
        **dict.fromkeys(["pay-parked", "pay-new"], "payouts"),
        **dict.fromkeys(["pay-big-held", "pay-big-new"], "big"),
    }
    assert counts() == [("payouts", 1)]
    assert declare(big) == ["payouts", "s3"]
    assert (types()["pay-parked"], counts()) == ("legacy", [("legacy", 1)])
    assert declare(big) == []
    assert foreign.execute(COMPLETE, held).rowcount == 1
    assert len(audit_entries(superuser, "job_type_put")) == 5


@pytest.mark.parametrize("declared", [False, True])
def test_rows_keep_their_max_attempts_and_are_claimed_after_a_failover(foreign, superuser, tenant, declared):
    if declared:
        declare({"attempts_ceiling": 2})
    foreign.execute(
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, max_attempts)"
        " VALUES (%s, 'op-1', 'h', 'r', 8)",
        [tenant],
    )
    fail_over(superuser)
    assert foreign.execute(CLAIM, {"worker": "node-1"}).fetchone() is not None
    assert row(tenant)["max_attempts"] == 8


@pytest.mark.parametrize("name", ["legacy", "payouts"])
def test_a_worker_completes_its_claim_although_the_job_type_changed_meanwhile(foreign, tenant, name):
    declare({"operation_prefix": "payouts"})
    held = claimed_by(foreign, tenant, name)
    declare({"operation_prefix": "payouts", "target": "B"})
    with audit_context(reason="more attempts", using="owner"), connections["owner"].cursor() as cursor:
        cursor.execute("""SELECT fencewatch.put_job_type('{"name": "legacy", "attempts_ceiling": 9}')""")
    assert foreign.execute(COMPLETE, held).rowcount == 1


def test_a_file_and_code_cannot_take_each_others_job_types(database):
    add_job_type()
    for name in ("test.job", "legacy"):
        with pytest.raises(DatabaseError, match="is not from a file"):
            declare({"name": name})
    declare({})
    with pytest.raises(DatabaseError, match="a file has declared"), connections["owner"].cursor() as cursor:
        cursor.execute("""SELECT fencewatch.put_job_type('{"name": "payouts", "fingerprint": "of code"}')""")


@pytest.mark.parametrize(
    ("operation", "change"),
    [
        ("ours", "job_type = 'payouts'"),
        ("theirs", "job_type = 'test.job'"),
        ("theirs", "job_type = 'payouts', max_attempts = 9"),
    ],
)
def test_the_guard_allows_no_other_change_of_a_job_type(superuser, tenant, operation, change):
    add_job_type()
    declare({})
    enqueue(tenant, "ours")
    enqueue(tenant, "theirs", job_type="legacy")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET job_type = 'legacy' WHERE operation_id = 'theirs'")
    with pytest.raises(DatabaseError, match="never change"), connections["owner"].cursor() as cursor:
        cursor.execute(f"UPDATE fencewatch.work_item SET {change} WHERE operation_id = %s", [operation])


@pytest.mark.parametrize("rows", [20_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_the_regular_work_for_foreign_rows_does_not_read_the_whole_table(tenants, superuser, rows):
    fill(superuser, rows=rows, types=("legacy",))
    with guard_off(superuser):  # some hundred rows are open, the others have succeeded
        superuser.execute(
            "UPDATE work_item SET state = 'succeeded', lease_owner = NULL, lease_expires_at = NULL"
            " WHERE state <> 'succeeded' AND item_id > 2000"
        )
    superuser.execute(
        "INSERT INTO work_event (item_id, tenant_digest, verb, state_after, fence, attempts, job_type, worker, at)"
        " SELECT item_id, tenant_digest, 'claim', 'claimed', 1, 1, job_type, 'node-1',"
        " now() - interval '1 day' * (1 - item_id::float8 / %s) FROM work_item ORDER BY item_id",
        [rows],
    )
    declare(LOOK_UP | {"reads_payloads": True})
    superuser.execute("VACUUM ANALYZE work_item, work_event")
    for call in ("assign_job_types(1000)", "foreign_workers()", "schedule_reconciles(1)", "schedule_checks(1)"):
        for _ in range(2):  # the first call also reads the catalog
            ((found,),) = superuser.execute(f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT * FROM fencewatch.{call}")
        pages = found[0]["Plan"]["Shared Hit Blocks"] + found[0]["Plan"]["Shared Read Blocks"]
        print(f"{pages:6} pages {found[0]['Execution Time']:8.2f} ms  {call}")
        assert pages < 1500, call


@pytest.mark.parametrize("target", [{}, {"target": "B"}, DROPS_REPEATS])
def test_a_clean_check_does_not_let_one_person_repeat_an_earlier_attempt(foreign, superuser, tenant, pia, target):
    declare({"reads_payloads": True} | target)
    claimed_by(foreign, tenant)
    let_leases_run_out(superuser)
    digest = quarantined_by(foreign, tenant)
    check_payload_now(pia, digest, tenant, job_type="payouts")
    rule_out(superuser, pia, tenant)
    assert act(pia, "approve", digest, seen(tenant)).because == "second_person_needed"


@pytest.mark.parametrize("target", [{}, {"target": "B"}, DROPS_REPEATS])
def test_a_verdict_on_a_quarantined_item_comes_after_its_lookup(foreign, superuser, tenant, pia, paul, target):
    declare(LOOK_UP | target)
    digest = quarantined_by(foreign, tenant)
    age_items(superuser, seconds=3600)
    assert act(pia, "verdict", digest, seen(tenant), verdict="did_not_happen").because == "approval_asks"
    request = request_verb(pia, "approve", tenant)
    assert decide(paul, request).because == "lookup_unclear"
    rule_out(superuser, pia, tenant)
    assert decide(paul, request).state_now == "queued"


def let_hours_pass(superuser, hours):
    age_items(superuser, seconds=hours * 3600)
    age_answers(superuser, seconds=hours * 3600)
    superuser.execute("UPDATE job_type SET declared_at = declared_at - %s", [timedelta(hours=hours)])


def look_up_on_schedule(superuser):
    """Let the keeper ask, and the target find nothing. Returns the verdict that counts."""
    assert superuser.execute("SELECT may_have_work('reconcile', '{payouts}')").fetchone() == (True,)
    assert reconciles.schedule() == 1
    answer_waiting_run("did_not_happen", job_type="payouts")
    return superuser.execute("SELECT verdict FROM reconcile_run ORDER BY run_id DESC").fetchone()[0]


@pytest.mark.parametrize(("hours", "fails_over"), [(12, False), (48, False), (720, False), (48, True)])
def test_the_schedule_looks_again_after_a_long_settle_time(foreign, superuser, tenant, hours, fails_over):
    declare({**LOOK_UP, "settle_seconds": hours * 3600})
    swept(foreign, superuser, tenant)
    assert look_up_on_schedule(superuser) == "cannot_tell"
    if fails_over:
        redefine(superuser, "timeline", row(tenant)["enqueue_timeline"] + 1)
        let_hours_pass(superuser, hours)
        assert look_up_on_schedule(superuser) == "cannot_tell"
    let_hours_pass(superuser, hours - 1)
    assert reconciles.schedule() == 0
    let_hours_pass(superuser, 20)
    assert look_up_on_schedule(superuser) == "did_not_happen"


def test_the_schedule_searches_only_the_job_types_that_are_asked_for(superuser):
    declare(LOOK_UP)
    add_job_type()
    assert superuser.execute("SELECT names FROM reconcile_horizons('{payouts}')").fetchone() == (["payouts"],)


def test_the_schedule_searches_further_back_only_where_a_settle_time_may_run(superuser):
    declare({**LOOK_UP, "settle_seconds": 48 * 3600})
    add_job_type(settle_seconds=48 * 3600)
    let_hours_pass(superuser, 25)
    days = """
    SELECT name, round(extract(epoch FROM now() - since) / 86400)
      FROM reconcile_horizons(NULL), unnest(names, horizons) h (name, since)
    """
    for restored_days_ago, searched_days in ((0.9, 6), (3, 8), (6, 5)):
        with superuser.transaction(force_rollback=True):
            superuser.execute(
                "INSERT INTO attachment (names, is_temporary, restored_at) VALUES ('{}', false, now() - %s)",
                [timedelta(days=restored_days_ago)],
            )
            assert dict(superuser.execute(days).fetchall()) == {"payouts": searched_days, "test.job": 1}
