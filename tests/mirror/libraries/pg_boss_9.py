"""The adapter of pg-boss 9."""

from tests.mirror.libraries.adapter import Adapter, later_job_limit, node_with
from tests.mirror.libraries.bank import HANGS
from tests.mirror.libraries.pg_boss import DAY


class PgBoss9(Adapter):
    name, table, versions = "pg-boss-9", "pgboss.job", ("9",)
    next_schema = "UPDATE pgboss.version SET version = 999"
    shop = "data->>'shop'"
    limits = (later_job_limit("key", {"singletonKey": "limited"}),)
    lacks = {"holding back": "the table does not say which jobs a worker would skip"}
    unique = {"singletonKey": "invoice"}
    title = "pg-boss 9"
    tested_with = "9.0"
    itself = "reruns an expired job that has retries left; archives failed jobs after 12 hours"

    def install(self):
        self.call("getQueueSize", "pay")  # the client creates the tables as it starts

    def give_up(self):
        self.work_off(by_worker := self.enqueue(HANGS, expireInSeconds=1))
        self.freeze_worker(by_supervisor := self.enqueue())
        self.let_pass("1 hour", by_supervisor)
        self.call("expire")
        return [by_worker, by_supervisor]

    def enqueue(self, payload=None, *, later=False, retries=False, **options):
        usual = {"retryLimit": 2, "retryDelay": DAY} if retries else {"retryLimit": 0}
        job = self.call("send", "pay", payload or {}, usual | ({"startAfter": DAY} if later else {}) | options)
        assert job, "its singleton key has dropped it"
        return job

    def program(self):
        return node_with("pg-boss", self.name)
