"""The job options of a task, which come from the decorator `job_options` and from the setting TASKS."""

from collections.abc import Callable, Iterator, Mapping
from fnmatch import fnmatchcase
from inspect import isfunction
from typing import Any

from django.conf import settings
from django.utils.module_loading import import_string

from fencewatch.workitems.errors import BadJobType

BACKEND = "fencewatch.tasks.Backend"
DEFAULT_QUEUE = "default"
TARGETS = ("same_database", "harmless", "api")
_ATTRIBUTE = "fencewatch_options"


def job_options[Function: Callable[..., Any]](**options: Any) -> Callable[[Function], Function]:
    """Give a task the options of `@job`, such as `same_database` or `owner`. Write it below `@task`.

    There are three more options. `key` and `tenant` are each a format string over the task's arguments, such as
    `"refund-{invoice_id}"`, or a function that takes these arguments. `fails_on` lists the exception classes that prove
    that the task had no effect; they fail it at once. Other backends ignore all options.

    Raises: BadJobType if it decorates anything but a function.
    """

    def mark(function: Function) -> Function:
        if not isfunction(function):
            raise BadJobType("write @job_options(...) below @task, directly above the function.")
        setattr(function, _ATTRIBUTE, _merged(getattr(function, _ATTRIBUTE, {}), options))
        return function

    return mark


def aliases() -> dict[str, Mapping[str, Any]]:
    """Return the entries of the setting TASKS that name this backend or a subclass of it. Import no other backend."""
    entries = getattr(settings, "TASKS", None) or {}
    return {alias: entry for alias, entry in entries.items() if _is_ours(str(entry.get("BACKEND")))}


def _is_ours(path: str) -> bool:
    if path == BACKEND or path.startswith(("django.tasks.", "django_tasks.")):
        return path == BACKEND
    try:
        return bool(getattr(import_string(path), "runs_on_fencewatch", False))
    except ImportError:  # Django reports it when the alias is used
        return False


def queues() -> set[str]:
    """Return the names that QUEUES lists, in all aliases of this backend."""
    return {queue for entry in aliases().values() for queue in entry.get("QUEUES", [DEFAULT_QUEUE])}


def patterns() -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield each pattern of task paths in OPTIONS with its job options. Raise BadJobType if OPTIONS is malformed."""
    for alias, entry in aliases().items():
        given = entry.get("OPTIONS", {})
        found = given.get("job_options", {})
        is_valid = isinstance(found, Mapping) and all(isinstance(options, Mapping) for options in found.values())
        if not is_valid or given.keys() - {"job_options"}:
            raise BadJobType(
                f'OPTIONS of the task backend {alias} must look like {{"job_options": {{"app.tasks.*": {{...}}}}}}.'
            )
        yield from found.items()


def options_of(task: Any) -> dict[str, Any]:
    """Return a task's job options: those of each matching pattern in order, and then those of its decorator."""
    options: dict[str, Any] = {}
    for pattern, more in patterns():
        if fnmatchcase(task.module_path, pattern):
            options = _merged(options, more)
    options = _merged(options, getattr(task.func, _ATTRIBUTE, {}))
    fails_on = options.get("fails_on", ())
    classes = fails_on if isinstance(fails_on, list | tuple) else [fails_on]
    options["fails_on"] = tuple(_imported(task, one) for one in classes)
    if not all(isinstance(one, type) and issubclass(one, Exception) for one in options["fails_on"]):
        raise BadJobType(f"{task.module_path}: fails_on must list exception classes, or their dotted paths.")
    return options | {"api": _imported(task, options.get("api"))}


def _merged(earlier: Mapping[str, Any], later: Mapping[str, Any]) -> dict[str, Any]:
    """Override options with later ones. A later statement of where the task acts replaces the earlier one."""
    dropped = TARGETS if any(later.get(target) for target in TARGETS) else ()
    return {name: value for name, value in earlier.items() if name not in dropped} | dict(later)


def _imported(task: Any, value: Any) -> Any:
    try:
        return import_string(value) if isinstance(value, str) else value
    except ImportError as error:
        raise BadJobType(f"{task.module_path}: its options name {value}, which cannot be imported: {error}") from None
