"""procrastinate's own tables and functions in the team's database, its workers, and a fake bank for jobs to call."""

import json
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from psycopg.conninfo import make_conninfo

from fencewatch.demo import servers
from tests.factories.node_team import Program
from tests.factories.payment_provider import Provider, provider
from tests.fixtures.cluster import Cluster
from tests.fixtures.processes import ROOT, wait_until
from tests.mirror.team import Team

VENV = ROOT / ".venv-procrastinate"
APP = Path(__file__).with_name("procrastinate_app.py")


@dataclass(frozen=True)
class Queue:
    """Jobs are named by their ids, as text."""

    team: Team
    url: str
    bank: Provider
    folder: Path
    stack: ExitStack

    def create_tables(self, schema: str) -> None:
        """Create procrastinate's tables in `schema`, and make that the search path of the team's session."""
        (file,) = VENV.glob("lib/*/site-packages/procrastinate/sql/schema.sql")
        self.team.run(f"CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema}; {file.read_text()}")

    def call(self, function: str) -> Any:
        return self.team.run(f"SELECT * FROM procrastinate_{function}").fetchone()[0]

    def defer(
        self, task: str = "pay", *, priority: int = 0, lock: str = "", once: str = "", at: str = "NULL", **args: object
    ) -> str:
        """Enqueue a job and return its id. `once` is its queueing lock, and `at` is SQL for its scheduled time."""
        job = f"'default', '{task}', {priority}, nullif('{lock}', ''), nullif('{once}', ''), '{json.dumps(args)}', {at}"
        return str(self.call(f"defer_jobs_v1(ARRAY[ROW({job})::procrastinate_job_to_defer_v1])")[0])

    def claim(self) -> str:
        """Claim the next job as a new worker. Returns "" if there is none."""
        return str(self.call(f"fetch_job_v2(NULL, {self.call('register_worker_v1()')})") or "")

    def running(self, **options: Any) -> str:
        job = self.defer(**options)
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

    def of(self, job: str, column: str = "status") -> object:
        return self.team.run(f"SELECT {column} FROM procrastinate_jobs WHERE id = {job}").fetchone()[0]

    def wait_for(self, job: str, status: str) -> None:
        wait_until(lambda: self.of(job) == status, what=f"job {job} is {status} (see {self.folder})")

    def let_an_hour_pass(self) -> None:
        self.team.run("UPDATE procrastinate_events SET at = at - interval '1 hour'")
        self.team.run("UPDATE procrastinate_workers SET last_heartbeat = last_heartbeat - interval '1 hour'")
        self.team.run("UPDATE procrastinate_jobs SET scheduled_at = scheduled_at - interval '1 hour'")

    def worker(self, kind: str) -> Program:
        log = self.folder / f"{kind}.log"
        command = [VENV / "bin/python", "-I", "-B", APP, self.url, self.bank.url, kind]
        process = servers.spawn(command, log=log, environment={"PGAPPNAME": kind})
        self.stack.callback(servers.end, process)
        return Program(process=process, log=log)

    def freeze_worker(self) -> Program:
        """Let a worker take all due jobs, and freeze it before it pays, outside any transaction."""
        worker = self.worker("last")
        worker.wait_for("Waiting for job to finish")
        worker.process.send_signal(signal.SIGSTOP)
        return worker

    def kill_worker(self) -> str:
        """Return a new job whose worker was killed before it paid."""
        job, worker = self.defer(), self.worker("slow")
        self.wait_for(job, "doing")
        worker.kill()
        sessions = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'slow'"
        wait_until(lambda: not self.team.run(sessions).rowcount, what="its last heartbeat has ended")
        return job


@contextmanager
def procrastinate_queue(team: Team, cluster: Cluster, folder: Path) -> Iterator[Queue]:
    """Install procrastinate's tables in place of `work_item`. The team's role may read them."""
    if not (VENV / "bin/python").exists():
        pytest.skip("procrastinate is not installed. `make test-system` installs it.")
    url = make_conninfo(cluster.superuser_url, dbname=team.superuser.info.dbname)
    with provider() as bank, ExitStack() as stack:
        queue = Queue(team, url, bank, folder, stack)
        team.run("DROP TABLE work_item")
        queue.create_tables("public")
        yield queue
