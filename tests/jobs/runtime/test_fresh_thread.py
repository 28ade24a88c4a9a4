"""A job's fresh thread returns its result and context to the caller, and leaves no sockets behind."""

import gc
import socket
import threading
import weakref
from collections.abc import Iterator
from contextvars import Context, ContextVar
from typing import Any

import pytest

from fencewatch.workitems.jobs.runtime import fresh_thread, open_files


@pytest.fixture
def no_collector() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


def test_the_caller_gets_the_exception_and_the_context_but_no_thread_locals() -> None:
    variable: ContextVar[str] = ContextVar("variable")
    of_thread = threading.local()

    def job() -> None:
        variable.set(variable.get() + " and job")
        of_thread.tenant = "north"
        raise SystemExit(3)

    def attempt() -> str:
        variable.set("caller")
        with pytest.raises(SystemExit, match="3"):
            fresh_thread.call(job)
        return variable.get()

    assert Context().run(attempt) == "caller and job"
    assert vars(of_thread) == fresh_thread.call(lambda: vars(of_thread)) == {}


@pytest.mark.usefixtures("no_collector")
@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
def test_sockets_in_a_thread_locals_reference_cycle_do_not_pile_up() -> None:
    of_thread, alive = threading.local(), weakref.WeakSet[socket.socket]()

    def job() -> None:
        client: list[Any] = [socket.socket()]
        client.append(client)
        of_thread.client = client
        alive.add(client[0])

    for _ in range(4 * open_files.MAX_GROWTH):
        fresh_thread.call(job)

    assert len(alive) < 2 * open_files.MAX_GROWTH
    gc.collect()
