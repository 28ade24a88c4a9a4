"""The queries for what an evidence bundle has beyond an export. Call them inside `operator_context`."""

from collections.abc import Sequence
from typing import Any

from fencewatch.workitems.audit.periods import Period
from fencewatch.workitems.audit.proofs import NAMES, sealed
from fencewatch.workitems.audit.seals import FIELDS
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all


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
