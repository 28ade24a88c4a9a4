"""One job at the test provider, and the steps by which a test follows one of its items."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from fencewatch import Api, Job, job
from fencewatch.providers import classify
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker import reconciler
from fencewatch.workitems.worker.runner import run_one
from tests.factories.items import let_leases_run_out, moving_times, row
from tests.factories.jobs import make_due
from tests.factories.payment_provider import Provider, reply

DAY = timedelta(days=1)


def failure_is_final(response):
    return classify(response, refused={"failed", "declined"})


def pays(work):
    return work.post("/payments", json={"amount": 5})


async def pays_async(work):
    return await work.post("/payments", json={"amount": 5})


def acts_and_answers(status, body=None, headers=None):
    def answering(handler, provider, key, content):
        provider.act(key, content)
        reply(handler, status, body, headers)

    return answering


@dataclass
class Shop:
    bank: Provider
    superuser: Any
    tenant: str
    job: Job = None

    def define(self, function=pays, *, options=None, **of_api):
        """Define the job, and enqueue the item with the key `1`."""
        api = Api(of_api.pop("url", self.bank.url), **of_api)
        self.job = job(api=api, owner="billing", name="shop.pay", **(options or {}))(function)
        sync(job_types())
        self.enqueue("1")
        return self.job

    def enqueue(self, key):
        self.job.enqueue(tenant=self.tenant, key=key)

    def run(self, *answers, key="1"):
        """Let time pass, and a worker take one item, while the provider answers so. Returns state and outcome code."""
        self.bank.answers += answers
        self.superuser.execute("UPDATE rate_limit SET until = clock_timestamp()")
        let_leases_run_out(self.superuser)
        make_due(self.superuser)
        assert run_one(self.job.definition) is not None, "nothing was due"
        assert self.bank.answers == [], "the provider was asked less often"
        return self.stands(key)

    def reconcile(self, *answers):
        """Let the schedule ask about the unknown items. Returns the verdicts."""
        self.bank.answers += answers
        self.age("updated_at", timedelta(minutes=5))
        jobs = {self.job.definition.name: self.job.definition}
        reconciler.schedule(jobs)
        reconciler.reconcile_waiting(jobs, seconds=30)
        return [verdict for (verdict,) in self.superuser.execute("SELECT verdict FROM reconcile_run ORDER BY run_id")]

    def age(self, column, by):
        with moving_times(self.superuser):
            self.superuser.execute(f"UPDATE work_item SET {column} = {column} - %s", [by])

    def row(self, key="1"):
        return row(self.tenant, f"shop.pay/{key}")

    def stands(self, key="1"):
        return self.row(key)["state"], self.row(key)["outcome_code"]

    def attempts(self, key="1"):
        return self.row(key)["attempts"] - self.row(key)["unspent_attempts"]

    def due_in(self, key="1"):
        """Seconds from the item's last change to its next claim."""
        return round((self.row(key)["available_at"] - self.row(key)["updated_at"]).total_seconds())

    @property
    def methods(self):
        return [method for method, _ in self.bank.requests]
