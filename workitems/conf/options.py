"""Options: the settings of the work, in whichever Django project it runs. Read them as `options.PAYLOADS`.

In Fencewatch's own project they are Django settings. Inside another project, an environment variable comes first, then
the dict FENCEWATCH in the settings of that project, and then the default.
"""

from importlib import import_module
from typing import Any

from django.conf import settings


def is_own_project() -> bool:
    """Whether this process runs with Fencewatch's own Django settings, and not inside another project."""
    return getattr(settings, "IS_FENCEWATCH", False)


def __getattr__(name: str) -> Any:
    if not name.isupper():
        raise AttributeError(name)
    return getattr(settings if is_own_project() else import_module("fencewatch.workitems.conf.work_settings"), name)
