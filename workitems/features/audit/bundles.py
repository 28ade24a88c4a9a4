"""The queries for what an evidence bundle has beyond an export. Call them inside `operator_context`."""

import uuid
from collections.abc import Sequence
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.features.audit.proofs import NAMES, PROOF, prove, sealed
from fencewatch.workitems.features.audit.seals import FIELDS
from fencewatch.workitems.features.audit.signed_notes import Note, read_notes


def with_any_proofs(entries: Sequence[int], *, up_to_seal: int) -> list[dict[str, Any]]:
    """Return these entries in the order of their ids: with a proof if sealed by `up_to_seal`, else with no seal."""
    proved = {
        line["entry"]["entry_id"]: line for line in sealed(entries, using=DASHBOARD) if line["seal"] <= up_to_seal
    }
    rows = fetch_all(
        f"SELECT encode(t.salt, 'hex'), t.reason, t.evidence, {FIELDS} FROM fencewatch.audit_entry e"  # noqa: S608
        " LEFT JOIN fencewatch.audit_text t ON t.entry_id = e.entry_id WHERE e.entry_id = ANY (%s) ORDER BY e.entry_id",
        [list(entries)],
        using=DASHBOARD,
    )
    return [
        proved.get(fields[0])
        or {
            "entry": dict(zip(NAMES, fields, strict=True)),
            "text": None if salt is None else {"salt": salt, "reason": reason, "evidence": evidence},
            "seal": None,
        }
        for salt, reason, evidence, *fields in rows
    ]


def newest_seal() -> int:
    """Return the number of the newest seal, or 0."""
    return int(fetch_value("SELECT coalesce(max(seal_id), 0) FROM fencewatch.audit_seal", using=DASHBOARD))


def are_published(entries: Sequence[int]) -> bool:
    """Return True if a published checkpoint covers all these entries."""
    sql = (
        "SELECT count(*) FROM fencewatch.audit_leaf l WHERE l.entry_id = ANY (%s::bigint[])"
        " AND l.seal_id <= (SELECT max(p.seal_id) FROM fencewatch.audit_publication p)"
    )
    return bool(fetch_value(sql, [list(entries)], using=DASHBOARD) == len(entries))


def end_entry(export: uuid.UUID | None) -> int:
    """Return the id of the entry that ends an export; of the first, if each of several tenants has one."""
    sql = "SELECT min(e.entry_id) FROM fencewatch.audit_entry e WHERE e.batch = %s AND e.verb = 'end_export'"
    return int(fetch_value(sql, [export], using=DASHBOARD))


def receipt(entry: int) -> dict[str, Any]:
    """Return the proof of the entry that ends a bundle's export, or the entry alone while no checkpoint covers it."""
    proof = prove(entry, using=DASHBOARD) if are_published([entry]) else None
    if proof is None:
        return {"format": PROOF, **with_any_proofs([entry], up_to_seal=0)[0], "note": None}
    return {name: value for name, value in proof.items() if name != "checkpoint"}  # the note has it, signed


def signing_key() -> str:
    """Return the beginning of the public key that signed the newest checkpoint, `name+key id`, or ""."""
    sql = "SELECT (SELECT note FROM fencewatch.audit_publication ORDER BY seal_id DESC LIMIT 1)"
    notes = read_notes(fetch_value(sql, using=DASHBOARD) or "")
    signatures = (one for note in notes if isinstance(note, Note) for one in note.signatures)
    return next((f"{one.name}+{one.mark.hex()}" for one in signatures), "")


def seals_around(period: Period, *, up_to_seal: int) -> list[int]:
    """Return the seals of the last entry before a period and of the first after it, as far as these exist."""
    nearest = "(SELECT e.entry_id FROM fencewatch.audit_entry e WHERE e.at {} ORDER BY e.at {} LIMIT 1)"
    rows = fetch_all(
        "SELECT l.seal_id FROM fencewatch.audit_leaf l WHERE l.seal_id <= %(seal)s"  # noqa: S608
        f" AND l.entry_id IN ({nearest.format('< %(since)s', 'DESC')}, {nearest.format('>= %(until)s', 'ASC')})",
        {"since": period.since, "until": period.until, "seal": up_to_seal},
        using=DASHBOARD,
    )
    return [seal for (seal,) in rows]


def neighbours(period: Period, seal: int) -> list[int]:
    """Return the ids of a seal's entries that lie outside a period, in the seal's order."""
    rows = fetch_all(
        "SELECT l.entry_id FROM fencewatch.audit_leaf l JOIN fencewatch.audit_entry e ON e.entry_id = l.entry_id"
        " WHERE l.seal_id = %s AND NOT (e.at >= %s AND e.at < %s) ORDER BY l.place",
        [seal, period.since, period.until],
        using=DASHBOARD,
    )
    return [entry_id for (entry_id,) in rows]
