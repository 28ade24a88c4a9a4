"""A database with Fencewatch, and the processes of engine.py that work on it."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from tests.benchmarks.server import BYTECODE, ROOT, Void

type Program = subprocess.Popen[bytes]

ENGINE = "tests.benchmarks.load.engine"
IDLE_SECONDS = 1  # after so long a new worker waits for jobs
LOOK_SECONDS = 0.05  # between two looks: asking all the time would slow down what is measured
LONGEST_SECONDS = 120
IS_LEFT = """
SELECT EXISTS (SELECT FROM work_item WHERE job_type LIKE 'bench.%' AND state = 'queued')
    OR EXISTS (SELECT FROM work_item WHERE job_type LIKE 'bench.%' AND state = 'claimed' AND attempts > 0)
"""
SUCCEEDED = "SELECT count(*) FROM work_item WHERE job_type LIKE 'bench.%' AND state = 'succeeded'"


@dataclass(frozen=True, kw_only=True)
class Queue:
    """The superuser's URL of the database, and the file for the errors of its programs."""

    url: str
    log: Path

    def run(self, *step: str) -> None:
        """Run a step of engine.py to its end. Raises: Void."""
        with self.started(ENGINE, *step) as program:
            if program.wait():
                raise Void(f"`{' '.join(step)}` failed; see {self.log}")

    @contextmanager
    def fed(self, *, jobs: int, rate: int) -> Iterator[list[float]]:
        """Feed one worker so many jobs a second. After the block, the list has how long each waited. Raises: Void."""
        waits: list[float] = []
        with self.started(ENGINE, "work") as worker, ThreadPoolExecutor() as threads, self.connect() as superuser:
            told(worker)
            ask(worker)
            time.sleep(IDLE_SECONDS)
            producer = threads.submit(self.run, "feed", str(jobs), str(rate))
            yield waits
            producer.result()
            self.await_handlers(worker, jobs)
            while superuser.execute(IS_LEFT).fetchone() == (True,):
                time.sleep(LOOK_SECONDS)
            if superuser.execute(SUCCEEDED).fetchone() != (jobs,):
                raise Void(f"not all {jobs:,} items succeeded; see {self.log}")
            waits += ask(worker, "waits")["waits"]

    def await_handlers(self, worker: Program, jobs: int) -> None:
        """Wait until the worker has run exactly so many handlers. Raises: Void."""
        deadline = time.monotonic() + LONGEST_SECONDS
        while (ran := ask(worker)["ran"]) != jobs:
            if time.monotonic() > deadline:
                raise Void(f"{ran:,} handlers ran instead of {jobs:,}; see {self.log}")
            time.sleep(LOOK_SECONDS)

    @contextmanager
    def started(self, module: str, *arguments: str) -> Iterator[Program]:
        """Run a module that answers as program.py describes, until the block ends."""
        with (
            self.log.open("a") as errors,
            subprocess.Popen(
                [sys.executable, "-m", module, *arguments],
                cwd=ROOT,
                env=os.environ | BYTECODE | {"BENCH_DATABASE_URL": self.url},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
            ) as program,
        ):
            try:
                yield program
            finally:
                program.kill()

    def connect(self) -> psycopg.Connection[Any]:
        return psycopg.connect(self.url, autocommit=True, options="-c search_path=fencewatch,public")


def ask(program: Program, line: str = "") -> dict[str, Any]:
    """Send a line to a program, and return its answer. Raises: Void."""
    assert program.stdin is not None
    program.stdin.write(f"{line}\n".encode())
    program.stdin.flush()
    return told(program)


def told(program: Program) -> dict[str, Any]:
    """Return a program's next answer. Raises: Void."""
    assert program.stdout is not None
    line = program.stdout.readline()
    if not line:
        raise Void("a program ended by itself")
    return dict(json.loads(line))
