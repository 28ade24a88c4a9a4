"""A team's pgqueuer application, which runs in .venv-procrastinate.

python pgqueuer_app.py URL BANK_URL NAME PAYLOAD...

It enqueues the payloads, and works on one batch. A worker named "frozen" stops itself before it pays. A worker named
"mended" also pays for the jobs whose payload says that they fail.
"""

import asyncio
import os
import signal
import sys
import urllib.request
from datetime import timedelta

import psycopg
from pgqueuer import Job, PsycopgDriver, Queries, QueueManager

URL, BANK_URL, NAME, *PAYLOADS = sys.argv[1:]


async def main() -> None:
    queries = Queries(PsycopgDriver(await psycopg.AsyncConnection.connect(URL, autocommit=True)))
    if not await queries.has_table("pgqueuer"):
        await queries.install()
    for payload in PAYLOADS:
        delay = timedelta(days=1 if payload == "tomorrow" else 0)
        key = payload if "key" in payload else None
        await queries.enqueue("pay_invoice", payload.encode(), execute_after=delay, dedupe_key=key)
    manager = QueueManager(queries)

    @manager.entrypoint("pay_invoice", on_failure="hold", concurrency_limit=4)
    async def pay(job: Job) -> None:
        manager.shutdown.set()
        if NAME == "frozen":
            await queries.queue_size()  # waits for a claim that is under way, which would go on after the freeze
            os.kill(os.getpid(), signal.SIGSTOP)
        if b"fails" in job.payload and NAME != "mended":
            raise TimeoutError("no answer for canary@shop.example")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        opener.addheaders = [("Idempotency-Key", str(job.id))]
        opener.open(f"{BANK_URL}/payments", data=b"{}").close()

    await manager.run()
    sys.stdout.write("ended\n")


asyncio.run(main())
