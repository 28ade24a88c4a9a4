"""The dashboard's gunicorn configuration for a small machine, without the log lines about startup and shutdown."""

import gc
from typing import Any

from fencewatch.dashboard import gunicorn_pages, settings
from fencewatch.dashboard.gunicorn_pages import *  # noqa: F403

gunicorn_pages.logconfig_dict["loggers"]["gunicorn.error"]["level"] = "WARNING"
# A session that has served pages holds up to 20 MB. A pool closes one after each such period in which it had one to spare.
for _database in settings.DATABASES.values():
    if _pool := _database.get("OPTIONS", {}).get("pool"):
        _pool["max_idle"] = 20  # seconds; an open overview asks more often


def post_request(worker: Any, request: Any, environ: Any, response: Any) -> None:  # type: ignore[no-redef]
    """End a worker's start-up at its second request. The first is the supervisor's probe, which imports no page."""
    if worker.nr > 1:
        gunicorn_pages.post_request(worker, request, environ, response)


def pre_fork(server: Any, worker: Any) -> None:
    """Keep the worker's garbage collector from writing to, and so copying, the memory that it shares with the master."""
    gc.freeze()
