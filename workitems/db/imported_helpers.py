"""Finds out whether a project's tests use a helper of `fencewatch.testing` that needs the stand-in queue."""

import inspect
import sys
from functools import cache
from types import ModuleType

_HELPERS = ("assert_enqueued", "assert_not_enqueued", "enqueued_jobs", "only_tenants", "run_jobs")


@cache
def are_helpers_imported() -> bool:
    """Return whether a module has imported such a helper, or its module, and names the helper in its source.

    A test runner imports all tests before it creates the database, so the first answer holds for the run. An import
    alone proves nothing: `import *` brings the helpers along with `ProducerTests`, which needs none of them.
    """
    testing = sys.modules.get("fencewatch.testing")
    if testing is None:
        return False
    spellings = {id(getattr(testing, helper)): [helper] for helper in _HELPERS} | {
        id(testing): [f"{{}}.{helper}" for helper in _HELPERS],
        id(sys.modules["fencewatch"]): [f"{{}}.testing.{helper}" for helper in _HELPERS],
    }
    return any(
        spelling.format(variable) in _source(module)
        for name, module in list(sys.modules.items())
        if issubclass(type(module), ModuleType) and name.partition(".")[0] != "fencewatch"
        for variable, value in list(object.__getattribute__(module, "__dict__").items())  # a lazy module stays unloaded
        for spelling in spellings.get(id(value), ())
    )


def _source(module: ModuleType) -> str:
    try:
        return inspect.getsource(module)
    except OSError, TypeError:
        return ""
