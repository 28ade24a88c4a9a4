"""Workers serve tenants in turn, and higher priorities first, without starving anybody."""

from collections import Counter
from itertools import pairwise

import pytest

from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.protocol import lease
from fencewatch.workitems.worker import backlog
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.items import guard_off
from tests.factories.jobs import define_and_sync, enqueue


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
