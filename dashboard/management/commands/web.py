"""`fencewatch web`: serve the dashboard, and supervise a keeper and, with a broker, Celery beat."""

import os
import subprocess
import sys
import tempfile
from argparse import ArgumentParser
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core.management import call_command
from django.core.management.base import CommandError
from django.db import DatabaseError, connections

from fencewatch.compat.variables import without_old
from fencewatch.dashboard.embedded.processes import why_not_bound
from fencewatch.workitems.conf import databases, environment, options
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.features.project.environment_file import keeper_process, needed_by
from fencewatch.workitems.features.project.pages_environment import of_pages
from fencewatch.workitems.maintenance.supervisor import Program, run
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.mirror.store.attachment import why_not_matched

FENCEWATCH = (sys.executable, "-P", "-m", "fencewatch")
GUNICORN = (sys.executable, "-P", "-m", "gunicorn", "--config", "python:fencewatch.dashboard.gunicorn_pages")
BEAT = (sys.executable, "-P", "-m", "celery", "--app", "fencewatch.dashboard", "beat")
BIND, URL = "FENCEWATCH_BIND", "FENCEWATCH_URL"


class Command(PlainCommand):
    help = "Serve the dashboard until Ctrl-C. Also run the keeper (the maintenance process)."
    requires_system_checks = "__all__"

    def add_arguments(self, parser: ArgumentParser) -> None:
        others = "the keeper and, with a broker, Celery beat" if abilities().run_jobs else "the keeper"
        parser.add_argument("--alone", action="store_true", help=f"serve only the dashboard, without {others}")

    def handle(self, *args: Any, alone: bool, **given: Any) -> None:
        if not settings.SERVES_PAGES:
            raise CommandError(
                "FENCEWATCH_WEB_DATABASE_URL is missing. `fencewatch setup` writes it to fencewatch.env, and so does"
                " `fencewatch adopt` for a work table that exists already."
            )
        moved = self._moved_to_port()
        bind, url = moved.get(BIND, settings.BIND), moved.get(URL, settings.URL)
        self._require_free(bind or "127.0.0.1:8000", variable="PORT" if moved else BIND)
        self._require_same_attachment()
        with tempfile.TemporaryDirectory(prefix="fencewatch-") as folder:
            self._collect(Path(folder))
            self.stdout.write(f"The dashboard is at {url or bind or 'http://127.0.0.1:8000'}. Ctrl-C stops it.")
            # Each process gets only its own secrets. Variables with old names were copied, or belong to a host project.
            variables = without_old(os.environ) | moved
            programs = {"the dashboard": Program(GUNICORN, of_pages(variables))}
            if not alone:
                programs["the keeper"] = Program((*FENCEWATCH, "keeper"), needed_by(keeper_process(), variables))
            if settings.CELERY_BROKER_URL and not alone:
                programs["beat"] = Program(BEAT, needed_by("keeper", variables))
            try:
                run(programs, tell=self.stderr.write)
            except subprocess.CalledProcessError as error:
                raise CommandError(f"{error.cmd} could not start; the lines above say why.") from None

    def _moved_to_port(self) -> dict[str, str]:
        """Return the variables that move the dashboard to PORT. An exported FENCEWATCH_BIND wins, and a stored one not."""
        if BIND in environment.EXPORTED or not environment.text("PORT"):
            return {}
        port = environment.number("PORT", maximum=65535)
        if not settings.INSECURE_HTTP:
            self.stdout.write(
                f"PORT is set, so the dashboard listens on 0.0.0.0:{port}. It takes only HTTPS requests, from a proxy in"
                " FENCEWATCH_PROXY_ADDRESSES."
            )
            return {BIND: f"0.0.0.0:{port}"}
        bind = f"127.0.0.1:{port}"
        self.stdout.write(
            f"PORT is set, so the dashboard listens on {bind}. For all interfaces, turn off FENCEWATCH_INSECURE_HTTP."
        )
        # Set-up's default URL names the address that PORT replaces.
        return {BIND: bind} | ({URL: f"http://{bind}"} if f"http://{settings.BIND}" == settings.URL else {})

    def _require_free(self, bind: str, *, variable: str) -> None:
        """Raise CommandError if the port of `bind` is in use. Gunicorn would keep retrying instead of failing."""
        if why_not := why_not_bound(bind):
            raise CommandError(
                f"{bind} cannot be used ({why_not}). If another program has it, set {variable} and"
                " FENCEWATCH_URL to another port."
            )

    def _require_same_attachment(self) -> None:
        """Raise CommandError if only one of the database and the environment knows of an attached table."""
        # A pool would wait for a database that is down, and keep its connections in this process.
        connection = connections[databases.DASHBOARD].copy()
        connection.settings_dict["OPTIONS"].pop("pool", None)
        # The dashboard starts without its database, and says itself if the schema does not suit it.
        with suppress(DatabaseError), closing(connection), connection.cursor() as cursor:
            cursor.execute("SELECT fencewatch.is_attached()")
            if why_not := why_not_matched(is_attached=cursor.fetchone()[0]):
                raise CommandError(why_not)
        if options.ATTACHED_URL and "keeper" not in connections.settings:
            raise CommandError("FENCEWATCH_KEEPER_DATABASE_URL is missing. Actions on an attached table need it.")

    def _collect(self, folder: Path) -> None:
        """Run Django's `collectstatic` into `folder`, unless STATIC_ROOT already contains the collected files."""
        if (settings.STATIC_ROOT / "staticfiles.json").exists():
            return
        settings.STATIC_ROOT = folder
        os.environ["FENCEWATCH_STATIC_ROOT"] = str(folder)
        call_command("collectstatic", interactive=False, verbosity=0)
