"""`fencewatch web`: serve the dashboard, and supervise a keeper and, with a broker, Celery beat."""

import os
import socket
import subprocess
import sys
import tempfile
from argparse import ArgumentParser
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core.management import call_command
from django.core.management.base import CommandError

from fencewatch.compat.variables import without_old
from fencewatch.workitems.maintenance.supervisor import Program, run
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.onboarding.project.environment_file import keeper_process, needed_by

FENCEWATCH = (sys.executable, "-P", "-m", "fencewatch")
GUNICORN = (sys.executable, "-P", "-m", "gunicorn", "--config", "python:fencewatch.dashboard.gunicorn_pages")
BEAT = (sys.executable, "-P", "-m", "celery", "--app", "fencewatch.dashboard", "beat")


class Command(PlainCommand):
    help = "Serve the dashboard until Ctrl-C. Also run the keeper (the maintenance process) and, with a broker, Celery beat."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--alone", action="store_true", help="serve only the dashboard; the keeper and beat run elsewhere"
        )

    def handle(self, *args: Any, alone: bool, **options: Any) -> None:
        if not settings.SERVES_PAGES:
            raise CommandError(
                "FENCEWATCH_WEB_DATABASE_URL is missing. `fencewatch setup` writes it to fencewatch.env, and so does"
                " `fencewatch adopt` for a work table that exists already."
            )
        self._require_free(settings.BIND or "127.0.0.1:8000")
        with tempfile.TemporaryDirectory(prefix="fencewatch-") as folder:
            self._collect(Path(folder))
            self.stdout.write(
                f"The dashboard is at {settings.URL or settings.BIND or 'http://127.0.0.1:8000'}. Ctrl-C stops it."
            )
            # Each process gets only its own secrets. Variables with old names were copied, or belong to a host project.
            variables = without_old(os.environ)
            programs = {"the dashboard": Program(GUNICORN, needed_by("pages", variables))}
            if not alone:
                programs["the keeper"] = Program((*FENCEWATCH, "keeper"), needed_by(keeper_process(), variables))
            if settings.CELERY_BROKER_URL and not alone:
                programs["beat"] = Program(BEAT, needed_by("keeper", variables))
            try:
                run(programs, tell=self.stderr.write)
            except subprocess.CalledProcessError as error:
                raise CommandError(f"{error.cmd} could not start; the lines above say why.") from None

    def _require_free(self, bind: str) -> None:
        """Raise CommandError if the port of `bind` is in use. Gunicorn would keep retrying instead of failing."""
        host, _, port = bind.rpartition(":")
        if not port.isdecimal():  # a Unix socket
            return
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((host.strip("[]"), int(port)))
            except OSError as error:
                raise CommandError(
                    f"{bind} cannot be used ({error.strerror}). If another program has it, set FENCEWATCH_BIND and"
                    " FENCEWATCH_URL to another port."
                ) from None

    def _collect(self, folder: Path) -> None:
        """Run Django's `collectstatic` into `folder`, unless STATIC_ROOT already contains the collected files."""
        if (settings.STATIC_ROOT / "staticfiles.json").exists():
            return
        settings.STATIC_ROOT = folder
        os.environ["FENCEWATCH_STATIC_ROOT"] = str(folder)
        call_command("collectstatic", interactive=False, verbosity=0)
