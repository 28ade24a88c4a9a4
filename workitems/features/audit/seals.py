"""Creation and verification of seals, the Merkle checkpoints of the audit log.

Leaves and roots follow RFC 6962 (Certificate Transparency), and each seal includes the previous seal's hash. A
superuser could rewrite the whole log consistently; only a checkpoint published outside the database reveals that.
"""

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from operator import itemgetter
from typing import Any

from django.db import connections, transaction

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row, fetch_value
from fencewatch.workitems.features.audit import restores
from fencewatch.workitems.features.audit.checkpoints import Checkpoint, chained_of, numbered
from fencewatch.workitems.features.audit.restores import Restore

LEAF_LABEL = b"fencewatch/entry/1"
MAX_FAULTS = 20
_FIRST = bytes(32)  # the `previous` hash of the first seal
_CHUNK = 2_000  # rows per fetch, to bound memory

type _Losses = tuple[tuple[Restore, list[Checkpoint]], ...]

# Every column of an entry as text, in the order of its leaf (audit/entries.sql, fencewatch.entry_leaf).
FIELDS = (
    "e.entry_id::text, ((extract(epoch FROM e.at) * 1000000)::bigint)::text, e.xid::text, e.actor::text,"
    " array_to_string(e.actor_rights, ','), e.os_user, e.db_role, e.verb, e.outcome, e.outcome_reason,"
    " encode(e.tenant_digest, 'hex'), encode(e.op_digest, 'hex'), e.state_before, e.state_after, e.fence_before::text,"
    " e.fence_after::text, e.subject::text, e.second_person::text, e.batch::text, e.request_id, e.software_version,"
    " encode(e.text_hash, 'hex')"
)


@dataclass(frozen=True, kw_only=True)
class Discrepancy:
    """A mismatch between the audit log and its seals, with the affected entry and seal."""

    sentence: str
    entry_id: int | None = None
    seal_id: int | None = None


@dataclass(frozen=True, kw_only=True)
class Verified:
    """The result of verifying the audit log.

    `unsealed` counts the entries that wait for a seal, and `lag_seconds` is the age of the oldest. `restores` pairs
    each database restore with the published checkpoints that it lost. `checkpoints` counts those that were not lost.
    """

    entries: int
    seals: int
    unsealed: int
    lag_seconds: float
    checkpoints: int
    faults: tuple[Discrepancy, ...]
    restores: _Losses = ()

    @property
    def is_whole(self) -> bool:
        """True if the log matches its seals and published checkpoints, apart from recorded losses through restores."""
        return not self.faults

    @property
    def lost(self) -> int:
        """The number of published checkpoints that were lost in restores."""
        return sum(len(lost) for _, lost in self.restores)


@dataclass
class _Discrepancies:
    """A collector of the mismatches found while verifying the audit log. It keeps only the first MAX_FAULTS."""

    found: list[Discrepancy] = field(default_factory=list)

    def add(self, sentence: str, *, entry_id: int | None = None, seal_id: int | None = None) -> None:
        if len(self.found) < MAX_FAULTS:
            self.found.append(Discrepancy(sentence=sentence, entry_id=entry_id, seal_id=seal_id))


class Tree:
    """An incremental RFC 6962 Merkle tree, which keeps only the root of one complete subtree per height."""

    def __init__(self) -> None:
        self.size = 0
        self._subtrees: list[tuple[int, bytes]] = []

    def add(self, leaf: bytes) -> None:
        """Append the hash of a leaf."""
        self.size += 1
        height, node = 0, leaf
        while self._subtrees and self._subtrees[-1][0] == height:
            node = _node(self._subtrees.pop()[1], node)
            height += 1
        self._subtrees.append((height, node))

    @property
    def root(self) -> bytes:
        """The root hash of the leaves added so far, or the hash of the empty string if there are none."""
        if not self._subtrees:
            return hashlib.sha256(b"").digest()
        nodes = [node for _, node in reversed(self._subtrees)]
        root = nodes[0]
        for node in nodes[1:]:
            root = _node(node, root)
        return root


def _node(left: bytes, right: bytes) -> bytes:
    return hashlib.sha256(b"\x01" + left + right).digest()


def leaf_of(fields: Sequence[str | None]) -> bytes:
    """Return an audit entry's Merkle leaf hash, from its columns as text. Values are length-prefixed; null is 0x00."""
    parts = [LEAF_LABEL]
    for value in fields:
        if value is None:
            parts.append(b"\x00")
        else:
            octets = value.encode()
            parts.append(b"\x01" + len(octets).to_bytes(4, "big") + octets)
    return hashlib.sha256(b"\x00" + b"".join(parts)).digest()


def seal(*, limit: int = 5_000, using: str = "keeper") -> int:
    """Seal up to `limit` committed, unsealed audit entries under a new Merkle root, and return their number."""
    return int(fetch_value("SELECT fencewatch.seal(%s)", [limit], using=using))


def checkpoint(*, using: str = "owner") -> Checkpoint | None:
    """Return the newest seal as a checkpoint, or None if nothing is sealed."""
    newest = numbered(using=using)
    return None if newest is None else newest.checkpoint


def verify(*, checkpoints: Sequence[Checkpoint] = (), using: str = "owner") -> Verified:
    """Check the audit log for tampering: recompute all hashes, and compare them with its seals and with `checkpoints`.

    The whole log is streamed from one snapshot. Mismatches are listed in the result, not raised.
    """
    faults = _Discrepancies()
    with transaction.atomic(using=using, durable=True):
        execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY", using=using)
        losses: _Losses = tuple((restore, []) for restore in restores.read(using=using))
        seals = _chain(using, checkpoints, losses, faults)
        entries = _batches(using, faults)
        unsealed, lag = _waiting(using, faults)
    return Verified(
        entries=entries,
        seals=seals,
        unsealed=unsealed,
        lag_seconds=lag,
        checkpoints=len(checkpoints) - sum(len(lost) for _, lost in losses),
        faults=tuple(faults.found),
        restores=losses,
    )


def _chain(using: str, checkpoints: Sequence[Checkpoint], losses: _Losses, faults: _Discrepancies) -> int:
    """Verify each seal against its predecessor and its published checkpoint. Return the number of seals."""
    published: dict[int, list[Checkpoint]] = {}
    for known in checkpoints:
        published.setdefault(known.seal_id, []).append(known)
    previous, number, total, seals = _FIRST, 0, 0, 0
    after_gap = {lost.seal_id for restore, _ in losses for lost in restore.lost_seals if lost.seal_id == lost.last + 1}
    for seal_id, sealed_at, entries, entries_total, root, before, chained in _stream(
        using,
        "SELECT seal_id, sealed_at, entries, entries_total, root, previous, chained FROM fencewatch.audit_seal"
        " ORDER BY seal_id",
    ):
        seals += 1
        if seal_id != number + 1 and seal_id not in after_gap:
            faults.add(f"seal {number + 1} is missing", seal_id=number + 1)
        expected = chained_of(
            previous=previous, seal_id=seal_id, entries=entries, entries_total=total + entries, root=bytes(root)
        )
        if (bytes(before), entries_total, bytes(chained)) != (previous, total + entries, expected):
            faults.add(f"seal {seal_id} does not follow from the seal before it", seal_id=seal_id)
        for known in published.pop(seal_id, ()):
            if (known.entries_total, known.chained) == (entries_total, bytes(chained)):
                continue
            # A restored database may have reused the seal number before it was suspended, but then the times differ.
            if known.sealed_at == sealed_at or not _note_loss(known, losses):
                faults.add(f"seal {seal_id} differs from the published one: history was rewritten", seal_id=seal_id)
        previous, number, total = bytes(chained), seal_id, entries_total
    for seal_id in sorted(published):
        if [known for known in published[seal_id] if not _note_loss(known, losses)]:
            faults.add(f"seal {seal_id} was published and is gone: the end of the log was cut", seal_id=seal_id)
    return seals


def _note_loss(missing: Checkpoint, losses: _Losses) -> bool:
    """Attribute a published checkpoint that the audit log lacks to the first database restore that explains it.

    `losses` pairs each restore with a list of its lost checkpoints. Return False if no restore explains this one.
    """
    for restore, lost in losses:
        if restore.explains(missing):
            lost.append(missing)
            return True
    return False


def _batches(using: str, faults: _Discrepancies) -> int:
    """Recompute each audit entry's leaf hash and each seal's Merkle root, and return the number of leaves.

    Mismatches with the stored hashes are added to `faults`.
    """
    rows = _stream(
        using,
        "SELECT coalesce(l.seal_id, s.seal_id), s.entries, s.root, l.place, l.entry_id, l.leaf,"  # noqa: S608
        f" t.salt, t.reason, t.evidence, {FIELDS}"
        " FROM fencewatch.audit_seal s"
        " FULL JOIN fencewatch.audit_leaf l ON l.seal_id = s.seal_id"
        " LEFT JOIN fencewatch.audit_entry e ON e.entry_id = l.entry_id"
        " LEFT JOIN fencewatch.audit_text t ON t.entry_id = l.entry_id"
        " ORDER BY 1, l.place",
    )
    total = 0
    for seal_id, batch in groupby(rows, key=itemgetter(0)):
        tree = Tree()
        sealed: tuple[int, bytes] | None = None
        for _, entries, root, place, entry_id, leaf, *rest in batch:
            sealed = None if root is None else (entries, bytes(root))
            if entry_id is not None:
                _check_leaf(tree, (seal_id, place, entry_id), bytes(leaf), rest, faults)
        total += tree.size
        if sealed is None:
            faults.add(f"seal {seal_id} is missing, but its entries exist", seal_id=seal_id)
        elif sealed != (tree.size, tree.root):
            faults.add(
                f"the leaves of seal {seal_id} are not the ones that it sealed: {tree.size:,} of {sealed[0]:,}",
                seal_id=seal_id,
            )
    return total


def _check_leaf(
    tree: Tree, where: tuple[int, int, int], leaf: bytes, rest: Sequence[Any], faults: _Discrepancies
) -> None:
    seal_id, place, entry_id = where
    (salt, reason, evidence), fields = rest[:3], rest[3:]
    if place != tree.size + 1:
        faults.add(f"a leaf of seal {seal_id} is missing, before entry {entry_id}", entry_id=entry_id, seal_id=seal_id)
    tree.add(leaf)
    if fields[0] is None:
        sentence = f"entry {entry_id} was removed after it was sealed by seal {seal_id}"
    elif leaf_of(fields) != leaf:
        sentence = f"entry {entry_id} was altered after it was sealed by seal {seal_id}"
    elif salt is not None and not _text_fits(fields[-1], bytes(salt), reason, evidence):
        sentence = f"the reason or the evidence of entry {entry_id} was altered after it was written"
    else:
        return
    faults.add(sentence, entry_id=entry_id, seal_id=seal_id)


def _text_fits(text_hash: str | None, salt: bytes, reason: str, evidence: str) -> bool:
    """Return True if an audit entry's reason and evidence texts, hashed with `salt`, match its stored `text_hash`."""
    return hashlib.sha256(salt + f"{reason}\x01{evidence}".encode()).hexdigest() == text_hash


def _waiting(using: str, faults: _Discrepancies) -> tuple[int, float]:
    """Return the number of unsealed audit entries, and the age of the oldest in seconds.

    An unsealed entry that is not queued for sealing was inserted from outside, and is added to `faults`.
    """
    rows = fetch_all(
        "SELECT e.entry_id FROM fencewatch.audit_entry e LEFT JOIN fencewatch.audit_leaf l USING (entry_id)"
        " LEFT JOIN fencewatch.audit_unsealed u USING (entry_id) WHERE l.entry_id IS NULL AND u.entry_id IS NULL"
        " ORDER BY e.entry_id LIMIT %s",
        [MAX_FAULTS],
        using=using,
    )
    for (entry_id,) in rows:
        faults.add(
            f"entry {entry_id} is not sealed and does not wait for a seal: it was inserted from outside",
            entry_id=entry_id,
        )
    count, lag = fetch_row(
        "SELECT count(*), coalesce(extract(epoch FROM (SELECT clock_timestamp()) - min(e.at)), 0)::float8"
        " FROM fencewatch.audit_unsealed u LEFT JOIN fencewatch.audit_entry e USING (entry_id)",
        using=using,
    )
    return int(count), float(lag)


def _stream(using: str, statement: str) -> Iterator[tuple[Any, ...]]:
    """Stream a query's rows through a server-side cursor, in the open transaction."""
    connections[using].ensure_connection()
    with connections[using].connection.cursor(name="audit") as cursor:
        cursor.itersize = _CHUNK
        cursor.execute(statement)
        yield from cursor
