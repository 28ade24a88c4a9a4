"""The gunicorn configuration of the HTTP intake, to which producers post work."""

import os
from typing import Any

import django

from fencewatch.workitems.conf import environment

os.environ["DJANGO_SETTINGS_MODULE"] = "fencewatch.dashboard.intake_settings"
with environment.exit_if_misconfigured():
    from fencewatch.dashboard import intake_settings
    from fencewatch.dashboard.gunicorn_base import *  # noqa: F403

bind = intake_settings.BIND or "127.0.0.1:8001"
wsgi_app = "fencewatch.dashboard.intake_wsgi"
worker_class = "fencewatch.dashboard.processes.gunicorn_worker.IntakeWorker"
graceful_timeout = 30  # longer than the role's statement_timeout, so that requests in progress get a response


def on_starting(server: Any) -> None:
    """Exit if the HTTP intake's database role has enough privileges to bypass the rules that PostgreSQL enforces."""
    django.setup()
    from fencewatch.workitems.db.guards.safe_roles import require_safe_roles

    require_safe_roles("intake")
