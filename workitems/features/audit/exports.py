"""Exports of the audit log. Each is itself audited: once before the first byte is sent, and again when it ends."""

import datetime
import json
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.audit.entries import Entry, EntryFilters
from fencewatch.workitems.identifiers import fence_cell, full
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.text.spreadsheets import as_text, csv_lines

MANIFEST = "fencewatch-export 1"
FORMATS = ("csv", "jsonl")

type Names = Mapping[int, str]
_COLUMNS: dict[str, Callable[[Entry, Names], Any]] = {
    "entry": lambda e, _: e.entry_id,
    "at": lambda e, _: e.at.astimezone(datetime.UTC).isoformat(timespec="microseconds"),
    "actor": lambda e, _: e.actor,
    "actor_name": lambda e, names: names.get(e.actor or 0),
    "actor_rights": lambda e, _: " ".join(e.actor_rights),
    "os_user": lambda e, _: e.os_user,
    "db_role": lambda e, _: e.db_role,
    "verb": lambda e, _: e.verb,
    "outcome": lambda e, _: e.outcome,
    "outcome_reason": lambda e, _: e.outcome_reason,
    "tenant_digest": lambda e, _: full(bytes(e.tenant_digest)) if e.tenant_digest else None,
    "op_digest": lambda e, _: e.item,
    "state_before": lambda e, _: e.state_before,
    "state_after": lambda e, _: e.state_after,
    "fence_before": lambda e, _: e.fence_before,
    "fence_after": lambda e, _: e.fence_after,
    "subject": lambda e, _: json.dumps(e.subject, ensure_ascii=False, sort_keys=True) if e.subject else None,
    "second_person": lambda e, _: e.second_person,
    "batch": lambda e, _: e.batch,
    "request_id": lambda e, _: e.request_id,
    "software_version": lambda e, _: e.software_version,
    "reason": lambda e, _: "(erased)" if e.is_erased else "(withheld)" if e.is_withheld else e.reason,
    "evidence": lambda e, _: e.evidence,
    "seal": lambda e, _: e.seal_id,
    "place": lambda e, _: e.place,
    "item_shown": lambda e, _: e.item_short,
    "tenant_shown": lambda e, _: as_text(e.tenant) if e.tenant_digest else None,
    "fence_before_shown": lambda e, _: fence_cell(e.fence_before),
    "fence_after_shown": lambda e, _: fence_cell(e.fence_after),
    "job_type": lambda e, _: e.job_type,
    "requested_by": lambda e, _: e.requested_by,
    "requested_by_name": lambda e, names: names.get(e.requested_by or 0),
    "approved_by": lambda e, _: e.approved_by,
    "approved_by_name": lambda e, names: names.get(e.approved_by or 0),
    "rests_on": lambda e, _: e.rests_on,
    "who": lambda e, _: e.who,
    "who_name": lambda e, names: names.get(e.who or 0),
}
HEADINGS = tuple(_COLUMNS)


class ExportBroken(FencewatchError):
    """The user lost the permission to read or export the audit log during an export, so the output is incomplete."""


@dataclass(frozen=True, kw_only=True)
class Export:
    """The result of starting an export of the audit log.

    `outcome` is `applied`, or else `refused` or `busy` with a reason code in `because`. The export contains the entries
    of the tenants in `scope` that were sealed up to and including seal number `up_to_seal`.
    """

    outcome: str
    because: str | None
    export_id: uuid.UUID | None
    up_to_seal: int
    scope: Scope
    at: datetime.datetime


def begin(filters: EntryFilters, *, form: str, reason: str) -> Export:
    """Start an export of the audit log in the file format `form`, and record that in an audit entry.

    This determines which entries the export contains. Call it inside `operator_context(writes=True)`.
    """
    sql = (
        "SELECT outcome, because, export_id, up_to_seal, every_tenant, tenants, clock_timestamp()"
        " FROM fencewatch.begin_export(%(form)s, %(filter)s::jsonb, %(tenant)s, %(reason)s)"
    )
    params = {"form": form, "filter": json.dumps(filters.text), "tenant": filters.tenant, "reason": reason}
    outcome, because, export_id, up_to, every, tenants, at = fetch_row(sql, params, using=DASHBOARD)
    scope = Scope(sees_all=True) if every else Scope(tenants=tuple(bytes(tenant) for tenant in tenants))
    return Export(outcome=outcome, because=because, export_id=export_id, up_to_seal=up_to or 0, scope=scope, at=at)


def end(export: Export, *, rows: int, sha256: bytes, whole: bool) -> bool:
    """Record in the audit log that an export has ended. Return False if that was already recorded.

    `rows` and `sha256` describe the output, and `whole` says if it is complete. Needs `operator_context(writes=True)`.
    """
    sql = "SELECT outcome FROM fencewatch.end_export(%(export)s, %(rows)s::bigint, %(sha256)s, %(whole)s)"
    params = {"export": export.export_id, "rows": rows, "sha256": sha256, "whole": whole}
    return bool(fetch_value(sql, params, using=DASHBOARD) == "applied")


def require_permissions(export: Export) -> None:
    """Raise ExportBroken if the user may no longer read or export the audit entries of this export.

    Call it for each chunk. Otherwise row-level security would silently omit entries once a permission is revoked.
    """
    sql = (
        "SELECT CASE WHEN %(every)s"
        " THEN fencewatch.person_may('export_audit', NULL) AND fencewatch.person_may('read_audit', NULL)"
        " ELSE %(tenants)s::bytea[] <@ fencewatch.tenants_open_to('export_audit')"
        "  AND %(tenants)s::bytea[] <@ fencewatch.tenants_open_to('read_audit') END"
    )
    if not fetch_value(sql, {"every": export.scope.sees_all, **export.scope.params}, using=DASHBOARD):
        raise ExportBroken


def covering_checkpoint(up_to_seal: int) -> tuple[int | None, str | None]:
    """Return the first published checkpoint at or after seal `up_to_seal`, or else the newest one.

    The result is (seal number, signed note), or (None, None) if nothing has been published.
    """
    found = fetch_row(
        "(SELECT seal_id, note FROM fencewatch.audit_publication WHERE seal_id >= %(seal)s ORDER BY seal_id LIMIT 1)"
        " UNION ALL"
        " (SELECT seal_id, note FROM fencewatch.audit_publication WHERE seal_id < %(seal)s"
        "   ORDER BY seal_id DESC LIMIT 1)"
        " LIMIT 1",
        {"seal": up_to_seal},
        using=DASHBOARD,
    )
    return (int(found[0]), str(found[1])) if found else (None, None)


def seals(first: int, last: int, *, take: int) -> list[tuple[list[Any], str]]:
    """Return up to `take` seals from `first` to `last`, each as ([number, entries, total, root], previous hash)."""
    rows = fetch_all(
        "SELECT seal_id, entries, entries_total, root, previous FROM fencewatch.audit_seal"
        " WHERE seal_id BETWEEN %(first)s AND %(last)s ORDER BY seal_id LIMIT %(take)s",
        {"first": first, "last": last, "take": take},
        using=DASHBOARD,
    )
    return [
        ([seal, entries, total, bytes(root).hex()], bytes(before).hex()) for seal, entries, total, root, before in rows
    ]


def as_csv(rows: Sequence[Entry], names: Names) -> str:
    """Format entries as CSV lines."""
    return csv_lines([column(row, names) for column in _COLUMNS.values()] for row in rows)


def csv_headings() -> str:
    """Return the CSV header line."""
    return csv_lines([HEADINGS])


def as_jsonl(lines: Sequence[Mapping[str, Any]]) -> str:
    """Format objects as JSON Lines."""
    return "".join(json.dumps(line, ensure_ascii=False) + "\n" for line in lines)
