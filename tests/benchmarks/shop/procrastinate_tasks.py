"""The job and the worker, for procrastinate."""

import asyncio
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from procrastinate.contrib.django import app

from tests.benchmarks.shop import starts
from tests.benchmarks.shop.models import Invoice


@app.task
def read_invoice(invoice_id: int = 1) -> None:
    starts.record()
    Invoice.objects.get(pk=invoice_id)


def enqueue(number: int, *, invoice_id: int) -> None:
    read_invoice.defer(invoice_id=invoice_id)


def fill(names: Sequence[str], jobs: int) -> None:
    read_invoice.batch_defer(*[{}] * jobs)


async def work(*, concurrency: int, connections: int) -> None:
    """Do what `manage.py procrastinate worker` does, with a thread and so a Django connection for so many jobs.

    That command leaves the number of threads to asyncio, which takes it from the number of cores.
    """
    starts.keep_writing()
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(connections))
    with app.replace_connector(app.connector.get_worker_connector()):
        async with app.open_async():
            await app.run_worker_async(concurrency=concurrency)
