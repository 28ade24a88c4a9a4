"""Job types whose handlers take longer than their lease. Some make progress, others make none."""

import ctypes
import time
from contextlib import suppress
from threading import Event

from django.db import connections

from fencewatch.workitems.jobs import Target, Work, happened, job_type
from fencewatch.workitems.jobs.runtime import watchdog
from tests.factories.jobs import SHORT_LEASE, arguments

watchdog.GRACE_SECONDS = SHORT_LEASE  # in the worker that imports this
TIMES = {"lease": SHORT_LEASE, "progress": SHORT_LEASE}

_hangs = Event()


def _ran_long_enough(work: Work) -> bool:
    """Whether the handler has run for so long that without progress it would have been ended."""
    # The handler must run for longer than its lease, and the database measures that in real time. Without this pause it
    # would report progress thousands of times until then.
    time.sleep(0.1)
    return time.monotonic() > work.claim.deadline + 1.5


@job_type("long.beats", **arguments(Target.C, **TIMES))
def beats(work: Work) -> str:
    mark = 0
    work.begin()
    while not _ran_long_enough(work):
        work.heartbeat(mark := mark + 1)
    return "moved_on"


@job_type("long.writes", **arguments(Target.A, **TIMES))
def writes(work: Work) -> str:
    while not _ran_long_enough(work):
        with connections[work.using].cursor() as cursor:
            cursor.execute("SELECT 1")
    return "moved_on"


@job_type("long.hangs", **arguments(Target.C, **TIMES, reconcile=lambda work: happened("broken_off")))
def hangs(work: Work) -> str:
    work.begin()
    _hangs.set()
    Event().wait()
    return "never"


@job_type("long.defies", **arguments(Target.C, **TIMES, reconcile=lambda work: happened("process_ended")))
def defies(work: Work) -> str:
    work.begin()
    while True:
        with suppress(Exception):
            Event().wait()


@job_type("long.seizes", **arguments(Target.C, **TIMES, reconcile=lambda work: happened("process_ended")))
def seizes(work: Work) -> str:
    work.begin()
    # Otherwise this may end the process between the claim of `long.hangs` and its `begin`.
    _hangs.wait(SHORT_LEASE * 0.8)
    # A call that never returns and keeps the interpreter's lock, so Python handles no signal. It needs no processor time.
    libc, mutex = ctypes.PyDLL(None), ctypes.create_string_buffer(128)
    libc.pthread_mutex_init(mutex, None)
    libc.pthread_mutex_lock(mutex)
    libc.pthread_mutex_lock(mutex)
    return "never"
