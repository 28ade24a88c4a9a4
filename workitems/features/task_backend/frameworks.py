"""Access to `django.tasks` and to its backport `django_tasks`, which have separate classes and signals.

One project may use both, because some libraries import the backport on every version of Django.
"""

import sys
from dataclasses import dataclass
from functools import cache, cached_property
from importlib import import_module
from importlib.util import find_spec
from typing import Any

NAMES = ("django.tasks", "django_tasks")


@dataclass(frozen=True)
class Framework:
    """The package `django.tasks` or `django_tasks`."""

    name: str

    def module(self, name: str) -> Any:
        """Import a module of this framework, such as `signals`."""
        return import_module(f"{self.name}.{name}")

    @cached_property
    def base(self) -> Any:
        """Return the module with `Task`, `TaskResult` and their companions."""
        return self.module("base")

    @cached_property
    def invalid_task(self) -> Any:
        """Return the exception class for a task that a backend refuses."""
        exceptions = self.module("exceptions")
        return getattr(exceptions, "InvalidTask", None) or exceptions.InvalidTaskError

    @cached_property
    def context(self) -> Any:
        """Return a subclass of `TaskContext` that also has the job's `Work`."""
        namespace = {"__annotations__": {"work": Any}, "__module__": __name__}
        return dataclass(frozen=True, kw_only=True)(type("TaskContext", (self.base.TaskContext,), namespace))


@cache
def installed() -> tuple[Framework, ...]:
    """Return the frameworks that can be imported, Django's own first."""
    return tuple(Framework(name) for name in NAMES if find_spec(name))


def in_use() -> list[Framework]:
    """Return the frameworks that this process has imported."""
    return [framework for framework in installed() if framework.name in sys.modules]


def of_task(value: object) -> Framework | None:
    """Return the framework of a task, or None if `value` is no task. A lazy object stays unevaluated."""
    return next((framework for framework in in_use() if issubclass(type(value), framework.base.Task)), None)


def of_backend(backend: object) -> Framework:
    """Return the framework that created a backend. Each one reads the setting TASKS, and creates its own."""
    for framework in in_use():
        if backend in sys.modules[framework.name].task_backends.all(initialized_only=True):
            return framework
    return installed()[0]
