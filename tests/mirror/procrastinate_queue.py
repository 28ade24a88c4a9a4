"""procrastinate in the team's database, where a test calls its SQL functions in place of a worker."""

from typing import Any

from tests.mirror.libraries.procrastinate import Procrastinate


class Queue(Procrastinate):
    def create_tables(self, schema: str) -> None:
        """Create procrastinate's tables in another `schema` too, and make that the search path of the team's session."""
        self.team.run(f"CREATE SCHEMA {schema}; SET search_path = {schema}")
        self.install()

    def call(self, function: str) -> Any:
        return self.team.run(f"SELECT * FROM procrastinate_{function}").fetchone()[0]

    def claim(self) -> str:
        """Claim the next job as a new worker. Returns "" if there is none."""
        return str(self.call(f"fetch_job_v2(NULL, {self.call('register_worker_v1()')})") or "")

    def running(self, payload: Any = None, **options: Any) -> str:
        job = self.enqueue(payload, **options)
        assert self.claim() == job
        return job

    def finish(self, job: str, status: str) -> str:
        self.call(f"finish_job_v1({job}, '{status}', false)")
        return job

    def retry(self, job: str) -> str:
        self.call(f"retry_job_v2({job}, now(), NULL, NULL, NULL)")
        return job

    def abort(self, job: str) -> str:
        """Cancel a waiting job, or ask the worker to abort a running one."""
        self.call(f"cancel_job_v1({job}, true, false)")
        return job

    def of(self, job: str, sql: str = "status") -> Any:
        return self.team.run(f"SELECT {sql} FROM procrastinate_jobs t WHERE id = {job}").fetchone()[0]
