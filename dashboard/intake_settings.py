"""Django settings of the HTTP intake, the separate web process to which producers post work.

It serves no dashboard and has its own database role. Because producers can reach it, it must hold no other credentials:
it refuses to start if the environment contains the database URL of another role.
"""

from django.core.exceptions import ImproperlyConfigured

from fencewatch.workitems.conf import environment

_OTHERS = (
    "FENCEWATCH_WEB_DATABASE_URL",
    *(f"FENCEWATCH_{role}_DATABASE_URL" for role in ("ACCOUNTS", "WORKER", "RECONCILER", "KEEPER", "OWNER")),
)

environment.required("FENCEWATCH_INTAKE_DATABASE_URL", because="the intake stores messages with it")
for _name in _OTHERS:
    if environment.text(_name):
        raise ImproperlyConfigured(f"{_name} must not be set for the intake, because producers can reach this process.")

from fencewatch.dashboard.settings import *  # noqa: E402, F403
from fencewatch.dashboard.settings import ALLOWED_HOSTS  # noqa: E402

environment.require_host_names(ALLOWED_HOSTS)

DEBUG = False
INSTALLED_APPS = ["django_structlog", "fencewatch.workitems", "fencewatch.dashboard"]
MIDDLEWARE = [
    "django.middleware.security.SecurityMiddleware",
    "fencewatch.workitems.features.messages.http.views.NeverStored",
    "django_structlog.middlewares.RequestMiddleware",
    "django.middleware.common.CommonMiddleware",  # refuses other host names
]
ROOT_URLCONF = "fencewatch.workitems.features.messages.http.urls"
WSGI_APPLICATION = "fencewatch.dashboard.intake_wsgi.application"
TEMPLATES = []
APPEND_SLASH = False
FORCE_SCRIPT_NAME = None
# A redirect would lose the body, and the token has already been sent unencrypted. The intake responds with an error.
SECURE_SSL_REDIRECT = False
