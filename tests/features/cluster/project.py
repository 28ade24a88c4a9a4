"""The settings of somebody else's project, which has connections to main and east, and none to west."""

import os
from typing import Any
from urllib.parse import urlsplit

_MAIN = urlsplit(os.environ["FENCEWATCH_WORKER_DATABASE_URL"])
_EAST = urlsplit("//" + os.environ["FENCEWATCH_OTHER_DATABASES"].split()[0].removeprefix("east="))

SECRET_KEY = "only for tests"
USE_TZ = True
DATABASES: dict[str, Any] = {
    alias: {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": place.path[1:],
        "HOST": place.hostname,
        "PORT": place.port,
        "USER": _MAIN.username,
        "PASSWORD": _MAIN.password,
    }
    for alias, place in {"default": _MAIN, "default@east": _EAST}.items()
}
