"""A worker of a team's procrastinate application."""

import asyncio
import logging
import os
from concurrent.futures import ThreadPoolExecutor

import paying
import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=paying.URL, min_size=1, max_size=3))


class RetryTomorrow(procrastinate.BaseRetryStrategy):
    def get_retry_decision(self, *, exception: BaseException, job: procrastinate.jobs.Job) -> object:
        return procrastinate.RetryDecision(retry_in={"days": 1}) if job.task_kwargs.get("retries") else None


@app.task(name="pay", pass_context=True, retry=RetryTomorrow())
async def pay(context: procrastinate.JobContext, **payload: object) -> None:
    await asyncio.to_thread(paying.pay, context.job.id, payload)


async def main() -> None:
    concurrency = int(paying.CONCURRENCY)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(concurrency + 1))
    async with app.open_async():
        await app.run_worker_async(
            concurrency=concurrency,
            update_heartbeat_interval=2,
            fetch_job_polling_interval=0.2,
            shutdown_graceful_timeout=0.1 if "IMPATIENT" in os.environ else None,
        )


logging.basicConfig(level=logging.INFO)
asyncio.run(main())
