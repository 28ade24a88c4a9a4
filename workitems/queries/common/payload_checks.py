"""Queries for payload checks (validations of an item's payload), which a user needs before approving the item."""

import datetime
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.models import PayloadCheck, WorkItem
from fencewatch.workitems.states import QuarantineReason, State


@dataclass(frozen=True, kw_only=True)
class CheckRun:
    """One validation of an item's payload. `started_by` is the user's id, or None for a scheduled check.

    `findings` describes the payload's errors and structure by paths, rules, types and lengths, never by its values.
    """

    check_id: int
    fence: int
    started_at: datetime.datetime
    started_by: int | None
    checked_at: datetime.datetime | None
    expires_at: datetime.datetime
    ended_at: datetime.datetime | None
    status: str  # waits, checks, expired, overtaken, checked
    reason: str | None
    hash_found: str
    size_bytes: int | None
    findings: Mapping[str, Any]
    valid_until: datetime.datetime | None  # until when an approval can rely on it; None if it cannot
    is_outdated: bool = False  # the job type has changed since, or the result lacks the comparison with its schemas

    @property
    def is_under_way(self) -> bool:
        """True if the check is queued or running."""
        return self.status in ("waits", "checks")

    @property
    def understood(self) -> bool:
        """True if the check passed: the payload matched its hash and was valid for the code deployed at the time."""
        return self.status == "checked" and self.reason is None

    @property
    def is_invalid(self) -> bool:
        """True if the check found a fault, and another check against the same job type would find it again."""
        return self.status == "checked" and self.reason is not None and not self.is_outdated

    @property
    def has_result(self) -> bool:
        """True if the check still says that the payload is valid, or that it is invalid."""
        return self.is_invalid or self.valid_until is not None

    @property
    def faults(self) -> Sequence[Mapping[str, str]]:
        """The recorded validation errors, each with a path and a rule."""
        if self.findings.get("faults"):
            return tuple(self.findings["faults"])
        if self.findings.get("rule"):
            return ({"path": str(self.findings.get("path", "")), "rule": str(self.findings["rule"])},)
        return ()

    @property
    def fault(self) -> str:
        """The payload's validation error as a path, a rule and the value found, such as `/version known 7`."""
        return " ".join(str(self.findings[part]) for part in ("path", "rule", "found") if part in self.findings)

    @property
    def structure(self) -> Any:
        """The payload's keys, types and lengths, or None if it could not be read."""
        return self.findings.get("structure")


def waits_for_producer(item: Any) -> bool:
    """Return whether an item awaits its producer team: it is quarantined, or needs approval before it first runs."""
    return bool(item.state == State.QUARANTINED or item.start_when_approved is not None)


def newest_check(item: WorkItem, *, at: datetime.datetime) -> CheckRun | None:
    """Return an item's latest payload check, or None. `at` is the database time."""
    found = PayloadCheck.objects.for_tenants([bytes(item.tenant_digest)]).filter(item_id=item.item_id)
    newest = found.order_by("-check_id").first()
    return None if newest is None else _check_run(newest, item, at)


def newest_checks(items: Sequence[Any], *, at: datetime.datetime) -> Mapping[int, CheckRun]:
    """Return the latest payload check of each of these items, by item id."""
    if not items:
        return {}
    tenants = list({bytes(item.tenant_digest) for item in items})
    found = PayloadCheck.objects.for_tenants(tenants).filter(item_id__in=[item.item_id for item in items])
    newest = {check.item_id: check for check in found.order_by("item_id", "-check_id").distinct("item_id")}
    return {item.item_id: _check_run(newest[item.item_id], item, at) for item in items if item.item_id in newest}


def schemas_of(job_type: str) -> Mapping[int, Any]:
    """Return the schemas with which a job type's payloads are checked, by version. Empty if none is registered."""
    row = fetch_row("SELECT schemas::text FROM fencewatch.job_type WHERE name = %s", [job_type], using=DASHBOARD)
    return {int(version): schema for version, schema in json.loads(row[0]).items()} if row else {}


def _check_run(check: PayloadCheck, item: Any, at: datetime.datetime) -> CheckRun:
    status = check.ended_as or ("expired" if check.expires_at <= at else "checks" if check.checked_at else "waits")
    plain = set(CheckRun.__dataclass_fields__) - {"status", "hash_found", "findings", "valid_until", "is_outdated"}
    return CheckRun(
        **{name: getattr(check, name) for name in plain},
        status=status,
        hash_found=bytes(check.hash_found).hex() if check.hash_found else "",
        findings=check.findings or {},
        valid_until=_valid_until(check, item, at),
        is_outdated=_is_outdated(check, item),
    )


def _is_outdated(check: PayloadCheck, item: Any) -> bool:
    registered, findings = item.registered, check.findings or {}
    if check.ended_as != "checked" or check.checked_at is None or registered is None:
        return False
    if check.fence != item.fence or registered.outdates(job_type=check.job_type, asked_at=check.checked_at):
        return True
    if check.reason == QuarantineReason.UNKNOWN_VERSION and "comparison" not in findings:
        return True
    return bool(findings.get("fingerprint", registered.fingerprint) != registered.fingerprint)


def _valid_until(check: PayloadCheck, item: Any, at: datetime.datetime) -> datetime.datetime | None:
    registered = item.registered
    if check.ended_as != "checked" or check.reason is not None or check.checked_at is None or registered is None:
        return None
    if check.fence != item.fence or not waits_for_producer(item):
        return None
    if registered.outdates(job_type=check.job_type, asked_at=check.checked_at):
        return None
    until: datetime.datetime = check.checked_at + datetime.timedelta(seconds=registered.answers_last_seconds)
    return until if until > at else None
