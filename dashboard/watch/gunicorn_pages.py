"""gunicorn's configuration for these pages: the usual one, without its lines about starting and ending."""

from fencewatch.dashboard import gunicorn_pages
from fencewatch.dashboard.gunicorn_pages import *  # noqa: F403

gunicorn_pages.logconfig_dict["loggers"]["gunicorn.error"]["level"] = "WARNING"
