"""
The intake's application with faults for tests.

Its process kills itself at the moment that a file in the folder FENCEWATCH_TEST_DIES names, and removes the file. It
waits FENCEWATCH_TEST_BODY_SECONDS for the rest of a body.
"""

import os
import signal
from pathlib import Path
from typing import Any

from fencewatch.dashboard import intake_wsgi

application = intake_wsgi.application

from fencewatch.dashboard.processes import gunicorn_worker  # noqa: E402  # Django is set up by now
from fencewatch.workitems.features.messages.http import views  # noqa: E402  # Django is set up by now
from fencewatch.workitems.worker import tasks  # noqa: E402

gunicorn_worker.BODY_SECONDS = int(os.environ.get("FENCEWATCH_TEST_BODY_SECONDS", "30"))
_settle, _wake = views.store_messages, tasks.wake_on_commit


def die(moment: str) -> None:
    mark = Path(os.environ.get("FENCEWATCH_TEST_DIES", "/nowhere")) / moment
    if mark.exists():
        mark.unlink()
        os.kill(os.getpid(), signal.SIGKILL)


def settle(*received: Any, **options: Any) -> Any:
    taken = _settle(*received, **options)
    die("after the commit")
    return taken


def wake_on_commit(**options: Any) -> None:
    die("before the commit")  # the rows are written, but the transaction is still open
    _wake(**options)


views.store_messages = settle
tasks.wake_on_commit = wake_on_commit
