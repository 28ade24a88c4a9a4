import os
import sys
from argparse import ArgumentParser
from pathlib import Path
from typing import Any

from django.conf import settings

from fencewatch.demo.console import Console
from fencewatch.demo.run import CannotRun, run
from fencewatch.workitems.management.terminal import PlainCommand


def _home() -> Path:
    """Return the demo's data directory: in the checkout, or under ~/.cache if Fencewatch is installed."""
    is_checkout = (settings.ROOT / "pyproject.toml").exists()
    return settings.ROOT / ".demo" if is_checkout else Path.home() / ".cache" / "fencewatch-demo"


class Command(PlainCommand):
    help = "Run the demo until Ctrl-C: servers, workers, the dashboard, and a small company whose providers fail."
    requires_system_checks: list[str] = []  # Django's own declaration

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--port", type=int, default=8000, help="the dashboard's port (default: 8000)")
        parser.add_argument("--fresh", action="store_true", help="delete the data of earlier runs first")

    def handle(self, *args: Any, port: int, fresh: bool, **options: Any) -> None:
        folder = Path(os.environ.get("FENCEWATCH_DEMO_DIR") or _home()).resolve()
        if not 1 <= port <= 65_535:
            sys.exit(f"{port} is not a valid port. Choose one from 1024 to 65535: --port 8001")
        try:
            run(folder=folder, port=port, fresh=fresh, console=Console())
        except CannotRun as error:
            sys.exit(str(error))
