"""The databases that a job type uses, as its runs in this process have shown."""

from collections.abc import Set

from django.db import connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import MAIN, NAME_KEY
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.routes import shard_of
from fencewatch.workitems.jobs.targets.same_database import alias_of
from fencewatch.workitems.states import Target

_needs: dict[int, Need] = {}  # by the id of the handler


class Need:
    """A job type's need of a connection. `uses_database` is None until a run shows it, and once True stays so."""

    def __init__(self, job: JobType) -> None:
        self._job = job  # keeps the handler's id from being reused
        self._always: Set[str] | None = None  # the project's aliases common to all runs that used any
        self.uses_database: bool | None = True if job.target == Target.A else None

    def aliases(self, using: str) -> list[str]:
        """Return the aliases to connect to before a job begins that the alias `using` has claimed."""
        if self._job.target == Target.A:
            wanted = [alias_of(using)]
        elif self._always is not None:
            wanted = sorted(self._always)
        elif options.is_own_project():
            wanted = []
        else:
            shard = shard_of(connections[using])  # another shard's outage must not hold the job up
            wanted = [options.DATABASE if shard == MAIN else f"{options.DATABASE}@{shard}"]
        return [alias for alias in wanted if alias in connections.settings]

    def note(self, used: Set[str]) -> None:
        """Note the aliases that a job has connected to."""
        self.uses_database = bool(used or self.uses_database)
        if of_project := {alias for alias in used if NAME_KEY not in connections.settings.get(alias, (NAME_KEY,))}:
            self._always = of_project if self._always is None else self._always & of_project


def need_of(job: JobType) -> Need:
    """Return this process's record of the databases that a job type uses."""
    return _needs.get(id(job.handler)) or _needs.setdefault(id(job.handler), Need(job))
