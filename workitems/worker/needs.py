"""The database connections that a job type needs, as its code and its runs in this process show."""

from collections.abc import Set

from django.db import connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import MAIN, NAME_KEY
from fencewatch.workitems.jobs.analysis.database_use import Use, database_use
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.routes import shard_of
from fencewatch.workitems.states import Target

QUIET_RUNS = 10  # after so many runs without a query, code that cannot be analysed is taken to need no connection

_needs: dict[int, "Need"] = {}  # by the id of the handler


class Need:
    """A job type's need of connections. `is_expected` makes its jobs wait for one before they begin."""

    def __init__(self, job: JobType) -> None:
        self._handler = job.handler  # keeps its id from being reused
        function = getattr(job.handler, "function", job.handler)
        self._use = Use.LIKELY if job.target == Target.A else database_use(function)
        self._quiet_runs = 0
        self._always: Set[str] | None = None  # the aliases common to all runs that used any
        self.is_expected = self._use != Use.NONE

    def aliases(self, using: str) -> list[str]:
        """Return the aliases of the project's databases to connect to before a job begins that `using` has claimed."""
        if self._always is not None:
            return sorted(self._always)
        shard = shard_of(connections[using])  # another shard's outage must not hold the job up
        alias = options.DATABASE if shard == MAIN else f"{options.DATABASE}@{shard}"
        return [alias] if alias in connections.settings and not options.is_own_project() else []

    def confirm(self) -> None:
        """Note that a job of this type uses a database."""
        self._use, self.is_expected = Use.LIKELY, True

    def note(self, used: Set[str]) -> None:
        """Note the aliases that a finished job has queried, or tried to connect to."""
        if used:
            self.confirm()
            if of_project := {alias for alias in used if NAME_KEY not in connections.settings.get(alias, (NAME_KEY,))}:
                self._always = of_project if self._always is None else self._always & of_project
        elif self._use == Use.POSSIBLE:
            self._quiet_runs += 1
            self.is_expected = self._quiet_runs < QUIET_RUNS


def need_of(job: JobType) -> Need:
    """Return this process's record of the connections that a job type needs."""
    return _needs.get(id(job.handler)) or _needs.setdefault(id(job.handler), Need(job))
