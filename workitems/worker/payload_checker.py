"""The payload checker, which validates payloads for producer teams exactly as a worker would.

A quarantined item can be approved only after such a check. A result contains no payload values, and stays valid only
until the item's fence changes or a time set by the job type has passed.

See docs/operate/people.md, "Producer teams".
"""

import hashlib
import json
import logging
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import asdict, dataclass
from functools import partial
from typing import Any, Self

from fencewatch.workitems.db.statements import fetch_row, fetch_value
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.payloads import NotUnderstood, check
from fencewatch.workitems.jobs.payloads.structure import preview
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.jobs.runtime.watchdog import watchdog
from fencewatch.workitems.jobs.stores import PayloadStore, payload_store
from fencewatch.workitems.states import QuarantineReason
from fencewatch.workitems.worker.runner import never, worker_name

log = logging.getLogger(__name__)

_SECONDS = 120.0  # the time that fencewatch.take_check allows
_COLUMNS = ("check_id", "tenant_id", "operation_id", "job_type", "payload_ref", "payload_hash", "op_digest")
_TAKE = f"SELECT {', '.join(_COLUMNS)} FROM fencewatch.take_check(%s, %s)"  # noqa: S608


@dataclass(frozen=True, kw_only=True, slots=True)
class TakenCheck:
    """A request to validate one item's payload, which this process has claimed. It says where the payload is stored."""

    check_id: int
    owner: str
    tenant_id: str
    job_type: str
    payload_ref: str
    payload_hash: bytes
    op_digest: bytes
    operation_id: str = ""

    def __repr__(self) -> str:
        return f"<TakenCheck {self.check_id} at {show(self.op_digest)}>"


@dataclass(frozen=True, kw_only=True, slots=True)
class Checked:
    """The result of a payload check. `reason` says why the payload is invalid, and is None if it is valid."""

    reason: QuarantineReason | None
    findings: Mapping[str, Any]
    hash_found: bytes | None = None
    size: int | None = None

    @classmethod
    def unanswered(cls, cause: str) -> Self:
        """Return the result for a payload check that could not reach its store and will be retried. `cause` is why."""
        return cls(reason=QuarantineReason.PAYLOAD_MISSING, findings={"not_read": cause, "try_again": True})


def schedule(job_types: Mapping[str, JobType] | None = None, *, limit: int = 20, using: str = "reconciler") -> int:
    """Queue up to `limit` payload checks that are due, and return their number. None means all job types."""
    names = None if job_types is None else list(job_type_table.matching(job_types, using=using))
    return int(fetch_value("SELECT fencewatch.schedule_checks(%s, %s)", [limit, names], using=using))


def take(job_types: Collection[str], *, owner: str, using: str = "reconciler") -> TakenCheck | None:
    """Claim the next request to validate a payload of these job types, for the process `owner`. Return None if none."""
    row = fetch_row(_TAKE, [list(job_types), owner], using=using)
    return None if row is None else TakenCheck(owner=owner, **dict(zip(_COLUMNS, row, strict=True)))


def carry_out(taken: TakenCheck, job: JobType, *, store: PayloadStore | None = None, using: str = "reconciler") -> bool:
    """Validate the payload of the claimed check `taken`, and record the result. Return False if its item has changed.

    Raises: django.db.Error or the store's error if either is unreachable. The check then expires.
    """
    ends_at = time.monotonic() + _SECONDS
    return watchdog.over(
        partial(_carry_out, taken, job, store=store or payload_store(using), using=using),
        seconds_left=lambda: ends_at - time.monotonic(),
        lease=0,
    )


def _carry_out(taken: TakenCheck, job: JobType, *, store: PayloadStore, using: str) -> bool:
    body = store.get(tenant_id=taken.tenant_id, payload_ref=taken.payload_ref)
    found = check(body=body, payload_hash=taken.payload_hash, schemas=job.schema)
    checked = Checked(
        reason=found.reason if isinstance(found, NotUnderstood) else None,
        hash_found=None if body is None else hashlib.sha256(body).digest(),
        size=None if body is None else len(body),
        findings=findings_of(body, found, job),
    )
    return land(taken, checked, using=using)


def land(taken: TakenCheck, checked: Checked, *, using: str = "reconciler") -> bool:
    """Store the result of a payload check. Return False if the item has changed since the check was claimed."""
    reason = checked.reason and str(checked.reason)
    parameters = [taken.check_id, taken.owner, reason, checked.hash_found, checked.size, json.dumps(checked.findings)]
    landed = bool(fetch_value("SELECT fencewatch.land_check(%s, %s, %s, %s, %s, %s::jsonb)", parameters, using=using))
    log.info("%s checked: %s%s", show(taken.op_digest), reason or "understood", "" if landed else ", too late")
    return landed


def findings_of(body: bytes | None, found: Mapping[str, Any] | NotUnderstood, job: JobType) -> Mapping[str, Any]:
    """Describe a checked payload as JSON: its structure and differences, but none of its values or undeclared keys."""
    shown = preview(body, job.schema)
    facts: dict[str, Any] = {
        "encoding": shown.encoding,
        "version": shown.version,
        "region": shown.region,
        **(asdict(shown.place) if shown.place else {}),
        "is_cut": shown.is_cut,
        "structure": shown.structure,
        "faults": [asdict(fault) for fault in shown.faults],
        "ends_early": shown.ends_early,
        "comparison": shown.comparison and asdict(shown.comparison),
        "fingerprint": job.fingerprint,
    }
    if isinstance(found, NotUnderstood):
        facts |= {name: found.detail.get(name) for name in ("path", "rule", "known", "found")}
    return {name: fact for name, fact in facts.items() if fact not in (None, "", [], False)}


def check_waiting(
    job_types: Mapping[str, JobType], *, seconds: float, stop: Callable[[], bool] = never, using: str = "reconciler"
) -> int:
    """Run queued payload checks until none is left, `seconds` have passed or `stop` returns true. Return their number.

    Job types that differ from the job_type table are skipped, because their schema may be outdated.
    """
    ends_at, count = time.monotonic() + seconds, 0
    eligible = job_type_table.matching(job_types, using=using)
    while eligible and not stop() and time.monotonic() < ends_at:
        taken = take(eligible, owner=worker_name(), using=using)
        if taken is None:
            break
        carry_out(taken, eligible[taken.job_type], using=using)
        count += 1
    return count
