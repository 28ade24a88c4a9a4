"""Assembles a draft profile, and counts the table's rows by the states that the draft gives them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from fencewatch.workitems.mirror.profiles.drafting.by_marks import by_marks
from fencewatch.workitems.mirror.profiles.drafting.by_status import ByStatus
from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.excepted_rows import excepted_rows
from fencewatch.workitems.mirror.profiles.drafting.fields import Field
from fencewatch.workitems.mirror.profiles.drafting.lifecycle import Lifecycle, latest
from fencewatch.workitems.mirror.profiles.drafting.resting import Rest, rest_of
from fencewatch.workitems.mirror.profiles.drafting.set_lists import Proposal, set_lists
from fencewatch.workitems.mirror.profiles.mistakes import BadProfile, check_profile
from fencewatch.workitems.mirror.profiles.privileges import missing_grants
from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.catalog import Relation
from fencewatch.workitems.mirror.table.connection import Reads
from fencewatch.workitems.mirror.table.profile import Profile
from fencewatch.workitems.mirror.table.table import Table

ASSUMED_ZONE = "UTC"
_ALWAYS_COUNTED = ("queued", "claimed", "stalled", "dead", "succeeded", "not understood")
_AS_THEY_ARE = {
    "tenant_id": "tenant",
    "job_type": "type",
    "fence": "fence",
    "claim": "token",
    "lease_owner": "owner",
    "outcome_code": "outcome",
    "error": "error",
    "payload": "payload",
    "payload_hash": "payload_hash",
    "payload_ref": "payload_ref",
    "attempts": "attempts",
}


@dataclass(frozen=True, kw_only=True)
class Draft:
    """A guessed profile. Its SET lists are proposals, which the file has only as comments."""

    profile: Profile
    doubts: Sequence[str]
    left_empty: Mapping[str, str]  # why each missing SET list is missing
    no_writes: str  # why the table gets no SET lists at all, whatever its workers' claim is
    counts: Mapping[str, int]  # of rows by state. Empty if they could not be counted
    is_sample: bool
    grants: Sequence[str]  # the GRANT statements that the SET lists would need


def draft_of(source: Reads, relation: Relation, *, time_zone: str = "", no_writes: str = "") -> Draft:
    """Draft the profile of a table that the role may read. Raises CannotWatch or psycopg.Error.

    `no_writes` is a reason to draft only [read].
    """
    evidence = Evidence(source, relation, time_zone=time_zone or ASSUMED_ZONE)
    key = _key(evidence)
    for role in ("owner", "token"):  # a column of the key identifies the row, so it cannot describe a claim
        if role in evidence.fields and evidence.fields[role].column.name in key:
            del evidence.fields[role]
    lifecycle = ByStatus(evidence).lifecycle() if "status" in evidence.fields else by_marks(evidence)
    rest = rest_of(evidence, lifecycle)
    read = _read(evidence, lifecycle) | {"claimable": _claimable(evidence, lifecycle, rest)}
    if relation.is_view and not no_writes:
        no_writes = "A view is only read. To act, name the table under it."
    write, left_empty = Proposal({}, {}) if no_writes else set_lists(evidence, lifecycle, rest)
    read |= excepted_rows(evidence, lifecycle, write)
    _doubt_waiting(evidence)
    profile = Profile(table=relation.name, key=key, read=read, write=write, time_zone=time_zone)
    table = Table(relation=relation, profile=profile)
    if not time_zone and (columns := table.without_zone(" ".join((*read.values(), *write.values())))):
        profile = replace(profile, time_zone=ASSUMED_ZONE)
        evidence.doubts.append(
            f"In which zone do your workers write {columns[0]}, which has none? The draft assumes --time-zone"
            f" {ASSUMED_ZONE}. now() writes the session's time, and some drivers set that to their machine's."
        )
    mistakes = _mistakes(source, profile)
    counts = {} if any(one.startswith("read.") for one in mistakes) else _counts(evidence, read)
    return Draft(
        profile=profile,
        doubts=[*mistakes, *evidence.doubts],
        left_empty=left_empty,
        no_writes=no_writes,
        counts=counts,
        is_sample=not evidence.sample.is_whole,
        grants=list(missing_grants(source, table).to_write),
    )


def _key(evidence: Evidence) -> tuple[str, ...]:
    relation, primary = evidence.relation, set(evidence.declared("primary"))
    keys = [tuple(map(str, index)) for is_unique, index in relation.indexes if is_unique and None not in index]
    if keys:
        return min(
            keys,
            key=lambda key: (set(key) != primary, not all(relation.columns[one].is_not_null for one in key), len(key)),
        )
    named = (
        ("id",)
        if "id" in relation.columns
        else tuple(one for one in ("tenant_id", "operation_id") if one in relation.columns)
    )
    evidence.doubts.append("No unique index shows the key. Do its columns name exactly one row?")
    return named or tuple(relation.columns)[:1]


def _read(evidence: Evidence, lifecycle: Lifecycle) -> dict[str, str]:
    read = {
        "state": lifecycle.state,
        "claimable": lifecycle.claimable,
        "unfinished": lifecycle.unfinished,
        # A verdict waits for the end of the lease, so a row that has just failed must have none.
        "lease_expires_at": lifecycle.lease and f"CASE WHEN {lifecycle.held} THEN {lifecycle.lease} END",
        "updated_at": _last_change(evidence),
        "due_at": latest([one.time for one in evidence.having("due", "retry_due")]),
        **{key: str(evidence.fields.get(role, "")) for key, role in _AS_THEY_ARE.items()},
        "max_attempts": lifecycle.limit,
    }
    if read["outcome_code"] and _may_be_free_text(evidence, evidence.fields["outcome"]):
        code = read.pop("outcome_code")  # Fencewatch stores outcome codes but not errors, so read free text as an error
        read["error"] = f"nullif(concat_ws(': ', {code}, {read['error']}), '')" if read["error"] else code
    return {key: sql for key, sql in read.items() if sql}


def _claimable(evidence: Evidence, lifecycle: Lifecycle, rest: Rest | None) -> str:
    """Return `read.claimable`, which includes the dead rows that workers are not shown to leave alone.

    Cancelling a dead row that is not claimable writes nothing. So if the draft left out a row that workers do retry, a
    cancellation would stop nothing.
    """
    may_run = [lifecycle.also_failed] if lifecycle.also_failed else []
    if lifecycle.failed and not rest:
        may_run.append(lifecycle.failed)
    elif rest and rest.differences:
        may_run.append(f"{lifecycle.failed} AND ({' OR '.join(rest.differences)})")
    if not may_run:
        return lifecycle.claimable
    evidence.doubts.append(
        "Does your claim take the failed rows in the last line of read.claimable? The table does not rule that out, so"
        " they can be cancelled only with write.park. If it does not, remove that line."
    )
    return f"{lifecycle.claimable}\n    OR {' OR '.join(may_run)}"


def _may_be_free_text(evidence: Evidence, field: Field) -> bool:
    """Return False only if a column's type or its rows show that it holds short codes."""
    are_codes = f"""bool_and(nullif({field}::text, '') COLLATE "C" ~ '^[A-Za-z0-9_.:-]{{1,60}}$')"""
    return field.column.category == "S" and not evidence.sample.value(are_codes)


def _last_change(evidence: Evidence) -> str:
    """Return the SQL for when a row last changed or fell due.

    Without the due time, a row that was scheduled long ago would look overdue as soon as it fell due.
    """
    times = evidence.having("updated")
    if not (times and times[0].column.is_not_null):
        times += evidence.having("created", "locked", "started", "tried", "done", "dead", "cancelled")
    past = [one.time for one in times if one.column.category != "B"]
    ahead = evidence.having("due", "retry_due", *(() if past else ("lease", "heartbeat")))
    if not past:
        columns = evidence.relation.columns.values()
        past = [
            one.quoted for one in columns if one.type.startswith("timestamp") and one.category == "D" and not ahead
        ][:1]
        evidence.doubts.append("No column tells when a row changed. Give read.updated_at the best time that you have.")
    return latest(past + [f"CASE WHEN {one.time} <= now() THEN {one.time} END" for one in ahead])


def _doubt_waiting(evidence: Evidence) -> None:
    """If no due time was found, add a doubt that asks whether claims depend on one of the other time columns."""
    if evidence.having("due"):
        return
    known = {one.column.name for role, one in evidence.fields.items() if role != "tried"}
    times = [name for name, one in evidence.relation.columns.items() if one.category == "D" and name not in known]
    if times:
        evidence.doubts.append(
            f"Does your claim depend on {' or '.join(times)}, as in a delay or a back-off? Then add that to"
            " read.claimable and write.requeue."
        )


def _mistakes(source: Reads, profile: Profile) -> list[str]:
    write = {name: sql_text.set_list(str(sql)) for name, sql in profile.write.items()}
    try:
        check_profile(source, replace(profile, write=write), acts=True)
    except BadProfile as error:
        return [str(mistake) for mistake in error.mistakes if "GRANT" not in mistake.cause]
    return []


def _counts(evidence: Evidence, read: Mapping[str, str]) -> dict[str, int]:
    state = Table(relation=evidence.relation, profile=Profile(table="", key=(), read=read)).values["state"]
    is_late = f"(({read.get('lease_expires_at', 'NULL')}) < now()) IS NOT FALSE"  # a claim without a lease is stalled
    counts = dict.fromkeys(_ALWAYS_COUNTED, 0)
    for found, has_expired, rows in evidence.sample.select(f"{state}, {is_late}, count(*)", "GROUP BY 1, 2 ORDER BY 1"):
        name = "stalled" if found == "claimed" and has_expired else found or "not understood"
        counts[name] = counts.get(name, 0) + rows
    return counts if evidence.sample.is_whole or any(counts.values()) else {}
