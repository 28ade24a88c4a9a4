"""A team's application on Oban for Python."""

import asyncio
import signal
from concurrent.futures import ThreadPoolExecutor

import paying
from oban import Job, Oban, schema, worker
from oban._query import Query


@worker()
class Pay:
    async def process(self, job: Job) -> None:
        await asyncio.to_thread(paying.pay, job.id, job.args)

    def backoff(self, job: Job) -> int:
        return 24 * 60 * 60

    def timeout(self, job: Job) -> float | None:
        return job.args.get("timeout")


async def work() -> None:
    """Without leadership, it neither rescues nor prunes."""
    concurrency, ends, loop = int(paying.CONCURRENCY), asyncio.Event(), asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(concurrency + 1))
    loop.add_signal_handler(signal.SIGTERM, ends.set)
    pool = await Oban.create_pool(paying.URL, max_size=3)
    options = {"leadership": False, "stager": {"interval": 0.2}, "shutdown_grace_period": None}
    async with Oban(pool=pool, queues={"default": concurrency}, **options):
        await ends.wait()
        print("stopping", flush=True)
    await pool.close()


def serve() -> None:
    with asyncio.Runner() as runner:
        pool = runner.run(Oban.create_pool(paying.URL))
        oban, query = Oban(pool=pool), Query(pool)
        paying.serve_as_client(
            {
                "install": lambda: runner.run(schema.install(pool)),
                "enqueue": lambda payload, options: runner.run(oban.enqueue(Pay.new(payload, **options))).id,
                "retry": lambda job: runner.run(oban.retry_job(int(job))),
                "cancel": lambda job: runner.run(query.cancel_many_jobs([int(job)])),
                "rescue": lambda: runner.run(query.rescue_jobs(300)),
                "prune": lambda: runner.run(query.prune_jobs(24 * 60 * 60, 1000)),
            }
        )
        runner.run(pool.close())


if paying.ROLE == "worker":
    asyncio.run(work())
else:
    serve()
