"""
gunicorn's configuration for the intake over HTTP, which producers post to.

As for the pages: the scheme of a request is taken from X-Forwarded-Proto only if the peer is listed in
FENCEWATCH_PROXY_ADDRESSES.
"""

import os
import sys
from typing import Any

import django
from django.core.exceptions import ImproperlyConfigured

os.environ["DJANGO_SETTINGS_MODULE"] = "fencewatch.dashboard.intake_settings"
try:
    from fencewatch.dashboard import intake_settings
    from fencewatch.workitems.conf import environment

    bind = intake_settings.BIND or "127.0.0.1:8001"
    workers = intake_settings.WEB_PROCESSES
    threads = intake_settings.WEB_THREADS
    forwarded_allow_ips = environment.text("FENCEWATCH_PROXY_ADDRESSES", default="127.0.0.1,::1")
except ImproperlyConfigured as error:
    # One sentence for the person who starts it, no stack.
    sys.exit(f"Fencewatch cannot start: {error}")


def on_starting(server: Any) -> None:
    """Refuse to serve under a role that the database's rules do not bind."""
    django.setup()
    from fencewatch.workitems.db.guards.safe_roles import require_safe_roles

    require_safe_roles("intake")


wsgi_app = "fencewatch.dashboard.intake_wsgi"
worker_class = "fencewatch.dashboard.processes.gunicorn_worker.WholeMessages"
worker_connections = 500
timeout = 30
# Longer than the role's statement_timeout, so that requests that have begun still get an answer.
graceful_timeout = 30
keepalive = 5
limit_request_line = 4094
limit_request_fields = 64
# No request says below which path it is served, not even a proxy's: FENCEWATCH_SCRIPT_NAME does.
forwarder_headers = ""
# gunicorn opens a control socket below the home folder unless told not to.
control_socket_disable = True
# Requests are logged by the application, without identifiers.
accesslog = None
_own = {"level": "INFO", "handlers": ["stderr"], "propagate": False}
logconfig_dict = intake_settings.LOGGING | {"loggers": intake_settings.LOGGING["loggers"] | {"gunicorn.error": _own}}
