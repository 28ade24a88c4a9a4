"""How many events the watcher takes, beside a real worker. `make bench-tests ARGS=tests/features/shadow` prints it."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.fixtures.processes import wait_until

pytestmark = pytest.mark.bench

TASKS = 2_000


def processor_seconds(pid: int) -> float:
    """What a process has used so far. Unlike the time on a clock, it does not depend on what else the machine does."""
    words = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(words[11]) + int(words[12])) / os.sysconf("SC_CLK_TCK")


def test_the_watcher_takes_more_events_than_a_worker_can_make(
    shop: Any, start_shop: Callable[..., Any], watch: Callable[..., Any], superuser: Any
) -> None:
    worker, _ = start_shop("a", "--concurrency=2", "--loglevel=ERROR", "--prefetch-multiplier=100", patience=3600)
    watcher, log = watch()
    wait_until(lambda: "Watching 1 worker" in log.read_text(), what=f"it found the worker (see {log})", process=watcher)
    before = processor_seconds(watcher.pid), processor_seconds(worker.pid)
    with shop.app.producer_pool.acquire() as producer:
        for number in range(TASKS):
            shop.price.apply_async((number,), producer=producer, ignore_result=True)

    def seen() -> int:
        row = superuser.execute("SELECT runs FROM shadow_task WHERE task = 'shop.price'").fetchone()
        return row[0] if row else 0

    wait_until(lambda: seen() >= TASKS, what=f"every run was seen (see {log})", process=watcher)
    used, by_worker = processor_seconds(watcher.pid) - before[0], processor_seconds(worker.pid) - before[1]
    print(
        f"\n{3 * TASKS / used:,.0f} events per second of one core; the worker's own process makes {3 * TASKS / by_worker:,.0f}"
    )
    assert superuser.execute("SELECT count(*) FROM shadow_finding").fetchone() == (0,)
    assert seen() == TASKS
    assert used < by_worker
