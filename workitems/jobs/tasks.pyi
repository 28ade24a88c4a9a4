# For type checkers. At run time, fencewatch.compat.moved resolves this public path.
from fencewatch.workitems.worker.tasks import *  # noqa: F403
