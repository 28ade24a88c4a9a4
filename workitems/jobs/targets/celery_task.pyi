# For type checkers. At run time, fencewatch.compat.moved resolves this public path.
from fencewatch.workitems.features.cutover.celery_task import *  # noqa: F403
