"""Exports of the audit log: the log records the start before the first byte is sent, and records the end too."""

import datetime
import json
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.audit.entries import Entry, EntryFilters
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.identifiers import full
from fencewatch.workitems.queries.scope import Scope
from fencewatch.workitems.text.spreadsheets import csv_lines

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
    "reason": lambda e, _: "(erased)" if e.is_erased else e.reason,
    "evidence": lambda e, _: e.evidence,
    "seal": lambda e, _: e.seal_id,
    "place": lambda e, _: e.place,
}
HEADINGS = tuple(_COLUMNS)


class ExportBroken(FencewatchError):
    """The person lost the right to export or to read during the export: it ends here, and what was sent is
    incomplete.
    """


@dataclass(frozen=True, kw_only=True)
class Export:
    """The answer to `begin`: `applied`, `refused` or `busy`, and why.

    The export holds the entries in `scope` that were sealed up to the seal `up_to_seal`.
    """

    outcome: str
    because: str | None
    export_id: uuid.UUID | None
    up_to_seal: int
    scope: Scope
    at: datetime.datetime


def begin(filters: EntryFilters, *, form: str, reason: str) -> Export:
    """Record that an export begins; needs a signed context that may write. This fixes which entries it holds."""
    sql = (
        "SELECT outcome, because, export_id, up_to_seal, every_tenant, tenants, clock_timestamp()"
        " FROM fencewatch.begin_export(%(form)s, %(filter)s::jsonb, %(tenant)s, %(reason)s)"
    )
    params = {"form": form, "filter": json.dumps(filters.text), "tenant": filters.tenant, "reason": reason}
    outcome, because, export_id, up_to, every, tenants, at = fetch_row(sql, params, using=DASHBOARD)
    scope = Scope(sees_all=True) if every else Scope(tenants=tuple(bytes(tenant) for tenant in tenants))
    return Export(outcome=outcome, because=because, export_id=export_id, up_to_seal=up_to or 0, scope=scope, at=at)


def end(export: Export, *, rows: int, sha256: bytes, whole: bool) -> bool:
    """Record how an export ended; needs a signed context that may write. False when the end was recorded before."""
    sql = "SELECT outcome FROM fencewatch.end_export(%(export)s, %(rows)s::bigint, %(sha256)s, %(whole)s)"
    params = {"export": export.export_id, "rows": rows, "sha256": sha256, "whole": whole}
    return bool(fetch_value(sql, params, using=DASHBOARD) == "applied")


def require_permissions(export: Export) -> None:
    """Check before each piece that the person still has the rights: row security alone would silently omit entries.

    Raises: ExportBroken.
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
    """The published checkpoint that covers `up_to_seal`, as seal and note; else the newest one; else two Nones."""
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
    """Up to `take` seals from `first` to `last`: number, entries, total and root, and the hash of the seal before
    it.
    """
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
    """Lines of comma-separated values."""
    return csv_lines([column(row, names) for column in _COLUMNS.values()] for row in rows)


def csv_headings() -> str:
    """The first line of a CSV."""
    return csv_lines([HEADINGS])


def as_jsonl(lines: Sequence[Mapping[str, Any]]) -> str:
    """Each object as one line of JSON."""
    return "".join(json.dumps(line, ensure_ascii=False) + "\n" for line in lines)
