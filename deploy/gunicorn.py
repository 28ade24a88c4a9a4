"""An alias of the dashboard's gunicorn configuration, at the path that it had in the first release."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).parent / "package"))

from fencewatch.compat import warn

warn("deploy/gunicorn.py", "python:fencewatch.dashboard.gunicorn_pages")

from fencewatch.dashboard.gunicorn_pages import *  # noqa: E402, F403 - gunicorn reads its settings from this module
