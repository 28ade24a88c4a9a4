"""Minimal Django settings for administrative commands, which must work without the dashboard's dependencies.

management/command_line.py chooses between these and `fencewatch.dashboard.settings`.
"""

import secrets
from pathlib import Path

from fencewatch.workitems.conf import databases
from fencewatch.workitems.conf.work_settings import *  # noqa: F403

ROOT = Path(__file__).resolve().parent.parent
IS_FENCEWATCH = True  # see conf/options.py
SECRET_KEY = secrets.token_urlsafe(64)  # administration signs nothing
DATABASES = databases.of_all()
DATABASE_ROUTERS = ["fencewatch.workitems.db.tenancy.Router"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.sessions",
    "fencewatch.workitems",
]
PASSWORD_HASHERS = ["fencewatch.workitems.features.accounts.passwords.OneAtATime"]
LANGUAGE_CODE = "en-gb"
USE_TZ = True
TIME_ZONE = "UTC"
