"""A worker of a team's procrastinate application, which runs in .venv-procrastinate.

python procrastinate_app.py URL BANK_URL healthy | slow | last

Only a healthy worker pays at once: the jobs of the others wait for SIGCONT. A `last` worker takes the jobs that are
due and no later ones, and exits when it has tried to store their outcomes.
"""

import asyncio
import logging
import signal
import sys
import urllib.request

import procrastinate

URL, BANK_URL, KIND = sys.argv[1:]
app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=URL, min_size=1))
continued = asyncio.Event()


@app.task(name="export")
async def export() -> None:
    await asyncio.Event().wait()


@app.task(name="pay", pass_context=True, retry=procrastinate.RetryStrategy(retry_exceptions=[TimeoutError]))
async def pay(context: procrastinate.JobContext, *, times_out: bool = False, fails_once: bool = False) -> None:
    if KIND != "healthy":
        await continued.wait()
    if times_out:
        raise TimeoutError
    if fails_once and not context.job.attempts:
        raise ValueError("no such currency")
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.addheaders = [("Idempotency-Key", str(context.job.id))]
    opener.open(f"{BANK_URL}/payments", data=b"{}").close()


async def main() -> None:
    asyncio.get_running_loop().add_signal_handler(signal.SIGCONT, continued.set)
    async with app.open_async():
        await app.run_worker_async(
            concurrency=10,
            wait=KIND != "last",
            update_heartbeat_interval=0.5,
            fetch_job_polling_interval=0.5,
            install_signal_handlers=False,
        )


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    asyncio.run(main())
