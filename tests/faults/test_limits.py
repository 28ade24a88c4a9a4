"""Limits hold across worker processes while one is killed and one is frozen, and their places come back."""

import signal
from collections import defaultdict
from itertools import product
from pathlib import Path
from typing import Any

import pytest
from django.db import transaction

from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated
from tests.factories.jobs import enqueue
from tests.fixtures.processes import StartProcess, wait_until

with isolated():
    from tests.faults import limited_jobs

pytestmark = [pytest.mark.programs, pytest.mark.long]

ITEMS = (20, 8)  # of each account, by tenant

# An independent record: at each claim, the items that then have a live lease. The trigger runs after the claim has
# taken its turn, so it sees every earlier claim.
OBSERVE = """
CREATE TABLE public.seen (job_type text, tenant text, account text, at timestamptz, of_type int, of_tenant int,
                          of_account int);
CREATE FUNCTION public.observe() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    INSERT INTO public.seen
    SELECT NEW.job_type, NEW.tenant_id, split_part(NEW.operation_id, '/', 2), NEW.claimed_at, count(*),
           count(*) FILTER (WHERE w.tenant_id = NEW.tenant_id),
           count(*) FILTER (WHERE w.tenant_id = NEW.tenant_id
                              AND split_part(w.operation_id, '/', 2) = split_part(NEW.operation_id, '/', 2))
      FROM fencewatch.work_item w
     WHERE w.job_type = NEW.job_type AND w.state = 'claimed' AND w.lease_expires_at > clock_timestamp();
    RETURN NULL;
END $$;
CREATE TRIGGER observe AFTER UPDATE ON fencewatch.work_item FOR EACH ROW
    WHEN (NEW.state = 'claimed' AND NEW.fence > OLD.fence) EXECUTE FUNCTION public.observe();
"""


def most_in_a_period(starts: list[tuple[Any, ...]], scope: int) -> int:
    """The most starts in any period and scope. `scope` is the number of leading columns that name it."""
    times = defaultdict(list)
    for *names, at in starts:
        times[tuple(names[:scope])].append(at)
    return max(
        sum(first <= at <= first + limited_jobs.PERIOD for at in mine) for mine in times.values() for first in mine
    )


def test_no_more_is_admitted_than_each_limit_allows(
    tenants: tuple[str, str], superuser: Any, start_process: StartProcess, tmp_path: Path
) -> None:
    jobs = [limited_jobs.running, limited_jobs.starts]
    sync({job.definition.name: job.definition for job in jobs})
    gate = tmp_path / "gate"
    variables = {"FENCEWATCH_JOB_MODULES": "tests.faults.limited_jobs", "GATE": str(gate)}
    processes = [start_process("manage.py", "worker", "--concurrency", "8", **variables)[0] for _ in range(4)]

    def values(query: str) -> list[Any]:
        return [row[0] for row in superuser.execute(query)]

    wait_until(lambda: len(values("SELECT 1 FROM worker_presence")) == 4, what="four workers run")
    superuser.execute(OBSERVE)
    holders = (
        "SELECT split_part(lease_owner, '/', 2)::int FROM work_item"
        " WHERE state = 'claimed' AND job_type = 'limited.running'"
    )
    for fault in (signal.SIGKILL, signal.SIGSTOP):
        gate.touch()
        with transaction.atomic(using="worker"):
            for job, (tenant, items), account in product(jobs, zip(tenants, ITEMS, strict=True), "ab"):
                body = job.body({"account": account})
                for number in range(items):
                    enqueue(tenant, f"{job.__name__}/{account}/{fault.name}-{number}", job=job.definition, body=body)
        wait_until(lambda: len(values(holders)) == 5, what="every place is taken")
        struck = next(process for process in processes if process.pid in values(holders))
        struck.send_signal(fault)
        gate.unlink()
        wait_until(lambda: not values("SELECT 1 FROM work_item WHERE state <> 'succeeded'"), what="the others finish")
    struck.send_signal(signal.SIGCONT)

    assert len(values("SELECT 1 FROM work_event WHERE verb = 'takeover'")) >= 2
    assert superuser.execute(
        "SELECT max(of_type), max(of_tenant), max(of_account) FROM public.seen WHERE job_type = 'limited.running'"
    ).fetchone() == (5, 3, 2)
    starts = superuser.execute(
        "SELECT tenant, account, at FROM public.seen WHERE job_type = 'limited.starts'"
    ).fetchall()
    assert [most_in_a_period(starts, scope) for scope in range(3)] == [16, 10, 6]
