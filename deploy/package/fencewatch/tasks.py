"""The backend for `django.tasks`: `TASKS = {"default": {"BACKEND": "fencewatch.tasks.Backend"}}`."""

from fencewatch.workitems.features.task_backend.backend import Backend, state_of
from fencewatch.workitems.features.task_backend.options import job_options

__all__ = ["Backend", "job_options", "state_of"]
