"""The adapter of graphile-worker."""

import datetime

from tests.mirror.libraries.adapter import Adapter, Limit, node_with


class GraphileWorker(Adapter):
    name, table, versions = "graphile-worker", "graphile_worker._private_jobs", ("18", "17", "16")
    next_schema = "INSERT INTO graphile_worker.migrations (id) VALUES (999)"
    shop = "payload->>'shop'"
    keeps_successes = False
    limits = (
        Limit(
            write="requeue",
            what="rerun a job that was changed later",
            because="a newer one may have replaced it",
            page_says="a newer job with its key may have replaced it",
            options={"jobKey": "invoice"},
            then=lambda queue: queue.enqueue(later=True, jobKey="invoice"),
        ),
        Limit(
            write="succeed",
            what="mark a row as done",
            because="it would have to be deleted",
            page_says="Only Fencewatch records it, even if it happened",
        ),
    )
    unique = {"jobKey": "another invoice"}
    unreadable = ({"shop": "7", "text": "Thanks \ud83d"}, "{}")  # as JavaScript cuts an emoji
    tested_with = "0.16, 0.17, 0.18"
    itself = "reruns a locked job after 4 hours if it has attempts left; deletes failed jobs if you run its cleanup"

    def install(self):
        self.call("migrate")

    def give_up(self):
        at_kill = super().give_up()
        self.freeze_worker(at_reset := self.enqueue())
        self.let_pass("5 hours", at_reset)
        self.work_off(at_reset)
        return [*at_kill, at_reset]

    def hold_back(self):
        self.freeze_worker(self.enqueue(queueName="ledger")).kill()
        return [self.enqueue(queueName="ledger")]

    def enqueue(self, payload=None, *, later=False, retries=False, **options):
        now = datetime.datetime.now(datetime.UTC)
        if later or retries:
            options["runAt"] = (now + datetime.timedelta(days=1)).isoformat()
        job = self.call("addJob", "pay", payload or {}, {"maxAttempts": 25 if retries else 1, **options})["id"]
        if retries:  # its backoff depends only on the attempts, and is six hours after the tenth
            self.team.run(f"UPDATE {self.table} SET attempts = 9, run_at = now() WHERE id = {job}")
        return job

    def program(self):
        return node_with(self.name, self.name if self.version == self.versions[0] else f"{self.name}-{self.version}")
