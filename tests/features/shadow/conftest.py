"""A Celery application of somebody else, and the watcher beside it."""

import subprocess
import sys
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from tests.fixtures.brokers import Valkey
from tests.fixtures.cluster import Database
from tests.fixtures.processes import StartProcess

type Start = Callable[..., tuple[subprocess.Popen[bytes], Path]]


@pytest.fixture
def shop(valkey: Valkey, monkeypatch: pytest.MonkeyPatch) -> Any:
    """The application's own module, as its producers use it."""
    monkeypatch.setenv("SHOP_BROKER", valkey.url)
    monkeypatch.delitem(sys.modules, "tests.features.shadow.shop", raising=False)
    module = import_module("tests.features.shadow.shop")
    # A result that Python removes during a later test would otherwise wait there for this broker, which is gone.
    module.app.backend.remove_pending_result = lambda result: None
    return module


@pytest.fixture
def start_shop(start_process: StartProcess, valkey: Valkey, database: Database) -> Start:
    """``start_shop("a", "--concurrency=2")``: start a worker of the application, without a setting of ours.

    `patience`: after how many seconds the broker delivers a task again.
    """

    def start(
        name: str, *arguments: str, patience: int = 1, broker: str = valkey.url
    ) -> tuple[subprocess.Popen[bytes], Path]:
        return start_process(
            *(
                "-m",
                "celery",
                "--broker",
                broker,
                "--app",
                "tests.features.shadow.shop",
                "worker",
                "--hostname",
                f"{name}@shop",
            ),
            *("--loglevel", "INFO", "--without-mingle", "--without-gossip", *arguments),
            **{name: None for name in database.environment if name.startswith(("FENCEWATCH_", "DJANGO_"))},
            SHOP_BROKER=valkey.url,
            SHOP_PATIENCE=str(patience),
        )

    return start


@pytest.fixture
def watch(start_process: StartProcess, valkey: Valkey) -> Start:
    """Start `fencewatch shadow` on the application's broker."""

    def start() -> tuple[subprocess.Popen[bytes], Path]:
        return start_process("-m", "fencewatch", "shadow", valkey.url)

    return start
