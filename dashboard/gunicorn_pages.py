"""The gunicorn configuration of the dashboard."""

import os
from typing import Any

import django

from fencewatch.workitems.conf import databases, environment, start_up

with environment.exit_if_misconfigured():
    environment.required("FENCEWATCH_WEB_DATABASE_URL", because="the dashboard reads the work table under that role")
    from fencewatch.dashboard import settings
    from fencewatch.dashboard.gunicorn_base import *  # noqa: F403

bind = settings.BIND or "127.0.0.1:8000"
wsgi_app = "fencewatch.dashboard.wsgi"
worker_class = "fencewatch.dashboard.processes.gunicorn_worker.BufferingWorker"
graceful_timeout = 10


def on_starting(server: Any) -> None:
    """Exit if one of the dashboard's database roles has enough privileges to bypass the rules that PostgreSQL enforces.

    This loads the application before the workers fork, so a new version needs a restart: SIGHUP keeps the old code.
    """
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")
    start_up.begin()
    django.setup()
    from fencewatch.workitems.db.guards.safe_roles import require_safe_roles

    require_safe_roles(databases.DASHBOARD, "accounts")


def post_worker_init(worker: Any) -> None:
    """Keep checking that this server's actions can reach the attached table, if there is one."""
    if settings.ATTACHED_URL:
        from fencewatch.workitems.mirror.writing.access_check import start_in_web_worker

        start_in_web_worker(settings.BIND)


def post_request(worker: Any, request: Any, environ: Any, response: Any) -> None:
    """End a worker's start-up, because its first request has imported the pages."""
    start_up.end()
