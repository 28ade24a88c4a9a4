"""The loop of the workers that send a library's statements, because the library itself cannot be installed."""

import signal
import time
from collections.abc import Callable, Sequence
from threading import Thread
from typing import Any

import paying


def work(fetch: Callable[[int], Sequence[Sequence[Any]]], execute: Callable[..., None]) -> None:
    """Until SIGTERM, `fetch` as many jobs as threads are free, and `execute` each in a thread, with its columns."""
    stops: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: stops.append(number))
    running: list[Thread] = []
    while not stops:
        running = [thread for thread in running if thread.is_alive()]
        for fetched in fetch(int(paying.CONCURRENCY) - len(running)):
            running.append(Thread(target=execute, args=fetched))
            running[-1].start()
        time.sleep(0.1)  # the worker's polling interval
    print("stopping", flush=True)
