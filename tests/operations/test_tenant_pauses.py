"""A job type can be paused for one tenant, by that tenant's operator, while the other tenants go on."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from django.db import connections

from fencewatch import Limit
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.alerting.notifications.health import problems_to_notify
from fencewatch.workitems.features.retention.tasks import forget
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.protocol import lease, limits
from fencewatch.workitems.queries.job_types.holds import in_force
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.actions import WHY, audit_entries
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, guard_off, let_leases_run_out
from tests.factories.limits import NAME, add, limited
from tests.factories.pauses import digest_of_tenant, pause, resume
from tests.factories.people import add_person
from tests.factories.plain_worker import CLAIM, INSERT
from tests.factories.worker_reports import report, wait_minutes


@pytest.fixture
def ada(tenants):
    """The operator of the first tenant only."""
    add_job_type()
    return add_person("ada", tenants[0])


def claimed(job_type=JOB_TYPE, **more):
    return {one.tenant_id for one in protocol.claim(job_type=job_type, worker="host/1/aaaa", limit=10, **more)}


def holds_of(user):
    with operator_context(user.pk):
        return tuple(in_force().of_tenants)


def test_only_that_tenants_items_of_that_job_type_wait_until_it_is_resumed(ada, tenants):
    north, south = tenants
    add_job_type("other.job")
    for tenant in tenants:
        enqueue(tenant)
        enqueue(tenant, "op-2", job_type="other.job")
    assert pause(ada, north).outcome == "applied"
    assert [one.tenant_id for one in protocol.due({JOB_TYPE: None})[JOB_TYPE].partitions] == [south]
    assert (claimed(), claimed("other.job"), claimed()) == ({south}, {north, south}, set())
    assert resume(ada, north).outcome == "applied"
    assert claimed() == {north}


def test_a_resume_ends_no_pause_of_another_tenant_or_job_type(ada, tenants, superuser):
    north, south = tenants
    add_job_type("other.job")
    omar = add_person("omar", None)
    for whose, job_type in ((south, JOB_TYPE), (north, "other.job"), (north, JOB_TYPE)):  # the last one ends last
        pause(omar, whose, job_type)
    assert resume(omar, north).outcome == "applied"
    left = {JOB_TYPE: [digest_of_tenant(south)], "other.job": [digest_of_tenant(north)]}
    assert {name: superuser.execute("SELECT held_tenants(%s)", [name]).fetchone()[0] for name in left} == left


def test_a_pause_ends_by_itself_and_is_then_forgotten(ada, tenants, superuser):
    enqueue(tenants[0])
    pause(ada, tenants[0])
    forget()
    assert claimed() == set()
    superuser.execute("UPDATE tenant_hold SET held_until = clock_timestamp()")
    assert (claimed(), holds_of(ada)) == ({tenants[0]}, ())
    assert pause(ada, tenants[0]).outcome == "applied", "the row of an ended pause is in nobody's way"
    superuser.execute("UPDATE tenant_hold SET held_until = clock_timestamp()")
    forget()
    assert superuser.execute("SELECT count(*) FROM tenant_hold").fetchone() == (0,)


def test_a_running_claim_ends_and_an_expired_one_is_not_taken_over(ada, tenants, superuser):
    north, south = tenants
    for tenant, operation in ((north, "runs"), (north, "expires"), (south, "expires")):
        enqueue(tenant, operation)
    runs, _, _ = claim_one(), claim_one(), claim_one()
    pause(ada, north)
    protocol.complete(runs, outcome_code="done")
    let_leases_run_out(superuser)
    assert claim_one().tenant_id == south, "the paused tenant's older claim is not in the way"
    assert claimed(alone=True) == set()
    assert not protocol.due({JOB_TYPE: None})[JOB_TYPE].overdue
    assert lease.overdue([JOB_TYPE], first=True) | lease.overdue([JOB_TYPE], first=False) == set()
    resume(ada, north)
    assert claimed(alone=True) == {north}


@pytest.mark.parametrize("state", ["queued", "claimed"])
def test_a_worker_of_another_program_obeys_it(ada, tenants, foreign, superuser, state):
    north, _ = tenants
    key = {"tenant": north, "operation": "op-1", "hash": b"\x01", "worker": "old"}
    foreign.execute(INSERT, key)
    if state == "claimed":
        foreign.execute(CLAIM, key)
        let_leases_run_out(superuser)
    assert pause(ada, north, "legacy").outcome == "applied"
    assert foreign.execute(CLAIM, key).fetchone() is None
    resume(ada, north, "legacy")
    assert foreign.execute(CLAIM, key).fetchone() is not None
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        foreign.execute("DELETE FROM tenant_hold")


@pytest.mark.parametrize("by", ["none", None, "tenant", "account"])
def test_a_worker_finishes_the_other_tenants_work_and_rests(ada, tenants, superuser, by):
    limits.keys_of.cache_clear()
    job = limited(*([] if by == "none" else [Limit(running=2, by=by)]), target=Target.E)
    for tenant in tenants:
        add(job, tenant, "a", 12)
    pause(ada, tenants[0], NAME)
    states = "SELECT tenant_id, state, count(*) FROM work_item GROUP BY 1, 2"
    work_until_idle([job], seconds=60, concurrency=4)
    assert set(superuser.execute(states)) == {(tenants[0], "queued", 12), (tenants[1], "succeeded", 12)}
    resume(ada, tenants[0], NAME)
    work_until_idle([job], seconds=60, concurrency=4)
    assert set(superuser.execute(states)) == {(tenant, "succeeded", 12) for tenant in tenants}


def test_a_paused_tenants_expired_claim_keeps_no_place_under_a_limit(ada, tenants, superuser):
    limits.keys_of.cache_clear()
    job = limited(Limit(running=1), target=Target.E)
    add(job, tenants[0], "a")
    assert claimed(NAME) == {tenants[0]}
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 minute'")
    add(job, tenants[1], "a")
    pause(ada, tenants[0], NAME)
    assert claimed(NAME, alone=True) == {tenants[1]}


def test_it_needs_the_role_in_that_tenant(ada, tenants, superuser):
    north, south = tenants
    viewer, omar = add_person("vera", north, role="viewer"), add_person("omar", None)
    refused = [pause(ada, south), pause(ada, None), pause(viewer, north), pause(ada, north, tenant=b"")]
    assert {one.because for one in refused} == {"not_permitted"}
    assert pause(omar, north, tenant=bytes(32)).because == "no_such_tenant"
    assert superuser.execute("SELECT FROM audit_entry WHERE tenant_digest = %s", [bytes(32)]).rowcount == 0
    assert [pause(omar, north, "absent").because, pause(omar, north, hours=721).because] == [
        "no_such_job_type",
        "no_such_time",
    ]
    assert holds_of(omar) == ()
    assert pause(omar, south).outcome == "applied"
    (hold,) = holds_of(omar)
    with operator_context(ada.pk):
        assert fetch_all("SELECT held_reason FROM fencewatch.tenant_hold", using=DASHBOARD) == []
    assert resume(ada, south, seen_until=hold.until).because == "not_permitted"


def test_a_tenants_operator_cannot_end_the_pause_of_all_tenants(ada, tenants):
    enqueue(tenants[0])
    pause(add_person("omar", None), None)
    pause(ada, tenants[0])
    assert resume(ada, tenants[0]).outcome == "applied"
    assert claimed() == set()


def test_it_applies_only_to_the_pause_that_the_user_saw(ada, tenants):
    north, _ = tenants
    assert resume(ada, north, seen_until=None).outcome == "changed"
    pause(ada, north)
    (first,) = holds_of(ada)
    assert pause(ada, north).outcome == "changed"
    assert pause(ada, north, seen_until=first.until, hours=1).outcome == "applied"
    (shorter,) = holds_of(ada)
    assert [resume(ada, north, seen_until=seen).outcome for seen in (first.until, None)] == ["changed"] * 2
    assert holds_of(ada) == (shorter,)
    assert shorter.until < first.until
    resume(ada, north)
    assert pause(ada, north, seen_until=shorter.until).outcome == "changed", "it was resumed meanwhile"


def test_it_is_not_stored_for_a_tenant_that_has_moved_to_another_shard(ada, tenants, superuser):
    with guard_off(superuser):
        superuser.execute("UPDATE tenant SET lives_in = 'east' WHERE tenant_id = %s", tenants[:1])
    assert pause(ada, tenants[0]).because == "locked"
    assert superuser.execute("SELECT FROM tenant_hold").rowcount == 0


def test_of_several_who_pause_at_once_one_succeeds(ada, tenants):
    def attempt(_):
        try:
            return pause(ada, tenants[0]).outcome
        finally:
            connections.close_all()

    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(attempt, range(4))) == ["applied", "changed", "changed", "changed"]


def test_each_decision_is_in_the_tenants_audit_log(ada, tenants, superuser):
    pause(ada, tenants[0])
    pause(add_person("vera", tenants[0], role="viewer"), tenants[0])
    resume(ada, tenants[0])
    assert [(one[2], one[3]) for one in audit_entries(superuser, "hold")] == [
        ("applied", None),
        ("refused", "not_permitted"),
    ]
    assert [(one[2], one[-1]) for one in audit_entries(superuser, "release_hold")] == [("applied", WHY)]
    about = superuser.execute("SELECT DISTINCT tenant_digest FROM audit_entry WHERE verb IN ('hold', 'release_hold')")
    assert about.fetchall() == [(digest_of_tenant(tenants[0]),)]


@pytest.mark.parametrize("renamed_first", [True, False])
def test_it_covers_every_name_of_a_renamed_job(ada, tenants, superuser, renamed_first):
    add_job_type("new.job")
    rename = "UPDATE job_type SET renamed_to = 'new.job' WHERE name = 'test.job'"
    for name in (JOB_TYPE, "new.job"):
        enqueue(tenants[0], name, job_type=name)
    if renamed_first:
        superuser.execute(rename)
    pause(ada, tenants[0])
    superuser.execute(rename)
    assert claimed() | claimed("new.job") == set()
    assert pause(ada, tenants[0], "new.job").outcome == "changed"
    assert resume(ada, tenants[0], "new.job").outcome == "applied"
    assert claimed() == claimed("new.job") == {tenants[0]}


def test_its_backlog_raises_no_alarm_and_hides_no_other_tenants(ada, tenants, superuser):
    def alarms():
        ages = superuser.execute(
            "SELECT metric FROM (SELECT * FROM queue_gauges(clock_timestamp())"
            " UNION ALL SELECT * FROM claim_gauges(clock_timestamp())) g WHERE metric LIKE '%age_seconds' AND number > 60"
        )
        both = [digest_of_tenant(tenant) for tenant in tenants]
        told = [[one.kind for one in problems_to_notify(seen, using="keeper")] for seen in ([], both)]
        return told, {metric for (metric,) in ages}

    report()
    enqueue(tenants[0], "expired")
    claim_one()
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '20 minutes'")
    enqueue(tenants[0])
    wait_minutes(superuser, 20)
    assert alarms() == ([["late"], ["late"]], {"queue_age_seconds", "stalled_age_seconds"})
    pause(ada, tenants[0])
    assert alarms() == ([[], []], set())
    enqueue(tenants[1])
    wait_minutes(superuser, 10)
    assert alarms() == ([["late"], ["late"]], {"queue_age_seconds"})
    assert [one.waiting for one in problems_to_notify([], using="keeper")] == [1]
