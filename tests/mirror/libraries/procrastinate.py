"""The adapter of procrastinate."""

import json

from tests.mirror.libraries.adapter import APPS, VENV, Adapter, later_job_limit, python_with


class Procrastinate(Adapter):
    name, table, versions = "procrastinate", "public.procrastinate_jobs", ("3.12",)
    next_schema = "CREATE FUNCTION procrastinate_finish_job_v2() RETURNS int RETURN 1"
    shop = "args->>'shop'"
    is_brief = False
    limits = (later_job_limit("queueing lock", {"once": "limited"}),)
    unique = {"once": "invoice"}
    tested_with = "3.12; the schemas from 3.1 are known"
    itself = "reruns or deletes only if you set that up"

    def install(self):
        python_with("procrastinate")
        (file,) = VENV.glob("lib/*/site-packages/procrastinate/sql/schema.sql")
        self.team.run(file.read_text())

    def let_pass(self, interval, *jobs):
        """A job's times are in its events."""
        super().let_pass(interval, *jobs)
        moved = "UPDATE procrastinate_events SET at = at - %s::interval WHERE job_id = ANY (%s::bigint[])"
        self.team.superuser.execute(moved, [interval, list(jobs)])

    def hold_back(self):
        self.enqueue(later=True, lock="ledger")
        return [self.enqueue(lock="ledger")]

    def enqueue(
        self, payload=None, *, later=False, retries=False, task="pay", priority=0, lock=None, once=None, mode="ordered"
    ):
        """`once` is the job's queueing lock, and `mode` that of its lock."""
        job = "'default', %s, %s, %s, %s, %s, CASE WHEN %s THEN now() + interval '1 day' END, %s"
        arguments = json.dumps((payload or {}) | ({"retries": True} if retries else {}))
        ((ids,),) = self.team.superuser.execute(
            f"SELECT procrastinate_defer_jobs_v2(ARRAY[ROW({job})::procrastinate_job_to_defer_v2])",
            [task, priority, lock, once, arguments, later, mode],
        )
        return str(ids[0])

    def program(self):
        return [*python_with("procrastinate"), APPS / "procrastinate_app.py"], {}
