"""Django settings for the dashboard that `fencewatch watch` starts."""

from typing import Any

from fencewatch.dashboard import settings as usual
from fencewatch.dashboard.embedded.settings import *  # noqa: F403

WATCHES = True
ROOT_URLCONF = "fencewatch.dashboard.watch.urls"
MIDDLEWARE = [*usual.MIDDLEWARE, "fencewatch.dashboard.watch.views.ReadOnlyRoutes"]
TEMPLATES: list[dict[str, Any]] = [  # type: ignore[no-redef]
    usual.TEMPLATES[0] | {"DIRS": [usual.ROOT / "templates/watch", usual.ROOT / "templates"]}
]
SHARED_SECONDS = 0  # so that a page and its status come from one snapshot
# All passwords are random and last only as long as the command. Argon2 would need 100 MB per sign-in.
PASSWORD_HASHERS = ["django.contrib.auth.hashers.PBKDF2PasswordHasher"]
