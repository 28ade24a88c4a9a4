"""The queues that `make bench` compares, each installed once in the project of shop/, and copied for each run."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import psycopg
import pytest

from fencewatch.demo import servers
from tests.benchmarks.provider import Provider
from tests.benchmarks.server import BYTECODE, FOLDER, ROOT, SETTINGS, Void
from tests.benchmarks.shop import starts
from tests.fixtures.releases import code_of

type Process = subprocess.Popen[str]

HOME = FOLDER / "comparison"
PEERS = ROOT / ".venv-peers"
CONNECTIONS = 10  # the default of FENCEWATCH_WORKER_CONNECTIONS


@dataclass(frozen=True, kw_only=True)
class Queue:
    """A queue. `is_left` is SQL for whether any job is unfinished, and `succeeded` counts those that succeeded.

    `commit` names an earlier release of Fencewatch.
    """

    name: str
    package: str = "fencewatch"
    commit: str = ""
    program: str = "tests.benchmarks.shop"
    is_left: str = (
        "SELECT EXISTS (SELECT FROM fencewatch.work_item WHERE job_type LIKE 'shop.%' AND state = 'queued')"
        " OR EXISTS (SELECT FROM fencewatch.work_item WHERE job_type LIKE 'shop.%' AND state = 'claimed')"
    )
    succeeded: str = "SELECT count(*) FROM fencewatch.work_item WHERE job_type LIKE 'shop.%' AND state = 'succeeded'"

    @property
    def is_peer(self) -> bool:
        return self.package != "fencewatch"

    @property
    def log(self) -> Path:
        return FOLDER / f"{self.name}.log"


FENCEWATCH = Queue(name="Fencewatch")
RELEASE = Queue(name="efb2c616", commit="efb2c616")
PROCRASTINATE = Queue(
    name="procrastinate",
    package="procrastinate",
    is_left="SELECT EXISTS (SELECT FROM procrastinate_jobs WHERE status IN ('todo', 'doing'))",
    succeeded="SELECT count(*) FROM procrastinate_jobs WHERE status = 'succeeded'",
)
PGQUEUER = Queue(
    name="pgqueuer",
    package="pgqueuer",
    program="tests.benchmarks.shop.pgqueuer_program",
    is_left="SELECT EXISTS (SELECT FROM pgqueuer)",
    succeeded="SELECT count(*) FROM pgqueuer_log WHERE status = 'successful'",
)


@dataclass(frozen=True, kw_only=True)
class Shop:
    """The project with one queue, in its own folder and with its own running server and provider."""

    queue: Queue
    folder: Path
    server: servers.Postgres
    superuser: psycopg.Connection[Any]
    provider: Provider
    conn_max_age: int

    def value(self, sql: str) -> Any:
        return self.superuser.execute(sql.encode()).fetchall()[0][0]

    def fill(self, jobs: int, *names: str) -> float:
        """Enqueue so many jobs of each name, and return the time of the commit. Raises: Void."""
        return float(self.run(self.queue.program, "fill", str(jobs), *names))

    def tidy(self) -> None:
        self.superuser.execute("VACUUM ANALYZE")
        self.superuser.execute("CHECKPOINT")

    @contextmanager
    def worker(self, *, concurrency: int) -> Iterator[Process]:
        """Run one worker process until the block ends."""
        ours = ("fencewatch", "worker", f"--concurrency={concurrency}")
        theirs = (self.queue.program, "work", str(concurrency), str(CONNECTIONS))
        with self.started(*(theirs if self.queue.is_peer else ours), is_read=False) as worker:
            yield worker

    def run(self, module: str, *arguments: str) -> str:
        """Run a module to its end, and return its output. Raises: Void."""
        with self.started(module, *arguments) as process:
            output, _ = process.communicate()
        if process.returncode:
            raise Void(f"`{module} {arguments[0]}` failed; see {self.queue.log}")
        return output

    @contextmanager
    def started(self, module: str, *arguments: str, is_read: bool = True) -> Iterator[Process]:
        """Run a module in the queue's Python until the block ends. Its output goes to the log, unless it `is_read`."""
        python = (PEERS if self.queue.is_peer else ROOT / ".venv") / "bin/python"
        with (
            self.queue.log.open("a") as log,
            subprocess.Popen(
                [python, "-m", module, *arguments],
                cwd=self.folder,
                env=self._environment(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE if is_read else log,
                stderr=log,
                text=True,
            ) as process,
        ):
            try:
                yield process
            finally:
                process.kill()

    def _environment(self) -> dict[str, str]:
        """Return the variables of a program. None of the caller's settings of Fencewatch or Django is among them."""
        paths = [_package_of(self.queue.commit), ROOT] if self.queue.commit else [ROOT]
        return {
            **{name: os.environ[name] for name in ("PATH", "HOME", "LANG") if name in os.environ},
            **BYTECODE,
            "PYTHONPATH": os.pathsep.join(map(str, paths)),
            "FENCEWATCH_PROJECT": "tests.benchmarks.shop.settings",
            "BENCH_QUEUE": self.queue.package,
            "BENCH_DATABASE_URL": self.server.url(database="shop"),
            "BENCH_PROVIDER": self.provider.address,
            "BENCH_CONN_MAX_AGE": str(self.conn_max_age),
        }


def versions() -> str:
    """Return the names and versions of the other queues."""
    found = [next(PEERS.glob(f"lib/*/site-packages/{peer.package}-*.dist-info")) for peer in (PROCRASTINATE, PGQUEUER)]
    return ", ".join(path.stem.replace("-", " ") for path in found)


def erase() -> None:
    """Remove all installations."""
    for folder in HOME.glob("*/postgres"):
        servers.erase_postgres(folder=folder)
    shutil.rmtree(HOME, ignore_errors=True)
    _installed.cache_clear()


@contextmanager
def new_shop(queue: Queue, *, provider: Provider | None = None, conn_max_age: int = 0) -> Iterator[Shop]:
    """Start a copy of the queue's installation, so that no run pays for the vacuums or periodic tasks of another."""
    original, port = _installed(queue)
    folder = HOME / f"{queue.name}-run"
    shutil.copytree(original, folder)
    os.sync()
    try:
        with _running(queue, folder, provider or Provider(), conn_max_age=conn_max_age) as shop:
            if not queue.is_peer:
                urls = folder / "fencewatch.env"
                urls.write_text(urls.read_text().replace(f":{port}/", f":{shop.server.port}/"))
            yield shop
    finally:
        servers.erase_postgres(folder=folder / "postgres")
        shutil.rmtree(folder)


@cache
def _installed(queue: Queue) -> tuple[Path, int]:
    """Install the queue as its documentation says. Return the folder, and the port that the server had."""
    folder = HOME / queue.name
    servers.erase_postgres(folder=folder / "postgres")  # of an attempt that failed
    folder.mkdir(parents=True, exist_ok=True)
    (folder / starts.FILE).touch()
    queue.log.write_text("")
    with _running(queue, folder, Provider(), conn_max_age=0) as shop:
        shop.run(queue.program, "prepare")
        if not queue.is_peer:
            admin = shop.server.url(database="shop")
            shop.run("fencewatch", "setup", "--admin-url", admin, "--tenant", "shop", "--person", "ada")
        return folder, shop.server.port


@contextmanager
def _running(queue: Queue, folder: Path, provider: Provider, *, conn_max_age: int) -> Iterator[Shop]:
    server = servers.start_postgres(folder=folder / "postgres", settings=SETTINGS)
    try:
        server.make_database("shop")
        with provider.serving(), psycopg.connect(server.url(database="shop"), autocommit=True) as superuser:
            yield Shop(
                queue=queue,
                folder=folder,
                server=server,
                superuser=superuser,
                provider=provider,
                conn_max_age=conn_max_age,
            )
    finally:
        server.stop()


def _package_of(commit: str) -> Path:
    try:
        return code_of(commit) / "deploy/package"
    except pytest.skip.Exception as why:
        raise Void(str(why)) from None
