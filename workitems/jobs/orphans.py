"""Detection of orphaned job types: those with items or remembered keys, whose code is gone.

`manage.py check --database`, worker start-up and `fencewatch doctor` report them.
"""

import sys
from collections.abc import Collection
from dataclasses import dataclass
from importlib.machinery import PathFinder
from importlib.util import find_spec

from django.core import checks

from fencewatch.workitems.jobs.producer import ask
from fencewatch.workitems.text.control_characters import escaped

_WITHOUT_CODE = (
    "SELECT name, module, has_waiting, is_run, is_run_apart FROM fencewatch.job_types_without_code(%b::text[])"
)


@dataclass(frozen=True, kw_only=True, slots=True)
class Orphan:
    """A job type without code. `has_waiting` is true if it has items that only its code can finish."""

    name: str
    has_waiting: bool

    @property
    def says(self) -> str:
        """The problem, in a sentence or two."""
        waits = ", and some of its items are waiting" if self.has_waiting else ""
        return (
            f"No code defines the job type {self.name}{waits}. If it has a new name, keys that were used under the old"
            " one may run again."
        )

    @property
    def remedies(self) -> str:
        """The two ways to end the problem."""
        return (
            f'If it was renamed or moved, add former_names=["{self.name}"] to the job. If it is gone for good, run'
            f" `fencewatch job_type retire {self.name} --reason ...`."
        )

    @property
    def warning(self) -> checks.Warning:
        """The problem as a warning of Django's system checks, which does not stop `migrate`."""
        return checks.Warning(self.says, hint=self.remedies, obj=self.name, id="fencewatch.W020")


def orphans(known: Collection[str], *, using: str) -> list[Orphan]:
    """Return the orphaned job types of one database, given the names of the loaded job types. May raise NotSetUp."""
    return [
        Orphan(name=escaped(name), has_waiting=has_waiting)
        for name, module, has_waiting, is_run, is_run_apart in ask(_WITHOUT_CODE, [list(known)], using=using)
        if _is_gone(module, is_run=is_run, is_run_apart=is_run_apart)
    ]


def _is_gone(module: str | None, *, is_run: bool, is_run_apart: bool) -> bool:
    """Return whether a job type that this process lacks was removed, and does not just belong to other workers.

    A running worker that has it is little proof, because during a deploy that is a worker of the old release.
    """
    if module is None:
        return not is_run
    if module in sys.modules:
        return True
    return not (_exists(module) or is_run_apart)


def _exists(module: str) -> bool:
    """Return whether a module could be imported. Import nothing, not even its packages, which may define jobs."""
    top, *parts = module.split(".")
    try:
        spec = find_spec(top)
    except (ImportError, ValueError):
        return False
    for part in parts:
        spec = spec and PathFinder.find_spec(part, list(spec.submodule_search_locations or ()))
    return spec is not None
