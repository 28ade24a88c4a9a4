"""Typed access to the settings of work_settings.py in any Django project, as in `options.PAYLOADS`.

In Fencewatch's own project the values are Django settings. In a host project an environment variable comes first, then
the project's `FENCEWATCH` dict, then the default. A mounted dashboard also has the settings of page_settings.py, and
reads fencewatch.env before the dict.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from django.conf import settings

from fencewatch.workitems.conf import mount
from fencewatch.workitems.conf.mount import is_own_project as is_own_project

if TYPE_CHECKING:  # mypy sees each setting with its type, and no `__getattr__` that would accept any name
    from fencewatch.workitems.conf.page_settings import *  # noqa: F403
    from fencewatch.workitems.conf.work_settings import *  # noqa: F403
else:

    def __getattr__(name: str) -> object:
        if not name.isupper():
            raise AttributeError(name)
        if is_own_project():
            return getattr(settings, name)
        if (mounted := mount.current.get()) and name in mounted.options:
            return mounted.options[name]
        return getattr(import_module("fencewatch.workitems.conf.work_settings"), name)
