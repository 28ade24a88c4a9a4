"""
gunicorn's configuration for the pages.

Only from peers that are listed in FENCEWATCH_PROXY_ADDRESSES are forwarded headers believed: X-Forwarded-Proto for the
scheme of a request, X-Forwarded-For for the address that a person signs in from. Others reach the application from any
peer, so bind to the loopback address or a socket that only the proxy reaches, and let the proxy overwrite them.
"""

import os
import sys
from typing import Any

import django
from django.core.exceptions import ImproperlyConfigured

try:
    from fencewatch.workitems.conf import environment

    environment.required("FENCEWATCH_WEB_DATABASE_URL", because="the pages read the work table under that role")
    from fencewatch.dashboard import settings

    bind = settings.BIND or "127.0.0.1:8000"
    workers = settings.WEB_PROCESSES
    threads = settings.WEB_THREADS
    forwarded_allow_ips = environment.text("FENCEWATCH_PROXY_ADDRESSES", default="127.0.0.1,::1")
except ImproperlyConfigured as error:
    # One sentence for the person who starts it, no stack.
    sys.exit(f"Fencewatch cannot start: {error}")


def on_starting(server: Any) -> None:
    """
    Refuse to serve under a role that the database's rules do not bind.

    The application is loaded for it, before the workers fork: a new version needs a restart, SIGHUP keeps the old one.
    """
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")
    django.setup()
    from fencewatch.workitems.db.guards.safe_roles import require_safe_roles

    require_safe_roles("default", "accounts")


wsgi_app = "fencewatch.dashboard.wsgi"
worker_class = "fencewatch.dashboard.processes.gunicorn_worker.WholeRequests"
worker_connections = 500
timeout = 30
graceful_timeout = 10
keepalive = 5
limit_request_line = 4094
limit_request_fields = 64
# No request says below which path it is served, not even a proxy's: FENCEWATCH_SCRIPT_NAME does.
forwarder_headers = ""
# gunicorn opens a control socket below the home folder unless told not to.
control_socket_disable = True
# Requests are logged by the application, with digests only.
accesslog = None
_own = {"level": "INFO", "handlers": ["stderr"], "propagate": False}
logconfig_dict = settings.LOGGING | {"loggers": settings.LOGGING["loggers"] | {"gunicorn.error": _own}}
