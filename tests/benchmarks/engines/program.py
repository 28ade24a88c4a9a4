"""
What the programs of all measured queues share: their command line, their payloads and their jobs.

    prepare              makes the tables; prints the queue's version
    enqueue TASK JOBS    enqueues jobs in batches; prints the seconds that it took
    request TASK JOBS    enqueues each job in a request, if the program has a view; prints the seconds of each
    trickle TASK JOBS    enqueues jobs one by one, with pauses; prints when it began and ended
    feed TASK JOBS RATE  enqueues so many jobs in each second
    work TASK            is a worker process; answers each line of its input with the number of jobs that it has run

Each answer is one line of JSON. A worker starts at the first line. To the line `waits` it answers how many seconds each
job waited for its start. It ends at the end of its input. If a signal stops it, it answers once more. Each queue has
packages of its own, so nothing else is imported here.
"""

import asyncio
import gc
import inspect
import json
import os
import random
import secrets
import sys
import threading
import time
import timeit
from collections.abc import Callable, Iterator, Mapping
from typing import Any

DATABASE = os.environ["BENCH_DATABASE_URL"]
PAYLOAD_BYTES = 300
BATCH = 1_000
CALL_SECONDS = 0.05  # the answer of an API
PAUSE_SECONDS = (0.005, 0.025)  # between two jobs for an idle worker; random, to fall on no beat of its looks

type Payload = dict[str, Any]
type Batches = Iterator[list[Payload]]

# What the packages print goes to the log, with the errors.
_answers = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)
_waits: list[float] = []  # one for each job; append is safe in threads


def count(payload: Mapping[str, Any]) -> None:
    """Every job calls this once."""
    _waits.append(time.monotonic() - payload["at"])


async def nothing(**payload: Any) -> None:
    """A job that does nothing."""
    count(payload)


async def call(**payload: Any) -> None:
    """A job that waits, as for the answer of an API."""
    count(payload)
    await asyncio.sleep(CALL_SECONDS)


TASKS = {"nothing": nothing, "call": call}


def main(
    version: str,
    *,
    prepare: Callable[[], Any],
    enqueue: Callable[[str, Batches], Any],
    work: Callable[[str], Any],
    request: Callable[[], None] | None = None,
) -> None:
    """Do the step that the command line names. A step may be an ordinary or an asynchronous function."""
    match sys.argv[1:]:
        case ["prepare"]:
            _finish(prepare())
            _answer(version=version)
        case ["enqueue", task, jobs]:
            began: list[float] = []
            _finish(enqueue(task, _batches(int(jobs), began)))
            _answer(seconds=time.perf_counter() - began[0])
        case ["request", _, jobs] if request:
            _answer(seconds=timeit.repeat(request, setup=gc.enable, repeat=int(jobs), number=1))
        case ["trickle", task, jobs]:
            began = []
            _finish(enqueue(task, _singles(int(jobs), began)))
            _answer(began=began[0], ended=time.monotonic())
        case ["feed", task, jobs, rate]:
            _finish(enqueue(task, _steadily(int(jobs), rate=int(rate))))
            _answer()
        case ["work", task]:
            _answer(ran=0)
            sys.stdin.readline()
            threading.Thread(target=_report, daemon=True).start()
            _finish(work(task))
            _answer(ran=len(_waits))
            os._exit(0)


def _finish(step: Any) -> None:
    if inspect.iscoroutine(step):
        import uvloop

        uvloop.run(step)


def _batches(jobs: int, began: list[float]) -> Batches:
    """The time begins when the first batch is taken, so that making payloads and connections is not measured."""
    payloads = [_payload() for _ in range(jobs)]
    began.append(time.perf_counter())
    for first in range(0, jobs, BATCH):
        yield payloads[first : first + BATCH]


def _singles(jobs: int, began: list[float]) -> Batches:
    began.append(time.monotonic())
    for _ in range(jobs):
        time.sleep(random.uniform(*PAUSE_SECONDS))
        yield [_payload()]


def _steadily(jobs: int, *, rate: int) -> Batches:
    """Ten batches a second. A job waits from when it was due, so a producer that falls behind counts too."""
    began = time.monotonic()
    for first in range(0, jobs, rate // 10):
        due = began + first / rate
        time.sleep(max(0, due - time.monotonic()))
        yield [_payload() | {"at": due} for _ in range(min(rate // 10, jobs - first))]


def _payload() -> Payload:
    """300 bytes of JSON. `at` is on a clock that all processes of this machine share."""
    payload = {"version": 1, "at": time.monotonic(), "text": ""}
    return payload | {"text": secrets.token_hex(PAYLOAD_BYTES)[: PAYLOAD_BYTES - len(json.dumps(payload))]}


def _report() -> None:
    line = "\n"
    while line:
        _answer(ran=len(_waits), **({"waits": _waits} if line.strip() else {}))
        line = sys.stdin.readline()
    os._exit(0)


def _answer(**values: Any) -> None:
    print(json.dumps(values), file=_answers, flush=True)
