"""Inclusion proofs for audit entries, which `check_audit.py` verifies without the database."""

from collections.abc import Sequence
from typing import Any

from fencewatch.workitems.db.statements import fetch_all, fetch_row, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.audit.checkpoints import seal_of
from fencewatch.workitems.features.audit.seals import FIELDS
from fencewatch.workitems.features.audit.signing_keys import SigningKey

PROOF = "fencewatch-proof 1"
# The columns of an entry, in the order in which they are hashed.
NAMES = (
    "entry_id", "at", "xid", "actor", "actor_rights", "os_user", "db_role", "verb", "outcome", "outcome_reason",
    "tenant_digest", "op_digest", "state_before", "state_after", "fence_before", "fence_after", "subject",
    "second_person", "batch", "request_id", "software_version", "text_hash",
)  # fmt: skip
_SEAL = "s.seal_id, s.sealed_at, s.entries, s.entries_total, s.root, s.previous, s.chained"
MAX_SEALS = 100_000  # between the entry's seal and the checkpoint


class TooFar(FencewatchError):
    """More than 100,000 seals lie between this entry and the next published checkpoint: export the entry instead."""


def prove(entry_id: int, *, key: SigningKey | None = None, using: str = "owner") -> dict[str, Any] | None:
    """Return an audit entry's Merkle inclusion proof as JSON data, or None if the entry is unsealed or not readable.

    The proof ends at the first published checkpoint that covers the entry. Without such a checkpoint it ends at the
    newest seal, signed with `key` if given. Raises TooFar if the proof would span more than MAX_SEALS seals.

    With `using="owner"`, any entry can be proved. The dashboard's connection needs `operator_context`, and can prove
    only the entries that the user may read.
    """
    found = sealed([entry_id], using=using)
    if not found:
        return None
    proof = {"format": PROOF, **found[0]}
    sql = "SELECT seal_id, note FROM fencewatch.audit_publication WHERE seal_id >= %s ORDER BY seal_id LIMIT 1"
    last, note = fetch_row(sql, [proof["seal"]], using=using) or (None, None)
    rows = fetch_all(
        f"SELECT {_SEAL} FROM fencewatch.audit_seal s WHERE s.seal_id >= %s"  # noqa: S608
        " AND (%s::bigint IS NULL OR s.seal_id <= %s::bigint)"
        " ORDER BY s.seal_id LIMIT %s",
        [proof["seal"], last, last, MAX_SEALS + 1],
        using=using,
    )
    seals = [seal_of(row) for row in rows]
    if len(seals) > MAX_SEALS:
        raise TooFar
    if note is None and key is not None:
        note = seals[-1].note(key)
    previous = seals[0].previous.hex()
    chain = [[seal.seal_id, seal.entries, seal.entries_total, seal.root.hex()] for seal in seals]
    if crossed := [line for line in restores(using=using) if seals[0].seal_id <= line["seal"] <= seals[-1].seal_id]:
        proof["restores"] = crossed
    return proof | {"previous": previous, "chain": chain, "checkpoint": seals[-1].checkpoint.line, "note": note}


def restores(*, using: str) -> list[dict[str, Any]]:
    """Return the audit entries that record database restores, with proofs. They explain gaps in the seal numbers."""
    entries = fetch_value("SELECT fencewatch.restore_entries()", using=using)
    return sealed(entries, using=using) if entries else []


def sealed(entries: Sequence[int], *, using: str) -> list[dict[str, Any]]:
    """Return these audit entries, each with its reason text (unless erased) and its Merkle path within its seal.

    They are sorted by seal and leaf index. Unsealed entries, and those that the database role may not read, are
    omitted.
    """
    rows = fetch_all(
        f"SELECT l.seal_id, l.place, s.entries, encode(t.salt, 'hex'), t.reason, t.evidence, {FIELDS}"  # noqa: S608
        " FROM fencewatch.audit_entry e JOIN fencewatch.audit_leaf l ON l.entry_id = e.entry_id"
        " JOIN fencewatch.audit_seal s ON s.seal_id = l.seal_id"
        " LEFT JOIN fencewatch.audit_text t ON t.entry_id = e.entry_id WHERE e.entry_id = ANY (%s)"
        " ORDER BY l.seal_id, l.place",
        [list(entries)],
        using=using,
    )
    paths = _paths(rows, using=using)
    return [
        {
            "entry": dict(zip(NAMES, fields, strict=True)),
            "text": None if salt is None else {"salt": salt, "reason": reason, "evidence": evidence},
            "seal": seal_id,
            "place": place,
            "of": size,
            "path": paths.get((seal_id, place), []),
        }
        for seal_id, place, size, salt, reason, evidence, *fields in rows
    ]


def _paths(rows: Sequence[Sequence[Any]], *, using: str) -> dict[tuple[int, int], list[str]]:
    """Return the Merkle inclusion path of each audit entry in `rows`, keyed by (seal number, leaf index)."""
    places = {int(row[6]): (int(row[0]), int(row[1])) for row in rows}
    found: dict[tuple[int, int], list[str]] = {}
    if using != "owner":
        sql = "SELECT entry_id, sibling FROM fencewatch.inclusion_paths(%s) ORDER BY entry_id, height"
        for entry_id, sibling in fetch_all(sql, [list(places)], using=using):
            found.setdefault(places[entry_id], []).append(bytes(sibling).hex())
        return found
    for seal_id in dict.fromkeys(seal for seal, _ in places.values()):
        wanted = [place for seal, place in places.values() if seal == seal_id]
        sql = "SELECT place, sibling FROM fencewatch.paths_in(%s, %s) ORDER BY place, height"
        for place, sibling in fetch_all(sql, [seal_id, wanted], using=using):
            found.setdefault((seal_id, place), []).append(bytes(sibling).hex())
    return found
