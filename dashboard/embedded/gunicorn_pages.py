"""The dashboard's gunicorn configuration, without the log lines about startup and shutdown."""

from fencewatch.dashboard import gunicorn_pages
from fencewatch.dashboard.gunicorn_pages import *  # noqa: F403

gunicorn_pages.logconfig_dict["loggers"]["gunicorn.error"]["level"] = "WARNING"
