"""`fencewatch shadow`: observe an existing Celery application without changing its code."""

import os
import signal
import time
from argparse import ArgumentParser
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import CommandError

from fencewatch.dashboard.embedded.processes import ServerFailed
from fencewatch.dashboard.embedded.shadowing import run_shadow
from fencewatch.workitems.conf import environment
from fencewatch.workitems.db.guards.safe_roles import require_safe_roles
from fencewatch.workitems.management.terminal import PlainCommand

PORT = 8100
PATIENCE_SECONDS = 15.0  # the wait for a watcher that was just killed to be seen as gone


class Command(PlainCommand):
    help = (
        "Watch an existing Celery application: which tasks run twice, overlap, end late or get lost. It needs no change of"
        " the application. The page /shadow/ shows the same. Without fencewatch.env, it starts a database and a dashboard"
        " of its own."
    )
    requires_system_checks: list[str] = []
    expected_errors = (ImproperlyConfigured, ServerFailed)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "broker_url",
            nargs="?",
            default=settings.SHADOW_URL,
            help="the application's broker, such as redis://cache:6379/0 (default: FENCEWATCH_SHADOW_URL)",
        )
        parser.add_argument("--port", type=int, help=f"the port of its own dashboard (default: {PORT})")

    def handle(self, *args: Any, broker_url: str, port: int | None, **options: Any) -> None:
        if "://" not in broker_url:
            raise CommandError("name the broker of the application, such as redis://cache:6379/0")
        # command_line.py chooses the settings without the dashboard if it finds no installation.
        if "fencewatch.dashboard" not in settings.INSTALLED_APPS:
            folder = Path.home() / ".cache" / "fencewatch-shadow"
            run_shadow(broker_url, folder=folder, port=PORT if port is None else port, say=self.stdout.write)
        elif port is not None:
            raise CommandError("--port has no use in an installation, where `fencewatch web` serves the dashboard.")
        else:
            self._watch(broker_url)

    def _watch(self, broker_url: str) -> None:
        from fencewatch.workitems.features.shadow.lines import Lines
        from fencewatch.workitems.features.shadow.record import Record, name_of
        from fencewatch.workitems.features.shadow.watcher import Watcher

        environment.required("FENCEWATCH_KEEPER_DATABASE_URL", because="the watcher writes with it")
        require_safe_roles("keeper")
        for name in [name for name in os.environ if name.startswith("CELERY_")]:
            del os.environ[name]  # Celery would prefer a broker that is named there
        application = name_of(broker_url)
        record = Record(application)
        self._begin(record, application)
        self._say(f"Watching {application}. Ctrl-C ends it.")
        watcher = Watcher(broker_url, record=record, tell=Lines(record, say=self._say).tell, say=self._say)
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: watcher.end())
        watcher.run()
        record.end()

    def _begin(self, record: Any, application: str) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not record.begin():
            if time.monotonic() > deadline:
                raise CommandError(f"another process watches {application} already. One is enough.")
            time.sleep(1)

    def _say(self, text: str) -> None:
        self.stdout.write(f"{time.strftime('%H:%M:%S')}  {text}")
        self.stdout.flush()
