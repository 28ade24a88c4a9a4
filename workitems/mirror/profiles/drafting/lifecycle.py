"""Drafts the SQL for when a row is due, held or out of attempts, and for parking it if no status does that."""

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.fields import Field
from fencewatch.workitems.mirror.profiles.drafting.vocabulary import plain

type Assignments = dict[Field, str]
HOLDING = ("busy", "lease", "locked", "owner", "token")


@dataclass(kw_only=True)
class Lifecycle:
    """How a table's rows change state. `moves` has, for each SET list, the assignments that reach its target state."""

    state: str
    claimable: str
    unfinished: str = ""
    held: str = ""  # the condition for a row that a worker holds
    lease: str = ""
    limit: str = ""
    moves: dict[str, Assignments] = field(default_factory=dict)
    failed: str = ""  # the condition for rows that are read as dead, by a mark that a retried row may have too
    parks_as_failed: bool = False  # whether a parked row is one of those
    also_failed: str = ""  # further such rows, about which the rows of `failed` tell nothing
    not_polled: str = ""  # the condition for waiting rows that the index of the workers' claim leaves out
    unproven: dict[str, str] = field(default_factory=dict)  # why a move may not reach its target state


class Stop(NamedTuple):
    """A condition under which no worker claims a row, with the assignments that bring it about."""

    state: str
    condition: str
    opposite: str  # empty if `is_due` implies it
    assignments: Assignments


def is_recurring(evidence: Evidence) -> bool:
    """Return whether the rows seem to be schedules, which run again and again."""
    is_next_run = any(plain(one.column.name).startswith(("nextrun", "nextfire")) for one in evidence.having("due"))
    return is_next_run and not evidence.having("status", "done", "attempts")


def is_due(evidence: Evidence) -> list[str]:
    """Return the conditions that a row's time has come."""
    return [
        f"{one.time} <= now()"
        if one.column.is_not_null or is_recurring(evidence)
        else f"({one} IS NULL OR {one.time} <= now())"
        for one in evidence.having("due", "retry_due")
    ]


def hides_while_held(evidence: Evidence) -> Field | None:
    """Return the due time's column if a claim seems to move it ahead, so that it also serves as the lease."""
    due = evidence.fields.get("due")
    if not due or evidence.having("lease", "locked", "heartbeat"):
        return None
    return due if plain(due.column.name).startswith(("vt", "visible", "nextvisible")) else None


def lease_of(evidence: Evidence, held: str) -> str:
    """Return the SQL for the end of the claim of a row that meets the condition `held`, or ""."""
    if own := evidence.fields.get("lease") or hides_while_held(evidence):
        return own.time
    signs = evidence.having("heartbeat") + evidence.having("locked", "started", "tried")[:1]
    due = evidence.fields.get("due")
    if (
        due
        and not evidence.having("heartbeat", "locked")
        and evidence.sample.value(f"bool_or({held} AND {due.time} > now())")
    ):
        return due.time
    signs = signs or evidence.having("updated", "due", "created")[:1]
    if not signs:
        evidence.doubts.append("No column tells when a claim ends. Give read.lease_expires_at if you can.")
        return ""
    minutes = 5 if "heartbeat" in evidence.fields else 30
    evidence.doubts.append(
        f"How long after {signs[0].column.name} is a worker taken for lost? read.lease_expires_at assumes {minutes} minutes."
    )
    return f"{latest([one.time for one in signs])} + interval '{minutes} minutes'"


def holding(evidence: Evidence, *marks: str) -> tuple[str, str, str]:
    """Return the SQL for a held row, for a free one and for the lease, where no status says that a row is claimed."""
    if held := evidence.mark(*marks):
        lease = lease_of(evidence, held.is_set)
        return held.is_set, f"({held.is_unset} OR {lease} < now())" if lease else held.is_unset, lease
    if timer := evidence.fields.get("lease") or hides_while_held(evidence):
        evidence.doubts.append(
            f"{timer.column.name} seems to be both lease and due time, so a lost worker's row shows as queued."
        )
        is_held = " AND ".join((f"{timer.time} > now()", *(f"{one} > 0" for one in evidence.having("attempts"))))
        return is_held, f"{timer.time} <= now()" if "lease" in evidence.fields else "", timer.time
    others = " or ".join(evidence.declared("locks")[:3]) or "another table"
    evidence.doubts.append(
        "Nothing shows that a worker holds a row, so none will show as stalled. That is right if workers only lock rows."
        f" If claims are in {others}, read them by subqueries in read.state and read.lease_expires_at."
    )
    return "", "", ""


def final_mark(evidence: Evidence) -> Field | None:
    """Return the column that marks a dead row, unless its name suggests that it may only mark a failed attempt."""
    dead = evidence.mark("dead")
    return dead if dead and not plain(dead.column.name).startswith(("fail", "isfail", "expired")) else None


def spent(evidence: Evidence, limit: str) -> Stop | None:
    """Return the Stop for a row that has run out of attempts, or None if the table shows no limit."""
    if left := evidence.fields.get("left"):
        return Stop("dead", f"{left} <= 0", f"{left} > 0", {left: "0"})
    if not limit:
        return None
    count = evidence.fields["attempts"]
    is_null = any(
        not one.column.is_not_null and not evidence.declared("default", one)
        for one in evidence.having("attempts", "limit")
    )
    opposite = f"({count} >= {limit}) IS NOT TRUE" if is_null else f"{count} < {limit}"
    return Stop("dead", f"{count} >= {limit}", opposite, {count: f"greatest({count}, {limit})"})


def postponed(evidence: Evidence) -> Stop | None:
    """Return the Stop that parks a row by postponing it for ever, or None if the table has no due time."""
    due = evidence.fields.get("due")
    if due and is_recurring(evidence) and not due.column.is_not_null:
        # Null would not do as the parked value, because some claims take it for "at once".
        return Stop("unknown", f"({due} IS NULL OR {due} >= {due.never})", "", {due: due.never})
    return Stop("unknown", f"{due} >= {due.never}", "", {due: due.never}) if due else None


def why_not_postpone(evidence: Evidence, waiting: str) -> str:
    """Return why a due time far ahead may not stop a row that meets the condition `waiting`, or ""."""
    due = evidence.fields["due"]
    is_named = "status" not in evidence.fields and re.match(
        "next|vt|visible|available|notbefore", plain(due.column.name)
    )
    if is_named or evidence.sample.value(f"bool_or({waiting} AND {due.time} > now() + interval '1 minute')"):
        return ""
    return f"Only {due.column.name} could stop a row, and no waiting row shows that your claim tests it."


def first_of(cases: list[tuple[str, str]], otherwise: str, *, between: str = " ") -> str:
    """Return the SQL for the state of the first condition that holds."""
    arms = [f"WHEN {condition} THEN '{state}'" for condition, state in cases]
    return between.join(("CASE", *arms, f"ELSE '{otherwise}' END")) if cases else f"'{otherwise}'"


def latest(times: list[str]) -> str:
    """Return the SQL for the latest of these times, or "" for none."""
    return f"greatest({', '.join(times)})" if len(times) > 1 else "".join(times)
