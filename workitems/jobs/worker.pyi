# For type checkers. At run time, fencewatch.compat.moved resolves this public path.
from fencewatch.workitems.worker.runner import *  # noqa: F403
