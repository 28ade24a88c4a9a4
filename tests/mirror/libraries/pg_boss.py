"""The adapter of pg-boss."""

from typing import Any

from tests.mirror.libraries.adapter import Adapter, Limit, later_job_limit, node_with
from tests.mirror.libraries.bank import HANGS

DAY = 24 * 60 * 60


class PgBoss(Adapter):
    name, table, versions = "pg-boss", "pgboss.job", ("12", "11", "10")
    next_schema = "UPDATE pgboss.version SET version = 999"
    shop = "data->>'shop'"
    is_brief = False
    limits = (
        Limit(
            write="requeue",
            what="rerun a job whose copy in a dead letter queue no longer waits, or before 12.23 any job with a copy",
            because="that copy could run too",
            page_says="dead letter",
            options={"to": "pay-or-letter"},
            then=lambda queue: queue.call("fetch", "letters", {"batchSize": 100}),
        ),
        later_job_limit("key", {"to": "pay-once", "singletonKey": "limited"}),
    )
    unique = {"to": "pay-once", "singletonKey": "invoice"}
    tested_with = "10.0 to 12.45"
    itself = (
        "reruns an expired job that has retries left; deletes failed jobs after 7 days, or archives them after 12 hours"
        " in version 10"
    )

    def install(self):
        for name in ("pay", "letters"):
            self.call("createQueue", name)
        self.call("createQueue", "pay-or-letter", {"deadLetter": "letters", "retryLimit": 0})
        self.call(
            "createQueue",
            "pay-once",
            {"policy": "stately" if self.version.startswith(("10", "11.0")) else "exclusive", "retryLimit": 0},
        )

    def give_up(self):
        at_stop = super().give_up()
        self.work_off(at_expiry := self.enqueue(HANGS, expireInSeconds=1))
        return [*at_stop, at_expiry]

    def hold_back(self):
        self.call("createQueue", "one-at-a-time", {"policy": "singleton"})
        self.enqueue(to="one-at-a-time", expireInSeconds=3600)
        assert self.call("fetch", "one-at-a-time")
        job = self.enqueue(to="one-at-a-time")
        assert not self.call("fetch", "one-at-a-time")
        return [job]

    def enqueue(self, payload=None, *, later=False, retries=False, to="pay", **options):
        usual = {"retryLimit": 2, "retryDelay": DAY} if retries else {"retryLimit": 0}
        job = self.call("send", to, payload or {}, usual | ({"startAfter": DAY} if later else {}) | options)
        assert job, "the queue's policy has dropped it"
        return job

    def program(self):
        if self.version not in self.versions:
            return node_with("pg-boss-releases", f"{self.name}-{self.version}")
        return node_with(self.name, self.name if self.version == self.versions[0] else f"{self.name}-{self.version}")


class PgBossByHand(PgBoss):
    """The test fetches and fails jobs in place of a worker."""

    def fetch(self, name: str = "pay") -> list[str]:
        return [job["id"] for job in self.call("fetch", name, {"batchSize": 100})]

    def running(self, to: str = "pay", **options: Any) -> str:
        job = self.enqueue(to=to, **options)
        assert self.fetch(to) == [job]
        return job

    def failed(self, to: str = "pay", **options: Any) -> str:
        self.call("fail", to, job := self.running(to, **options), {"message": "declined"})
        return job

    def supervise(self) -> None:
        """Let pg-boss expire and delete jobs now."""
        self.call("maintain" if self.version.startswith("10") else "supervise")
