"""Comparison and synchronisation of the job types in the code with the job_type table."""

import inspect
import json
import logging
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from threading import Lock

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.errors import JobTypesDiffer
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.registration.names import remember
from fencewatch.workitems.jobs.sql import SQL

log = logging.getLogger(__name__)

CACHE_SECONDS = 5.0
LOG_SECONDS = 60.0
STILL_A_TASK = "%s still runs as a Celery task. Cut it over before you remove `instead_of`."
# After a sync by an earlier release, their fingerprint no longer shows the option.
_DEMANDING = "SELECT name FROM fencewatch.job_type WHERE recent_sign_in_seconds IS NOT NULL"

_cache: dict[str, tuple[float, Mapping[str, str]]] = {}
_cache_lock = Lock()
_logged_at: dict[str, float] = {}


@dataclass(frozen=True, kw_only=True, slots=True)
class Difference:
    """The differences between the registered job types and the job_type table, as lists of names."""

    added: Sequence[str]
    changed: Sequence[str]
    unchanged: Sequence[str]
    gone: Sequence[str]  # rows without code that are not retired; they stay, since items refer to them
    refused: Sequence[str] = ()  # by `sync`: see STILL_A_TASK
    outdated: Sequence[str] = ()  # by `sync`: running workers have a newer definition, which stays in force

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
        gone=sorted(name for name in known.keys() - job_types.keys() if known[name] is not None),
    )


def sync(
    job_types: Mapping[str, JobType], *, reason: str = "", by_worker: bool = False, using: str = "owner"
) -> Difference:
    """Write each changed job type definition to the job_type table, with audit entries, and return the differences.

    Operators' pauses (holds) are kept, and so are rows whose code is gone. Workers notice the change within seconds.
    Syncing never switches between a job and the Celery task that it replaces; only an operator's cut-over does.
    With `by_worker`, a definition that was replaced earlier waits until the workers of the newer one have stopped.
    """
    answers = {}
    present = [job for job in job_types.values() if not job.is_former_name]
    names = {name: list(job.names) for job in present for name in job.names}
    with audit_context(reason=reason, using=using):
        execute("SELECT fencewatch.lock_job_types()", using=using)
        remember(job_types.values(), using=using)
        found = difference(job_types, using=using)
        demanding = {name for (name,) in fetch_all(_DEMANDING, using=using)}
        for name, job in sorted(job_types.items()):
            module = getattr(inspect.unwrap(getattr(job.handler, "function", job.handler)), "__module__", None)
            given = {
                "definition": _definition(job, module),
                "former": job.former and _definition(job.former, module),
                "names": names.get(name, [name]),
                # `drops_repeats` is not in the fingerprint. The database skips unchanged rows.
                "differs": name not in found.unchanged or job.api is not None or name in demanding,
                "by_worker": by_worker,
            }
            answers[name] = fetch_value(SQL["register_job_type"], given, using=using)
        for job in present:
            execute(SQL["link_former_names"], {"name": job.name, "former_names": list(job.former_names)}, using=using)
    forget()
    _logged_at.clear()
    return replace(
        found,
        added=[name for name in found.added if answers[name] == "applied"],
        changed=[name for name in found.changed if answers[name] == "applied"],
        refused=[name for name, answer in answers.items() if answer == "refused"],
        outdated=[name for name, answer in answers.items() if answer == "outdated"],
    )


def _definition(job: JobType, module: str | None) -> str:
    more = {"module": module, "drops_repeats": None if job.api is None else job.api.drops_repeats}
    # A definition without `recent_sign_in_seconds`, as from an earlier release, keeps the stored value.
    return json.dumps({"recent_sign_in_seconds": None, **job.row, "fingerprint": job.fingerprint, **more}, default=str)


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
    """Return the definitions that match the job_type table, by name. Log each other one once a minute."""
    current = {}
    for name, job in job_types.items():
        try:
            current[name] = require(job, using=using)
        except JobTypesDiffer as error:  # only a warning, since every deploy leaves the old workers in this state
            if time.monotonic() - _logged_at.get(name, -LOG_SECONDS) >= LOG_SECONDS:
                _logged_at[name] = time.monotonic()
                log.warning("%s", error)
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
