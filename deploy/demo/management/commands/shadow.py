from argparse import ArgumentParser
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError

from fencewatch.demo.looking import run_shadow
from fencewatch.demo.servers import ServerFailed
from fencewatch.workitems.management.terminal import PlainCommand


class Command(PlainCommand):
    help = (
        "Watch an existing Celery application, without changing it. The command runs its own embedded database and"
        " dashboard."
    )
    requires_system_checks: list[str] = []

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("broker_url", help="the application's broker, such as redis://cache:6379/0")
        parser.add_argument("--port", type=int, default=8100, help="the dashboard's port (default: %(default)s)")

    def handle(self, *args: Any, broker_url: str, port: int, **options: Any) -> None:
        if "://" not in broker_url:
            raise CommandError("name the broker of the application, such as redis://cache:6379/0")
        folder = Path.home() / ".cache" / "fencewatch-shadow"
        try:
            run_shadow(broker_url, folder=folder, port=port, say=self.stdout.write)
        except ServerFailed as error:
            raise CommandError(str(error)) from None
