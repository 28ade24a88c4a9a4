"""pg-boss and graphile-worker in the team's database: their own clients and workers, and a fake bank for jobs to call."""

import json
import re
import secrets
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import pytest

from fencewatch.demo import servers
from fencewatch.workitems.mirror.profiles.built_in import recognise
from fencewatch.workitems.mirror.profiles.mistakes import check_profile
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source
from fencewatch.workitems.mirror.table.rows import Key, Row, look_up
from tests.factories.node_team import Program
from tests.factories.payment_provider import provider
from tests.fixtures.npm import node_modules
from tests.fixtures.processes import wait_until
from tests.fixtures.skips import require
from tests.mirror.attached import Attached
from tests.mirror.team import Team

APP = Path(__file__).with_name("node_queue_app.cjs")
FAR_AHEAD = "2100-01-01T00:00:00Z"
PG_BOSS = ["pg-boss", *(pytest.param(f"pg-boss-{n}", marks=pytest.mark.long) for n in (10, 11))]
GRAPHILE_WORKER = ["graphile-worker", *(pytest.param(f"graphile-worker-{n}", marks=pytest.mark.long) for n in (16, 17))]


class Queue(ABC):
    """Jobs are named by their ids, as text. Unless an option says otherwise, each has one attempt."""

    library: str
    table: str
    next_schema: str  # SQL that records a schema version which no release of the library has

    def __init__(self, package: str, team: Team, folder: Path, stack: ExitStack) -> None:
        self.package, self.team, self.folder, self.stack = package, team, folder, stack
        self.bank = stack.enter_context(provider())
        info = team.superuser.info
        login = urlencode({"host": info.host, "port": info.port, "user": info.user, "password": info.password})
        self._command = [require("nodejs"), APP, package, f"postgresql:///{quote(info.dbname)}?{login}"]
        self._environment = {"NODE_PATH": str(node_modules(self.library))}
        pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self._client = stack.enter_context(subprocess.Popen([*self._command, "client"], env=self._environment, **pipes))

    @abstractmethod
    def install(self) -> None: ...

    @abstractmethod
    def add(self, data: object = None, *, later: bool = False, **options: Any) -> str: ...

    @abstractmethod
    def key(self, job: str) -> Key: ...

    @abstractmethod
    def has_ended(self, job: str) -> bool: ...

    @property
    def profile(self) -> str:
        return f'extends = "{self.library}"\n'

    def call(self, method: str, *values: object) -> Any:
        print(json.dumps([method, *values]), file=self._client.stdin, flush=True)
        return json.loads(self._client.stdout.readline())

    def grant_what_is_printed(self, source: Source) -> None:
        """Revoke all of the role's privileges, then run the GRANTs and policies that the profile's check asks for."""
        schema, role = self.table.partition(".")[0], self.team.role
        self.team.run(f"REVOKE ALL ON ALL TABLES IN SCHEMA {schema} FROM {role}")
        self.team.run(f"REVOKE ALL ON SCHEMA {schema} FROM {role}")
        with pytest.raises(CannotWatch) as refusal:
            check_profile(source, recognise(source), acts=True)
        self.team.run(" ".join(re.findall(r"(?:GRANT|CREATE POLICY) [^;\n]+;", str(refusal.value))))

    def of(self, job: str, sql: str) -> Any:
        """Evaluate `sql` on the job's row. Return None if the row is deleted."""
        return self.team.run(f"SELECT (SELECT {sql} FROM {self.table} t WHERE id = '{job}')").fetchone()[0]

    def row(self, attached: Attached, job: str) -> Row:
        (row,) = look_up(attached.source, attached.table, [self.key(job)])
        return row

    def now(self) -> float:
        return self.team.run("SELECT date_part('epoch', now())").fetchone()[0]

    def let_pass(self, interval: str) -> None:
        """Move every timestamp of every job back by `interval`."""
        times = f"pg_attribute WHERE attrelid = '{self.table}'::regclass AND atttypid = 'timestamptz'::regtype"
        names = [name for (name,) in self.team.run(f"SELECT attname FROM {times}")]
        earlier = ", ".join(f"{name} = {name} - interval '{interval}'" for name in names)
        self.team.run(f"UPDATE {self.table} SET {earlier}")

    def worker(self, kind: str = "healthy", concurrency: int = 3) -> Program:
        log = self.folder / f"{kind}-{secrets.token_hex(4)}.log"
        command = [*self._command, kind, self.bank.url, str(concurrency)]
        process = servers.spawn(command, log=log, environment=self._environment)
        self.stack.callback((worker := Program(process=process, log=log)).kill)
        return worker

    def freeze_worker(self, *jobs: str) -> Program:
        """Let a worker take the due jobs, which must be these, and freeze it before it pays."""
        worker = self.worker("slow", len(jobs))
        for job in jobs:
            worker.wait_for(f"started {job}.")
        worker.process.send_signal(signal.SIGSTOP)
        return worker

    def wait_for_end(self, *jobs: str) -> None:
        wait_until(lambda: all(map(self.has_ended, jobs)), what=f"{jobs} have ended (see {self.folder})")

    def work_off(self, *jobs: str) -> None:
        """Run a healthy worker until these jobs have ended."""
        worker = self.worker()
        self.wait_for_end(*jobs)
        worker.kill()


class PgBoss(Queue):
    library, table = "pg-boss", "pgboss.job"
    next_schema = "UPDATE pgboss.version SET version = 999"

    def install(self) -> None:
        self.call("createQueue", "pay")

    def add(self, data: object = None, *, later: bool = False, to: str = "pay", **options: Any) -> str:
        options |= {"startAfter": FAR_AHEAD} if later else {}
        job = self.call("send", to, data or {}, {"retryLimit": 0, **options})
        assert job, "the queue's policy has dropped it"
        return job

    def key(self, job: str) -> Key:
        return self.of(job, "name"), job

    def has_ended(self, job: str) -> bool:
        return self.of(job, "state > 'active'")

    def fetch(self, name: str = "pay") -> list[str]:
        return [job["id"] for job in self.call("fetch", name, {"batchSize": 100})]

    def running(self, to: str = "pay", **options: Any) -> str:
        job = self.add(to=to, **options)
        assert self.fetch(to) == [job]
        return job

    def failed(self, to: str = "pay", **options: Any) -> str:
        self.call("fail", to, job := self.running(to, **options), {"message": "declined"})
        return job

    def supervise(self) -> None:
        """Let pg-boss expire and delete jobs now."""
        self.call("maintain" if self.package == "pg-boss-10" else "supervise")


class GraphileWorker(Queue):
    library, table = "graphile-worker", "graphile_worker._private_jobs"
    next_schema = "INSERT INTO graphile_worker.migrations (id) VALUES (999)"

    def install(self) -> None:
        self.call("migrate")

    def add(self, data: object = None, *, later: bool = False, **options: Any) -> str:
        options |= {"runAt": FAR_AHEAD} if later else {}
        return self.call("addJob", "pay", data or {}, {"maxAttempts": 1, **options})["id"]

    def key(self, job: str) -> Key:
        return (job,)

    def has_ended(self, job: str) -> bool:
        return not self.of(job, "is_available OR locked_at IS NOT NULL")


@contextmanager
def node_queue(package: str, team: Team, source: Source, folder: Path) -> Iterator[Any]:
    """Install the queue in place of `work_item`. The team's role gets only the privileges that Fencewatch asks for."""
    team.run("DROP TABLE work_item")
    with ExitStack() as stack:
        queue = (PgBoss if package.startswith(PgBoss.library) else GraphileWorker)(package, team, folder, stack)
        queue.install()
        queue.grant_what_is_printed(source)
        yield queue


def redrive(attached: Attached, *jobs: str) -> None:
    attached.let_settle()
    for job in jobs:
        attached.deny(job)
        attached.act(job, "redrive")


def assert_refused(queue: Queue, attached: Attached, job: str, verb: str) -> None:
    """Assert that the action is either not offered or refused, and that the job's row is not written to."""
    version = queue.of(job, "xmin")
    if form := attached.form(job, verb):
        assert attached.send(form).status_code in (409, 422)
    assert queue.of(job, "xmin") == version
