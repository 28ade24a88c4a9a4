"""Django settings for the dashboard that `fencewatch watch` starts."""

from typing import Any

from fencewatch.dashboard import settings as usual
from fencewatch.dashboard.settings import *  # noqa: F403

WATCHES = True
ROOT_URLCONF = "fencewatch.dashboard.watch.urls"
MIDDLEWARE = [*usual.MIDDLEWARE, "fencewatch.dashboard.watch.views.ReadOnlyRoutes"]
TEMPLATES: list[dict[str, Any]] = [  # type: ignore[no-redef]
    usual.TEMPLATES[0] | {"DIRS": [usual.ROOT / "templates/watch", usual.ROOT / "templates"]}
]
SHARED_SECONDS = 0  # so that a page and its status come from one snapshot
# All passwords are random and last only as long as the command. Argon2 would need 100 MB per sign-in.
PASSWORD_HASHERS = ["django.contrib.auth.hashers.PBKDF2PasswordHasher"]
# Static files are served from where they are, which saves collecting them at each start.
STORAGES = usual.STORAGES | {"staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"}}
STATIC_ROOT = usual.ROOT / "static"
STATICFILES_DIRS = []
# Browsers send a host's cookies to all its ports, where another dashboard may be running.
_PORT = usual.BIND.rpartition(":")[2]
SESSION_COOKIE_NAME = f"fencewatch_session_{_PORT}"
CSRF_COOKIE_NAME = f"fencewatch_csrf_{_PORT}"
BROWSER_COOKIE_NAME = f"fencewatch_browser_{_PORT}"
