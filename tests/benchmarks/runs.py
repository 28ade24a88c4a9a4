"""One run: enqueue jobs, let worker processes do them, and count what became of them."""

import itertools
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import psycopg

from tests.benchmarks import usage
from tests.benchmarks.cells import ROOT, Cell, Engine

type Worker = subprocess.Popen[bytes]

IDLE_SECONDS = 1  # after so long without jobs, workers of all queues wait for one
LOOK_SECONDS = 0.02  # between two looks: asking all the time would slow down what is measured
MEMORY_EVERY = 25  # looks
LONGEST_SECONDS = 120
LATE_SECONDS = 5  # a single job that has not started so long after the last enqueue counts as never started


class Void(Exception):
    """A run that says nothing about speed. The message says why."""


@dataclass(frozen=True, kw_only=True)
class Measured:
    """Jobs per second; commits and microseconds of CPU per job; the highest memory of all worker processes (PSS) in MB."""

    enqueued: float
    done: float
    commits: float
    memory: float
    worker_cpu: float
    server_cpu: float
    responses: Sequence[float] = ()  # the seconds that each request took


@dataclass(frozen=True, kw_only=True)
class Beside:
    """A run on a backlog, in the units of Measured. `waits`: the seconds of each single job that started."""

    done: float
    memory: float
    worker_cpu: float
    server_cpu: float
    waits: Sequence[float]


@dataclass(frozen=True, kw_only=True)
class Reading:
    """A time, and the seconds of CPU that the workers and PostgreSQL had used by then."""

    at: float
    workers: float
    server: float


@dataclass(frozen=True, kw_only=True)
class Queue:
    """An engine with a database of its own."""

    engine: Engine
    url: str
    log: Path
    _last_counts: dict[str, int] = field(default_factory=dict)  # after the last run: counting again takes long

    def install(self) -> str:
        """Make the tables. Returns the engine's version."""
        return str(self._answer("prepare")["version"])

    def fill(self, *, rows: int) -> None:
        """Add the rows that the queue has at the start."""
        with self._connect() as superuser:
            if rows:
                self.engine.fill(superuser, rows)
            superuser.execute("VACUUM ANALYZE")

    def drain(self, cell: Cell, *, processes: int) -> Measured:
        """Enqueue jobs, then let workers do them. Raises: Void."""
        with self.counted(cell):
            responses = self._ask_for("request", cell, cell.requests)["seconds"] if cell.requests else []
            seconds = self._ask_for("enqueue", cell, cell.jobs - cell.requests)["seconds"]
            with self._workers(cell, processes=processes, meanwhile=self._tidy) as workers:
                commits = self._commits()
                started = replace(self._read(workers), at=time.monotonic())
                ended, memory = self._finish(cell, workers)
            commits = self._commits() - commits
        return Measured(
            enqueued=(cell.jobs - cell.requests) / seconds,
            responses=responses,
            done=cell.jobs / (ended.at - started.at),
            commits=commits / cell.jobs,
            memory=memory / 1e6,
            worker_cpu=(ended.workers - started.workers) / cell.jobs * 1e6,
            server_cpu=(ended.server - started.server) / cell.jobs * 1e6,
        )

    def trickle(self, cell: Cell) -> list[float]:
        """Enqueue jobs one by one for an idle worker. Returns how many seconds each waited. Raises: Void."""
        with self.counted(cell), self._workers(cell, processes=1) as workers:
            _ask(workers)
            time.sleep(IDLE_SECONDS)
            self._ask_for("trickle", cell, cell.jobs)
            self._finish(cell, workers)
            return list(_ask(workers, "waits")[0]["waits"])

    @contextmanager
    def fed(self, cell: Cell, *, rate: int) -> Iterator[list[float]]:
        """Feed one worker so many jobs a second. After the block, the list has how long each waited. Raises: Void."""
        waits: list[float] = []
        with self.counted(cell), self._workers(cell, processes=1) as workers, ThreadPoolExecutor() as threads:
            _ask(workers)
            time.sleep(IDLE_SECONDS)
            producer = threads.submit(self._answer, "feed", cell.task, str(cell.jobs), str(rate))
            yield waits
            producer.result()
            self._finish(cell, workers)
            waits += _ask(workers, "waits")[0]["waits"]

    def beside_backlog(self, cell: Cell, *, backlog: int, longest_wait: float, awaits_singles: bool) -> Beside:
        """Enqueue jobs one by one while a worker works on a backlog, whose jobs wait longer than `longest_wait`.

        If the cell has variables, they apply only to the single jobs and to a second worker, which runs those.
        The throughput is that between the first and the last enqueue. Raises: Void.
        """

        def top_up() -> None:
            with self._connect() as superuser:
                self.engine.fill(superuser, backlog)
            self._tidy()

        def singles() -> list[float]:
            return [wait for wait in _ask(second or workers, "waits")[0]["waits"] if wait < longest_wait]

        before = dict(self._last_counts) or self._counts()
        with (
            self._workers(cell, processes=1 if cell.variables else 0) as second,
            self._workers(replace(cell, variables={}), processes=1, meanwhile=top_up) as workers,
            ThreadPoolExecutor() as threads,
        ):
            _ask(second)
            self._await_first_job(workers)
            first, started = _ask(workers)[0]["ran"], self._read(workers)
            producer = threads.submit(self._ask_for, "trickle", cell, cell.jobs)
            looks, memory = [], 0
            while not producer.done():
                looks.append((_ask(workers)[0]["ran"], time.monotonic()))
                if len(looks) % MEMORY_EVERY == 0:
                    memory = max(memory, usage.memory_bytes([workers[0].pid]))
                time.sleep(LOOK_SECONDS)
            jobs, ended = _ask(workers)[0]["ran"] - first, self._read(workers)
            while awaits_singles and len(singles()) < cell.jobs and time.monotonic() < ended.at + LATE_SECONDS:
                time.sleep(10 * LOOK_SECONDS)
            waits = singles()
            for worker in workers + second:
                worker.terminate()  # it finishes its claims, which the next run would otherwise take over
            ran = sum(_told(worker)["ran"] for worker in workers + second)
        self._require_counts(before, jobs=ran)
        if not jobs or ran >= backlog:
            raise Void(f"{ran:,} jobs ran, of a backlog of {backlog:,}")
        span = producer.result()
        (ran_before, began), *_, (ran_after, last) = [look for look in looks if span["began"] < look[1] < span["ended"]]
        return Beside(
            done=(ran_after - ran_before) / (last - began),
            memory=memory / 1e6,
            worker_cpu=(ended.workers - started.workers) / jobs * 1e6,
            server_cpu=(ended.server - started.server) / jobs * 1e6,
            waits=waits,
        )

    def _await_first_job(self, workers: Sequence[Worker]) -> None:
        deadline = time.monotonic() + LONGEST_SECONDS
        while not _ask(workers)[0]["ran"]:
            if time.monotonic() > deadline:
                raise Void(f"after {LONGEST_SECONDS} s no job had run; see {self.log}")
            time.sleep(LOOK_SECONDS)

    def _finish(self, cell: Cell, workers: Sequence[Worker]) -> tuple[Reading, int]:
        """Wait until no job is left. Returns when that was, and the highest memory in bytes."""
        with self._connect() as superuser:
            pids = [worker.pid for worker in workers]
            deadline, memory = time.monotonic() + LONGEST_SECONDS, 0
            for look in itertools.count():
                now = time.monotonic()  # before the question, since its answer takes long where finished jobs are kept
                ran = sum(answer["ran"] for answer in _ask(workers))
                # Only a worker that has run everything makes us ask the database, which this would slow down.
                if ran >= cell.jobs and not _one(superuser, self.engine.is_left):
                    break
                if time.monotonic() > deadline:
                    raise Void(f"after {LONGEST_SECONDS} s only {ran:,} of {cell.jobs:,} jobs had run; see {self.log}")
                if look % MEMORY_EVERY == 0:
                    memory = max(memory, usage.memory_bytes(pids))
                time.sleep(LOOK_SECONDS)
            if ran != cell.jobs:
                raise Void(f"{ran:,} jobs ran instead of {cell.jobs:,}")
            return replace(self._read(workers), at=now), max(memory, usage.memory_bytes(pids))

    def _read(self, workers: Sequence[Worker]) -> Reading:
        return Reading(
            at=time.monotonic(),
            workers=usage.cpu_seconds(worker.pid for worker in workers),
            server=usage.cpu_seconds([self._postmaster]),
        )

    @cached_property
    def _postmaster(self) -> int:
        with self._connect() as superuser:
            return usage.parent(superuser.info.backend_pid)

    @contextmanager
    def counted(self, cell: Cell) -> Iterator[None]:
        """Void the run if the database does not hold what it should afterwards."""
        before = dict(self._last_counts) or self._counts()
        yield
        self._require_counts(before, jobs=cell.jobs)

    def _require_counts(self, before: Mapping[str, int], *, jobs: int) -> None:
        self._last_counts.update(self._counts())
        for what, count in self._last_counts.items():
            wanted = before[what] + jobs * self.engine.counts[what][1]
            if count != wanted:
                raise Void(f"{count:,} {what} instead of {wanted:,}")

    @contextmanager
    def _workers(
        self, cell: Cell, *, processes: int, meanwhile: Callable[[], None] = lambda: None
    ) -> Iterator[list[Worker]]:
        """Worker processes that have loaded their packages. They start when they are asked for the first time."""
        with ExitStack() as stack:
            workers = [stack.enter_context(self._worker(cell.task, **cell.variables)) for _ in range(processes)]
            meanwhile()
            for worker in workers:
                _told(worker)
            yield workers

    def _tidy(self) -> None:
        with self._connect() as superuser:
            superuser.execute("VACUUM ANALYZE")
            superuser.execute("CHECKPOINT")

    def _ask_for(self, step: str, cell: Cell, jobs: int) -> dict[str, Any]:
        return self._answer(step, cell.task, str(jobs), **cell.variables)

    def _answer(self, *step: str, **variables: str) -> dict[str, Any]:
        with self.log.open("a") as errors:
            ended = subprocess.run(
                [*self.engine.program, *step],
                cwd=ROOT,
                env=self._environment() | variables,
                stdout=subprocess.PIPE,
                stderr=errors,
                check=False,
            )
        if ended.returncode:
            raise Void(f"`{' '.join(step)}` failed; see {self.log}")
        return dict(json.loads(ended.stdout))

    @contextmanager
    def _worker(self, task: str, **variables: str) -> Iterator[Worker]:
        with (
            self.log.open("a") as errors,
            subprocess.Popen(
                [*self.engine.program, "work", task],
                cwd=ROOT,
                env=self._environment() | variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                start_new_session=True,
            ) as worker,
        ):
            try:
                yield worker
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(worker.pid, signal.SIGKILL)  # chancy's worker has processes of its own

    def _environment(self) -> dict[str, str]:
        return {
            "PYTHONPYCACHEPREFIX": str(ROOT / ".venv" / "bytecode"),  # as make does, so that programs start quickly
            **os.environ,
            "PYTHONDONTWRITEBYTECODE": "",
            "BENCH_DATABASE_URL": self.url,
            "BENCH_FOLDER": str(self.log.parent),
        }

    def _connect(self) -> psycopg.Connection[Any]:
        return psycopg.connect(self.url, autocommit=True, options="-c search_path=fencewatch,public")

    def _counts(self) -> dict[str, int]:
        with self._connect() as superuser:
            return {what: _one(superuser, sql) for what, (sql, _) in self.engine.counts.items()}

    def _commits(self) -> int:
        """The number of commits in this database so far. A session reports its last ones when it ends."""
        with psycopg.connect(self.url, dbname="postgres", autocommit=True) as superuser:
            name = psycopg.conninfo.conninfo_to_dict(self.url)["dbname"]
            while _one(
                superuser,
                "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND backend_type = 'client backend'",
                name,
            ):
                time.sleep(LOOK_SECONDS)
            return int(_one(superuser, "SELECT xact_commit FROM pg_stat_database WHERE datname = %s", name))


def _one(connection: psycopg.Connection[Any], sql: str, *values: Any) -> Any:
    (value,) = connection.execute(sql.encode(), values or None).fetchone() or (None,)
    return value


def _ask(workers: Sequence[Worker], line: str = "") -> list[dict[str, Any]]:
    for worker in workers:
        assert worker.stdin is not None
        worker.stdin.write(f"{line}\n".encode())
        worker.stdin.flush()
    return [_told(worker) for worker in workers]


def _told(worker: Worker) -> dict[str, Any]:
    assert worker.stdout is not None
    line = worker.stdout.readline()
    if not line:
        raise Void("a worker ended by itself")
    return dict(json.loads(line))
