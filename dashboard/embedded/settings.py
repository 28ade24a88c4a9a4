"""Django settings for the dashboard that `fencewatch attach` starts. Those of `fencewatch watch` build on them."""

from urllib.parse import urlsplit

from fencewatch.dashboard import settings as usual
from fencewatch.dashboard.embedded import LASTING_DATABASE, LITTLE_HASHERS
from fencewatch.dashboard.settings import *  # noqa: F403

# Static files are served from where they are, which saves collecting them at each start.
STORAGES = usual.STORAGES | {"staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"}}
STATIC_ROOT = usual.ROOT / "static"
STATICFILES_DIRS = []
if usual.DATABASES.get("accounts", {}).get("NAME") == LASTING_DATABASE:
    PASSWORD_HASHERS = LITTLE_HASHERS
# Browsers send a host's cookies to all its ports, where another dashboard may be running.
_PORT = urlsplit(usual.URL or f"//{usual.BIND}").netloc.rpartition(":")[2]
_OF_PORT = f"_{_PORT}" if _PORT.isdecimal() else ""
SESSION_COOKIE_NAME = usual.SESSION_COOKIE_NAME + _OF_PORT
CSRF_COOKIE_NAME = usual.CSRF_COOKIE_NAME + _OF_PORT
BROWSER_COOKIE_NAME = usual.BROWSER_COOKIE_NAME + _OF_PORT
