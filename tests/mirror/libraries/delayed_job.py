"""The adapter of delayed_job."""

from tests.fixtures.skips import require
from tests.mirror.libraries.adapter import APPS, Adapter
from tests.mirror.libraries.bank import HANGS

PACKAGES = ("ruby-delayed-job-active-record", "ruby-activejob", "ruby-pg")


class DelayedJob(Adapter):
    name, table, versions = "delayed_job", "public.delayed_jobs", ("4.1",)
    next_schema = "ALTER TABLE delayed_jobs ADD cron text"
    shop = "btrim(substring(handler FROM '(?n) shop: (.*)'), '''')"
    keeps_successes = False
    lacks = {"unique keys": "only plugins have them", "holding back": "a due job waits for no other"}
    tested_with = "4.1"
    itself = "reruns a locked job after 4 hours; deletes a job after its last failure, unless you turn that off"

    def install(self):
        self.call("install")

    def give_up(self):
        self.work_off(timed_out := self.enqueue(HANGS | {"timeout": 1}))
        return [timed_out]

    def enqueue(self, payload=None, *, later=False, retries=False):
        return str(self.call("enqueue", payload or {}, 3 if retries else 1, 24 * 60 * 60 if later else 0))

    def program(self):
        for package in PACKAGES:
            require(package)
        return [require("ruby"), APPS / "delayed_job_app.rb"], {"LANG": "C.UTF-8"}
