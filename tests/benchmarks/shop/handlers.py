"""The code of the jobs that several queues run. It imports no queue, and no Django."""

import asyncio
import secrets

from tests.benchmarks.shop import starts

CALL_SECONDS = 0.05  # until an API responds


def text() -> str:
    """Return the argument of an async job, which makes its payload about 300 bytes long."""
    return secrets.token_hex(140)


async def nothing() -> None:
    starts.record()


async def wait_for_api() -> None:
    starts.record()
    await asyncio.sleep(CALL_SECONDS)
