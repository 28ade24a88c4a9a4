"""Comparison and synchronisation of the job types in the code with the job_type table."""

import json
import logging
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from threading import Lock

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.errors import JobTypesDiffer
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.names import remember
from fencewatch.workitems.jobs.sql import SQL

log = logging.getLogger(__name__)

CACHE_SECONDS = 5.0
STILL_A_TASK = "%s still runs as a Celery task. Cut it over before you remove `instead_of`."

_cache: dict[str, tuple[float, Mapping[str, str]]] = {}
_cache_lock = Lock()


@dataclass(frozen=True, kw_only=True, slots=True)
class Difference:
    """The differences between the registered job types and the job_type table, as lists of names."""

    added: Sequence[str]
    changed: Sequence[str]
    unchanged: Sequence[str]
    gone: Sequence[str]  # rows without code; they stay, since items and history refer to them
    refused: Sequence[str] = ()  # by `sync`: see STILL_A_TASK

    @property
    def is_none(self) -> bool:
        """Return whether the table matches the code, so that workers may claim every registered job type."""
        return not (self.added or self.changed)


def difference(job_types: Mapping[str, JobType], *, using: str = "owner") -> Difference:
    """Compare the job types in the code with the job_type table, by the hash of each definition."""
    known = dict(fetch_all(SQL["definitions"], using=using))
    ours = {name: [definition.fingerprint for definition in job.definitions] for name, job in job_types.items()}
    return Difference(
        added=[name for name in ours if name not in known],
        changed=[name for name, found in ours.items() if name in known and known[name] != found],
        unchanged=[name for name, found in ours.items() if known.get(name) == found],
        gone=sorted(known.keys() - job_types.keys()),
    )


def sync(job_types: Mapping[str, JobType], *, reason: str = "", using: str = "owner") -> Difference:
    """Write each changed job type definition to the job_type table, with audit entries, and return the differences.

    Operators' pauses (holds) are kept, and so are rows whose code is gone. Workers notice the change within seconds.
    Syncing never switches between a job and the Celery task that it replaces; only an operator's cut-over does.
    """
    refused = []
    with audit_context(reason=reason, using=using):
        remember(job_types.values(), using=using)
        found = difference(job_types, using=using)
        # `drops_repeats` is not in the fingerprint, so API jobs are always sent. The database skips unchanged rows.
        with_api = [name for name in found.unchanged if job_types[name].api is not None]
        for name in sorted((*found.added, *found.changed, *with_api)):  # workers write in this order too
            job = job_types[name]
            former = job.former and _definition(job.former)
            if (
                fetch_value(SQL["put_job_type"], {"definition": _definition(job), "former": former}, using=using)
                is None
            ):
                refused.append(name)
    forget()
    return replace(found, changed=[name for name in found.changed if name not in refused], refused=refused)


def _definition(job: JobType) -> str:
    drops_repeats = None if job.api is None else job.api.drops_repeats
    return json.dumps({**job.row, "fingerprint": job.fingerprint, "drops_repeats": drops_repeats}, default=str)


def hold(name: str, *, until: datetime, reason: str, using: str = "owner") -> bool:
    """Stop workers from claiming a job type until `until`. Return False if the job type does not exist."""
    with audit_context(reason=reason, using=using):
        return bool(fetch_value(SQL["hold_job_type"], {"name": name, "until": until, "reason": reason}, using=using))


def release_hold(name: str, *, reason: str = "", using: str = "owner") -> bool | None:
    """Let workers claim a paused job type again. Return False if it was not paused, None if it does not exist."""
    with audit_context(reason=reason, using=using):
        was_held: bool | None = fetch_value(SQL["release_hold"], {"name": name}, using=using)
        return was_held


def require(job: JobType, *, using: str = "worker") -> JobType:
    """Return the definition of `job` that matches its row in the job_type table. Rows are cached for a few seconds.

    Raises: JobTypesDiffer if none matches, in which case nothing may be claimed.
    """
    known = _cached_fingerprints(using).get(job.name)
    for definition in job.definitions:
        if definition.fingerprint == known:
            return definition
    forget()  # the next try reads the table, and so notices a sync at once
    found = "is not in the job_type table" if known is None else "differs from its row in the job_type table"
    raise JobTypesDiffer(
        f"{job.name} {found}, so it is not claimed here; run `fencewatch sync_job_types` with this version of the code,"
        " or restart this worker with the version that was synced."
    )


def matching(job_types: Mapping[str, JobType], *, using: str) -> dict[str, JobType]:
    """Return the definitions that match the job_type table, by name, and log the job types that do not."""
    current = {}
    for name, job in job_types.items():
        try:
            current[name] = require(job, using=using)
        except JobTypesDiffer as error:
            log.error("%s", error)
    return current


def forget() -> None:
    """Clear this process's cache of the job_type table, so that the next check of a job type reads the database."""
    with _cache_lock:
        _cache.clear()


def _cached_fingerprints(using: str) -> Mapping[str, str]:
    with _cache_lock:
        read_at, known = _cache.get(using, (-CACHE_SECONDS, {}))
    if time.monotonic() - read_at < CACHE_SECONDS:
        return known
    known = dict(fetch_all(SQL["fingerprints"], using=using))
    with _cache_lock:
        _cache[using] = (time.monotonic(), known)
    return known
