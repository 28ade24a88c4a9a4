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
    """A job type without code.

    `has_waiting` is true if it has items that only its code can finish. `unloaded` is its module, if that still exists.
    """

    name: str
    has_waiting: bool
    unloaded: str | None = None

    @property
    def says(self) -> str:
        """The problem, in a sentence or two."""
        if self.unloaded:
            return (
                f"Items of the job type {self.name} are waiting, but no worker runs it, and its module,"
                f" {self.unloaded}, is not loaded here."
            )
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
    found = []
    for name, module, has_waiting, is_run, is_run_apart in ask(_WITHOUT_CODE, [list(known)], using=using):
        unloaded = None
        # A running worker that has it is little proof of code, because during a deploy that worker has the old release.
        if module is None:  # no worker of this Fencewatch has synced it
            is_orphan = not is_run_apart or any(_app_of(other) == _app_of(name) for other in known)
        elif module in sys.modules:
            is_orphan = True
        elif _exists(module):  # it may belong to other workers
            is_orphan, unloaded = has_waiting and not is_run, escaped(module)
        else:
            is_orphan = not is_run_apart
        if is_orphan:
            found.append(Orphan(name=escaped(name), has_waiting=has_waiting, unloaded=unloaded))
    return found


def _app_of(name: str) -> str:
    return name.rpartition(".")[0]


def _exists(module: str) -> bool:
    """Return whether a module could be imported. Import nothing, not even its packages, which may define jobs."""
    top, *parts = module.split(".")
    try:
        spec = find_spec(top)
    except ImportError, ValueError:
        return False
    for part in parts:
        spec = spec and PathFinder.find_spec(part, list(spec.submodule_search_locations or ()))
    return spec is not None
