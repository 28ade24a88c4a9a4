"""The dashboard's queries on the audit log: newest first, and limited to the entries that the user may read."""

import datetime
import hashlib
import json
import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row
from fencewatch.workitems.features.audit.kinds import KIND_OF
from fencewatch.workitems.features.audit.presets import PRESETS
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.queries.common.cursors import Position, seal, unseal
from fencewatch.workitems.queries.common.reading import database_clock
from fencewatch.workitems.queries.common.scope import BadFilter, Scope
from fencewatch.workitems.verbs import labels

OUTCOMES = ("applied", "changed", "refused", "busy", "undecidable")
COMMAND = "command"  # the `actor` filter's value for entries written by a command instead of a user
# The user whose action an entry is. The sealed `actor` sent the last form, so for one item's approved action it is the
# approver. The index audit_entry_of_who has this expression, and check_audit.py repeats it in `who_of`.
WHO = (
    "CASE WHEN e.second_person IS NOT NULL AND e.op_digest IS NOT NULL AND e.batch IS NULL"
    " AND e.verb NOT IN ('agree', 'decline', 'withdraw') THEN e.second_person ELSE e.actor END"
)

# The subject's keys that lists show.
_SUMMARY = ("of", "invited", "role", "verb", "team", "format", "rows", "version", "failover", "table")
# The subject's keys that an entry's page shows in other ways than as a detail.
_NO_DETAILS = {"was", "is", "copy_of", "by_outsider"}
_COLUMNS = (
    f"e.entry_id, e.at, {WHO}, e.actor, e.actor_rights, e.os_user, e.db_role, e.verb, e.outcome, e.outcome_reason,"  # noqa: S608
    " e.tenant_digest, coalesce(tn.label, '') AS tenant_label, e.op_digest,"
    " e.state_before, e.state_after, e.fence_before, e.fence_after,"
    " CASE e.verb WHEN 'export_ids' THEN e.subject - 'items' ELSE e.subject END,"  # it can list thousands
    " e.second_person, e.batch, e.request_id, e.software_version, e.text_hash, t.reason, t.evidence,"
    " l.seal_id, l.place, s.entries AS seal_entries, s.sealed_at,"
    " (e.op_digest IS NOT NULL AND (EXISTS (SELECT FROM fencewatch.item_key k WHERE k.op_digest = e.op_digest)"
    "   OR EXISTS (SELECT FROM fencewatch.former_digest f WHERE f.former = e.op_digest))) AS item_in_sight,"
    " CASE WHEN e.text_hash IS NOT NULL AND t.reason IS NULL AND e.verb IN ('mark_entry', 'sign_off')"
    "   THEN NOT (fencewatch.person_may('read_audit', NULL) OR fencewatch.may_read_note(e.entry_id)) ELSE false END,"
    " ARRAY(SELECT jsonb_array_elements_text(e.subject -> 'items') WHERE e.verb = 'export_ids' LIMIT 100),"
    " e.job_type,"
    " (SELECT max(v.entry_id) FROM fencewatch.audit_entry v"
    "   WHERE e.verb IN ('redrive', 'run_elsewhere', 'abandon', 'approve') AND e.outcome = 'applied'"
    "     AND v.op_digest = e.op_digest"
    "     AND v.verb IN ('verdict', 'reconcile') AND v.outcome = 'applied' AND v.fence_after = e.fence_before"
    "     AND v.entry_id < e.entry_id AND e.subject -> 'safe_to_repeat' IS NULL)"
)
# In these entries, a user has turned another's request down or taken it back.
_NO_APPROVALS = ("decline", "decline_batch", "withdraw", "rule_decline", "withdraw_lossless")
# Entries keep the digest that their item had before a key rotation, or before its attached table got tenants.
_OF_ITEM = """
(e.op_digest = ANY (ARRAY(SELECT f.former FROM fencewatch.former_digest f WHERE f.op_digest = %(item)s) || %(item)s::bytea)
 OR e.entry_id = ANY (ARRAY(SELECT unnest(fencewatch.exports_of(%(item)s))
                             UNION ALL
                            SELECT unnest(fencewatch.exports_of(f.former)) FROM fencewatch.former_digest f
                             WHERE f.op_digest = %(item)s)))
"""
_JOINS = (
    "fencewatch.audit_entry e LEFT JOIN fencewatch.audit_text t ON t.entry_id = e.entry_id"
    " LEFT JOIN fencewatch.audit_leaf l ON l.entry_id = e.entry_id"
    " LEFT JOIN fencewatch.audit_seal s ON s.seal_id = l.seal_id"
    " LEFT JOIN fencewatch.tenant tn ON tn.tenant_digest = e.tenant_digest"
)


@dataclass(frozen=True, kw_only=True)
class EntryFilters:
    """The filters of an audit log listing. `until` is exclusive; `actor` is the id of `WHO`, or 0 for commands.

    `kind` is the code of a preset. `people` leaves out the entries that no signed-in user made.
    """

    since: datetime.datetime | None = None
    until: datetime.datetime | None = None
    actor: int | None = None
    verb: str = ""
    outcome: str = ""
    tenant: bytes | None = None
    item: bytes | None = None
    batch: uuid.UUID | None = None
    request: str = ""
    entry: int | None = None
    kind: str = ""
    people: bool = False
    job_type: str = ""

    def __post_init__(self) -> None:
        if self.since and self.until and self.since >= self.until:
            raise BadFilter("the range of time ends before it begins; put a later time into “To”.")

    @property
    def text(self) -> dict[str, str]:
        """The active filters as strings, for pagination cursors and for an export's audit entry and manifest."""
        texts = {
            "from": self.since.isoformat() if self.since else "",
            "to": self.until.isoformat() if self.until else "",
            "actor": "" if self.actor is None else str(self.actor or COMMAND),
            "verb": self.verb,
            "outcome": self.outcome,
            "tenant": full(self.tenant) if self.tenant else "",
            "item": full(self.item) if self.item else "",
            "batch": str(self.batch or ""),
            "request": self.request,
            "entry": "" if self.entry is None else str(self.entry),
            "kind": self.kind,
            "people": "yes" if self.people else "",
            "job_type": self.job_type,
        }
        return {name: text for name, text in texts.items() if text}

    @property
    def name(self) -> str:
        """A short hash of the filters, which ties a pagination cursor to them."""
        return "audit" + hashlib.sha256(repr(self.text).encode()).hexdigest()[:16]

    @property
    def conditions(self) -> list[str]:
        """The filters, except the tenant, as SQL conditions on the entry alias `e`, with placeholders from `params`."""
        wanted = {
            "e.at >= %(since)s": self.since,
            "e.at < %(until)s": self.until,
            f"{WHO} = %(actor)s": self.actor or None,
            "e.actor IS NULL": self.actor == 0 or None,
            "e.verb = %(verb)s": self.verb or None,
            "e.outcome = %(outcome)s": self.outcome or None,
            _OF_ITEM: self.item,
            "e.batch = %(batch)s": self.batch,
            'e.request_id COLLATE "C" = %(request)s': self.request or None,
            "e.entry_id = %(entry)s": self.entry,
            "e.actor IS NOT NULL": self.people or None,
            "e.job_type = %(job_type)s": self.job_type or None,
        }
        preset = [PRESETS[self.kind].condition] if self.kind else []
        return [*(condition for condition, value in wanted.items() if value is not None), *preset]

    @property
    def params(self) -> dict[str, Any]:
        """The query parameters for `conditions`."""
        names = ("since", "until", "actor", "verb", "outcome", "item", "batch", "request", "entry", "job_type")
        return {name: getattr(self, name) for name in names}


@dataclass(frozen=True, kw_only=True)
class Entry:
    """One entry of the audit log. `reason` is None if the user gave none, or if it was erased (its hash remains)."""

    entry_id: int
    at: datetime.datetime
    who: int | None  # the user whose action it is
    actor: int | None  # the user who sent the last form
    actor_rights: list[str]
    os_user: str | None
    db_role: str
    verb: str
    outcome: str
    outcome_reason: str | None
    tenant_digest: bytes | None
    tenant_label: str
    op_digest: bytes | None
    state_before: str | None
    state_after: str | None
    fence_before: int | None
    fence_after: int | None
    subject: Any
    second_person: int | None
    batch: uuid.UUID | None
    request_id: str | None
    software_version: str | None
    text_hash: bytes | None
    reason: str | None
    evidence: str | None
    seal_id: int | None
    place: int | None
    seal_entries: int | None
    sealed_at: datetime.datetime | None
    item_in_sight: bool
    is_withheld: bool = False  # its note is also about a tenant whose log the user may not read
    exported: Sequence[str] = ()  # for an export of ids, the full digests of its first 100 items
    job_type: str | None = None  # no seal covers it
    rests_on: int | None = None  # the entry of the verdict or reconcile that was valid when this action was applied
    kind: str | None = None  # the code of its kind of exception; None for a routine entry
    database: str = field(default_factory=shards.shown_name)

    @property
    def tenant(self) -> str:
        """The tenant's label or short digest, or “no single tenant”."""
        if self.tenant_digest is None:
            return "no single tenant"
        return self.tenant_label or show(bytes(self.tenant_digest), prefix="tn")

    @property
    def item(self) -> str:
        """The full digest of the work item that this audit entry is about, for a link to it. '' if there is none."""
        return full(bytes(self.op_digest)) if self.op_digest else ""

    @property
    def item_short(self) -> str:
        """The short digest of the work item that this audit entry is about, for display. '' if there is none."""
        return show(bytes(self.op_digest)) if self.op_digest else ""

    @property
    def requested_by(self) -> int | None:
        """The user who wanted this, or None if the entry does not tell."""
        if self.second_person is not None:
            return self.actor if self._is_of_batch_item else self.second_person
        return self.actor if self.outcome == "applied" else None

    @property
    def approved_by(self) -> int | None:
        """The second approver who agreed, or None."""
        if self.second_person is None or self.verb in _NO_APPROVALS:
            return None
        if self._is_of_batch_item:
            return self.second_person
        return self.actor if self.outcome == "applied" else None

    @property
    def _is_of_batch_item(self) -> bool:
        return self.batch is not None and self.op_digest is not None

    @property
    def is_erased(self) -> bool:
        """True if the entry had a reason that has been erased."""
        return self.text_hash is not None and self.reason is None and not self.is_withheld

    @property
    def about(self) -> str:
        """A short name for this audit entry's subject, such as a job type or role. Empty for an item or a user."""
        facts = self._facts
        if "erasure" in facts:
            number = (facts.get("found") or facts.get("erased") or {}).get("operations")
            some = {None: "operations", 1: "1 operation"}.get(number, f"{number} operations")
            return "the whole tenant" if facts.get("whole_tenant") else some
        if facts.get("hold"):
            return f"legal hold {facts['hold']}"
        if isinstance(facts.get("verb"), str):
            facts["verb"] = labels.label(labels.PERMISSIONS, facts["verb"])
        return " · ".join([str(facts[name]) for name in _SUMMARY if facts.get(name)][:2])

    @property
    def about_person(self) -> int | None:
        """The id of the user whose role or account this audit entry changed, or None."""
        person = self._facts.get("user_id")
        return person if isinstance(person, int) else None

    @property
    def _facts(self) -> dict[str, Any]:
        subject = self.subject if isinstance(self.subject, dict) else {}
        before_and_after = [facts for facts in (subject.get("was"), subject.get("is")) if isinstance(facts, dict)]
        return {name: value for facts in (subject, *before_and_after) for name, value in facts.items()}

    @property
    def subject_rows(self) -> list[tuple[str, Any, Any]]:
        """The entry's details as (name, old value, new value) rows. The old value is None except for a change."""
        subject = self.subject if isinstance(self.subject, dict) else {}
        before, after = subject.get("was") or {}, subject.get("is") or {}
        if not isinstance(before, dict) or not isinstance(after, dict):
            return [(name, None, value) for name, value in subject.items()]
        rest = [(name, None, value) for name, value in subject.items() if name not in _NO_DETAILS and value is not None]
        return [*rest, *((name, before.get(name), after.get(name)) for name in dict.fromkeys((*before, *after)))]


@dataclass(frozen=True, kw_only=True)
class EntryPage:
    """One page of the audit log, with the cursors of its neighbours. `at` is the database time at which it was read."""

    rows: tuple[Entry, ...]
    at: datetime.datetime
    onward: str | None
    backward: str | None


def audit_scope() -> Scope:
    """Return the tenants whose audit entries the current user may read: those with the `read_audit` permission."""
    every, tenants = fetch_row(
        "SELECT fencewatch.person_may('read_audit', NULL), fencewatch.tenants_open_to('read_audit')", using=DASHBOARD
    )
    return Scope(sees_all=True) if every else Scope(tenants=tuple(bytes(digest) for digest in tenants))


def list_name(filters: EntryFilters, *, oldest_first: bool) -> str:
    """Return the name that ties a pagination cursor to these filters and this order."""
    return filters.name + ("-oldest" if oldest_first else "")


def entries(
    scope: Scope, filters: EntryFilters, cursor: str | None = None, size: int = 50, *, oldest_first: bool = False
) -> EntryPage:
    """Return one page of the entries in `scope` that match `filters`.

    Raises BadCursor if the cursor was altered or belongs to other filters.
    """
    of_list = list_name(filters, oldest_first=oldest_first)
    position = None if not cursor else unseal(cursor, of_list=of_list)
    back = position is not None and position.back
    at = database_clock()
    found = keys(scope, filters, position, take=size + 1, ascending=back != oldest_first)
    more, found = len(found) > size, found[:size]
    if back:
        found.reverse()
    onward, backward = (True, more) if back else (more, position is not None)
    return EntryPage(
        rows=rows_of([entry_id for _, entry_id in found]),
        at=at,
        onward=seal(position_of(found[-1]), of_list=of_list) if found and onward else None,
        backward=seal(position_of(found[0], back=True), of_list=of_list) if found and backward else None,
    )


def keys(
    scope: Scope,
    filters: EntryFilters,
    position: Position | None,
    *,
    take: int,
    ascending: bool,
    up_to_seal: int | None = None,
) -> list[tuple[datetime.datetime, int]]:
    """Return the (time, id) sort keys of the next `take` audit entries in `scope` that match `filters`.

    The listing continues after `position`. With `up_to_seal`, it has only entries sealed by that or an earlier seal.
    """
    allowed = scope.only(filters.tenant)
    if allowed.is_empty:
        return []
    direction, sign = ("ASC", ">") if ascending else ("DESC", "<")
    conditions = list(filters.conditions)
    if position is not None:
        conditions.append(f"(e.at, e.entry_id) {sign} (%(at)s, %(entry_id)s)")
    if up_to_seal is not None:
        conditions.append(
            "EXISTS (SELECT FROM fencewatch.audit_leaf l WHERE l.entry_id = e.entry_id AND l.seal_id <= %(up_to)s)"
        )
    order = f"ORDER BY at {direction}, entry_id {direction} LIMIT %(take)s"
    if allowed.sees_all:
        where = " AND ".join(conditions) or "true"
        sql = f"SELECT e.at, e.entry_id FROM fencewatch.audit_entry e WHERE {where} {order}"  # noqa: S608
    else:
        where = " AND ".join(("e.tenant_digest = part.tenant", *conditions))
        of_tenant = f"SELECT e.at, e.entry_id FROM fencewatch.audit_entry e WHERE {where} {order}"  # noqa: S608
        sql = (
            "SELECT at, entry_id"  # noqa: S608
            " FROM unnest(%(tenants)s::bytea[]) AS part (tenant)"
            f" CROSS JOIN LATERAL ({of_tenant}) item {order}"
        )
    params = {**allowed.params, **filters.params, "take": take, "up_to": up_to_seal}
    if position is not None:
        params |= {"at": position.since, "entry_id": int.from_bytes(position.digest, "big")}
    return [(at, int(entry_id)) for at, entry_id in fetch_all(sql, params, using=DASHBOARD)]


def rows_of(numbers: Sequence[int]) -> tuple[Entry, ...]:
    """Return the entries with these ids, in the given order, omitting any that the user may not read."""
    if not numbers:
        return ()
    sql = f"SELECT {_COLUMNS}, {KIND_OF} FROM {_JOINS} WHERE e.entry_id = ANY (%(numbers)s)"  # noqa: S608
    found = fetch_all(sql, {"numbers": list(numbers)}, using=DASHBOARD)
    names = tuple(Entry.__dataclass_fields__)[:-1]  # without `database`
    by_number = {row[0]: _entry(dict(zip(names, row, strict=True))) for row in found}
    return tuple(by_number[number] for number in numbers if number in by_number)


def entry(scope: Scope, entry_id: int) -> Entry | None:
    """Return one entry, or None if it does not exist or is outside `scope`. The two cases are indistinguishable."""
    found = None if scope.is_empty else next(iter(rows_of([entry_id])), None)
    if found is None or not (scope.sees_all or (found.tenant_digest and bytes(found.tenant_digest) in scope.tenants)):
        return None
    return found


def position_of(key: tuple[datetime.datetime, int], *, back: bool = False) -> Position:
    """Convert an audit entry's (time, id) sort key into the position from which a listing continues."""
    return Position(since=key[0], digest=key[1].to_bytes(8, "big"), back=back)


def _entry(values: dict[str, Any]) -> Entry:
    values = values | {"subject": json.loads(values["subject"]) if values["subject"] else None}
    return Entry(**values)
