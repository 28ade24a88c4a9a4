"""The public API of Fencewatch, for example `from fencewatch import job`.

The directories next to this file are symlinks to the repository's directories, so that everything is imported as
`fencewatch.…`. Django imports this module before its models are ready, so the names below are loaded on first use.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from fencewatch.version import __version__

if TYPE_CHECKING:
    from fencewatch.workitems.errors import LivesElsewhere
    from fencewatch.workitems.features.readiness.drill import Operation, drill
    from fencewatch.workitems.jobs import (
        Answer,
        Api,
        AsyncWork,
        Cancellation,
        Conflict,
        InDoubt,
        InputRefused,
        Job,
        JobType,
        KeyRecord,
        Limit,
        Outcome,
        OwnershipLost,
        Settled,
        SideEffect,
        Target,
        Terminal,
        Work,
        cannot_tell,
        did_not_happen,
        happened,
        job,
        job_type,
    )
    from fencewatch.workitems.jobs.producer import database_of
    from fencewatch.workitems.protocol.enqueue import Enqueued, NewItem, enqueue, enqueue_many

__all__ = [
    "Answer",
    "Api",
    "AsyncWork",
    "Cancellation",
    "Conflict",
    "Enqueued",
    "InDoubt",
    "InputRefused",
    "Job",
    "JobType",
    "KeyRecord",
    "Limit",
    "LivesElsewhere",
    "NewItem",
    "Operation",
    "Outcome",
    "OwnershipLost",
    "Settled",
    "SideEffect",
    "Target",
    "Terminal",
    "Work",
    "__version__",
    "cannot_tell",
    "database_of",
    "did_not_happen",
    "drill",
    "enqueue",
    "enqueue_many",
    "happened",
    "job",
    "job_type",
]
_PACKAGES = {
    **dict.fromkeys(("Enqueued", "NewItem", "enqueue", "enqueue_many"), "protocol"),
    **dict.fromkeys(("Operation", "drill"), "features.readiness.drill"),
    "LivesElsewhere": "errors",
    "database_of": "jobs.producer",
}


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    package = _PACKAGES.get(name, "jobs")
    return getattr(import_module(f"fencewatch.workitems.{package}"), name)
