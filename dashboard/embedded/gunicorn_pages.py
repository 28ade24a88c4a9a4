"""The dashboard's gunicorn configuration, without the log lines about startup and shutdown."""

import gc
from typing import Any

from fencewatch.dashboard import gunicorn_pages
from fencewatch.dashboard.gunicorn_pages import *  # noqa: F403

gunicorn_pages.logconfig_dict["loggers"]["gunicorn.error"]["level"] = "WARNING"


def pre_fork(server: Any, worker: Any) -> None:
    """Keep the worker's garbage collector from writing to, and so copying, the memory that it shares with the master."""
    gc.freeze()
