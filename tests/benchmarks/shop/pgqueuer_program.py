"""The program for pgqueuer, which needs no Django. It has the steps of __main__.py, except `requests`."""

import json
import os
import sys
import time
from collections.abc import Awaitable, Callable

import asyncpg
import pgqueuer
import uvloop

from tests.benchmarks.shop import handlers, starts

BATCH = 500
HANDLERS = {"nothing": handlers.nothing, "wait_for_api": handlers.wait_for_api}


async def main() -> None:
    queue = pgqueuer.PgQueuer.from_asyncpg_connection(await asyncpg.connect(os.environ["BENCH_DATABASE_URL"]))
    match sys.argv[1:]:
        case ["prepare"]:
            await queue.qm.queries.install()
        case ["fill", jobs, name]:
            bodies = [json.dumps({"version": 1, "text": handlers.text()}).encode() for _ in range(int(jobs))]
            await queue.qm.queries.enqueue([name] * len(bodies), bodies, [0] * len(bodies))
            print(time.monotonic())
        case ["work", concurrency, _]:
            starts.keep_writing()
            for name, handler in HANDLERS.items():
                queue.entrypoint(name)(_entrypoint(handler))
            await queue.run(batch_size=BATCH, max_concurrent_tasks=int(concurrency))


def _entrypoint(handler: Callable[[], Awaitable[None]]) -> Callable[[pgqueuer.Job], Awaitable[None]]:
    async def run(job: pgqueuer.Job) -> None:
        json.loads(job.payload or b"")
        await handler()

    return run


if __name__ == "__main__":
    uvloop.run(main())  # as the command `pgq run` does
