"""The backend in Fencewatch's own test project, with an empty catalogue of tasks."""

import os
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from django.db import connections
from django.tasks import signals
from django.test import override_settings

from fencewatch.workitems.features.task_backend import catalogue, discovery, records
from tests.features.task_backend.tasks import CALLS, TASKS


@pytest.fixture(autouse=True)
def backend(own_job_types: None, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(catalogue, "_declared", {})
    monkeypatch.setattr(catalogue, "_jobs", {})
    monkeypatch.setattr(discovery, "_import_all", lambda: None)
    CALLS.clear()
    with override_settings(TASKS=TASKS):
        yield
    records._thread(os.getpid()).submit(connections.close_all).result()


@pytest.fixture
def heard() -> Iterator[list[tuple[str, str]]]:
    """The signals of django.tasks, each with the status of its result."""
    found: list[tuple[str, str]] = []
    with ExitStack() as stack:
        for name in ("enqueued", "started", "finished"):

            def hear(task_result: Any, name: str = name, **_: Any) -> None:
                found.append((name, task_result.status))

            signal = getattr(signals, f"task_{name}")
            signal.connect(hear, weak=False)
            stack.callback(signal.disconnect, hear)
        yield found
