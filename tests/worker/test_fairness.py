"""Workers serve tenants in turn, and higher priorities first, without starving anybody."""

from collections import Counter
from dataclasses import replace
from datetime import timedelta
from itertools import pairwise
from threading import Barrier

import pytest

from fencewatch import Limit
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.protocol import lease
from fencewatch.workitems.worker import backlog, engine, limited_backlog
from fencewatch.workitems.worker.claim_cursor import ClaimCursor
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.items import guard_off
from tests.factories.jobs import define_and_sync, enqueue
from tests.factories.limits import NAME, add, limited, pass_time


class Queue:
    """Job types whose handlers note the order in which they start."""

    def __init__(self, superuser):
        self.superuser, self.jobs, self.started = superuser, {}, []

    def add(self, tenant, name, number=1, *, priority=0, job="billing.refund", target=Target.E):
        if job not in self.jobs:
            self.jobs[job] = define_and_sync(target, self._handle, name=job)
        for place in range(number):
            enqueue(tenant, f"{name}/{place}", job=self.jobs[job], priority=priority)

    def _handle(self, work):
        self.started.append(work.operation_id)
        if work.job.target == Target.D:
            work.begin()
        return "done"

    def run(self, concurrency=1):
        work_until_idle(self.jobs.values(), seconds=60, concurrency=concurrency)
        assert self.superuser.execute("SELECT DISTINCT state FROM work_item").fetchall() == [("succeeded",)]
        return [operation.partition("/")[0] for operation in self.started]

    def claimed(self):
        """The names in the order of their claims, which unlike that of the starts does not depend on threads."""
        rows = self.superuser.execute(
            "SELECT operation_id FROM work_event JOIN work_item USING (item_id) WHERE verb = 'claim' ORDER BY event_id"
        )
        return [operation.partition("/")[0] for (operation,) in rows]


@pytest.fixture(params=["counted", "too many to count"])
def queue(request, superuser, tenants, monkeypatch):
    if request.param != "counted":
        for module in (lease, backlog):
            monkeypatch.setattr(module, "COUNTED", 3)
    return Queue(superuser)


@pytest.mark.parametrize("target", [Target.E, Target.D])
@pytest.mark.parametrize("concurrency", [1, 10])
def test_a_single_job_does_not_wait_for_the_backlog_of_another_tenant(queue, tenants, concurrency, target):
    queue.add(tenants[0], "busy", 40, target=target)
    queue.add(tenants[1], "quiet")
    queue.run(concurrency)
    assert queue.claimed().index("quiet") <= concurrency


def test_tenants_take_turns_and_each_keeps_its_order(queue, tenants):
    add_tenant(tenant_id="third", label="Third")
    for tenant, name, number in ((tenants[0], "a", 6), (tenants[1], "b", 4), ("third", "c", 2)):
        queue.add(tenant, name, number)
    assert "".join(queue.run()) == "abcabcababaa"
    assert [one for one in queue.started if one.startswith("a")] == [f"a/{place}" for place in range(6)]


def test_higher_priorities_go_first(queue, tenants):
    for name, priority in (("low", -100), ("usual", 0), ("highest", 100), ("high", 1)):
        queue.add(tenants[0], name, 2, priority=priority)
    assert queue.run() == ["highest"] * 2 + ["high"] * 2 + ["usual"] * 2 + ["low"] * 2


@pytest.mark.parametrize("job_of_low", ["billing.refund", "billing.other"])
def test_every_tenth_place_goes_to_a_lower_priority(queue, tenants, job_of_low):
    queue.add(tenants[0], "low", 4, job=job_of_low)
    queue.add(tenants[0], "high", 27, priority=5)
    assert queue.run() == (["high"] * 9 + ["low"]) * 3 + ["low"]


@pytest.mark.parametrize("jobs", [("billing.refund",) * 2, ("billing.low", "billing.middle")])
def test_the_lowest_of_three_priorities_is_not_starved_by_the_middle_one(queue, tenants, jobs):
    queue.add(tenants[0], "low", 1, priority=-5, job=jobs[0])
    queue.add(tenants[0], "middle", 5, job=jobs[1])
    queue.add(tenants[0], "high", 25, priority=5)
    assert Counter(queue.run()[:20]) == {"high": 18, "middle": 1, "low": 1}


def test_priority_gives_no_advantage_over_another_tenant(queue, tenants):
    queue.add(tenants[0], "urgent", 5, priority=100)
    queue.add(tenants[1], "idle", 5, priority=-100)
    assert all(one != other for one, other in pairwise(queue.run()))


def test_items_that_are_not_due_take_no_turn(queue, tenants, superuser):
    queue.add(tenants[0], "now", 5)
    queue.add(tenants[1], "later", 5, priority=9)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET available_at = now() + interval '1 hour' WHERE claim_priority = 9")
    (due,) = lease.due({"billing.refund": None}).values()
    assert [(one.tenant_id, one.priority) for one in due.partitions] == [(tenants[0], 0)]
    assert work_until_idle(queue.jobs.values(), seconds=60, concurrency=4).total() == 5


@pytest.mark.parametrize("other", [{"tenant": 1, "priority": 0}, {"tenant": 0, "priority": -5}])
def test_turns_under_a_limit_go_on_from_one_wake_up_to_the_next(tenants, superuser, other):
    queue, cursor = Queue(superuser), ClaimCursor()
    job = queue.jobs[NAME] = limited(Limit(starts=1, per=timedelta(hours=1)))
    queue.add(tenants[0], "busy", 12, job=NAME)
    queue.add(tenants[other["tenant"]], "other", job=NAME, priority=other["priority"])
    for _ in range(10):
        assert work_until_idle([job], seconds=60, concurrency=4, lookout=cursor).total() == 1
        pass_time(superuser, 3_601)
    assert queue.claimed().index("other") == (1 if other["tenant"] else 9)


def test_a_job_that_runs_at_most_once_uses_all_places_of_its_limit(tenants, superuser):
    three = Barrier(3, timeout=30)
    job = limited(Limit(running=3), target=Target.D, handler=lambda work: work.begin() or f"place_{three.wait()}")
    add(job, tenants[0], "a", 6)
    work_until_idle([job], seconds=60, concurrency=10)
    assert superuser.execute("SELECT DISTINCT state FROM work_item").fetchall() == [("succeeded",)]


def test_job_types_that_share_a_limit_take_turns(tenants, superuser, monkeypatch):
    monkeypatch.setattr(limited_backlog, "CHECK_SECONDS", (3_600, 3_600))  # as if each job took long
    job = limited(Limit(running=1), former_names=["billing.old"])
    queue = Queue(superuser)
    queue.jobs = {one.name: one for one in (job, *job.copies)}
    for name in queue.jobs:
        queue.add(tenants[0], name, 20, job=name)
    queue.run(concurrency=4)
    assert min(queue.claimed()[:20].count(name) for name in queue.jobs) >= 5


def test_a_worker_rests_when_a_deploy_has_replaced_its_definition(queue, tenants, monkeypatch):
    for tenant in tenants:
        queue.add(tenant, "old", 5)
    (old,) = queue.jobs.values()
    claim, claims = protocol.claim, []

    def deploy_and_claim(**options):
        job_type_table.sync({old.name: replace(old, priority=1)})
        claims.append(claim(**options))
        return claims[-1]

    monkeypatch.setattr(protocol, "claim", deploy_and_claim)
    monkeypatch.setattr(engine, "BUSY_POLL_SECONDS", 0)  # as with so many tenants that a poll comes before the last
    work_until_idle([old], seconds=60, stop=lambda: len(claims) > 10)
    assert claims == [[]]
