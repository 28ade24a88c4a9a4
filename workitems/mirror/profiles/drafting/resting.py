"""Finds failed rows that workers have left alone. Such a row shows what a parked row must look like.

A name such as `failed` proves nothing, because many claims take a failed row again until its attempts are used up or
its due time is null.
"""

from typing import NamedTuple

from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.lifecycle import Assignments, Lifecycle, latest
from fencewatch.workitems.mirror.profiles.drafting.obstacles import unexplained_columns
from fencewatch.workitems.mirror.profiles.drafting.vocabulary import plain

_RUN_TIMES = ("updated", "tried", "locked", "started", "heartbeat", "done", "dead")


class Rest(NamedTuple):
    """How a failed row is made equal to those that workers leave alone."""

    assignments: Assignments
    differences: list[str]  # SQL conditions. A failed row that meets one of them may still run


def rest_of(evidence: Evidence, lifecycle: Lifecycle) -> Rest | None:
    """Return what the rows of `lifecycle.failed` that are at rest have in common, or None if there is no such row."""
    if not lifecycle.failed or lifecycle.unproven.get("park"):
        return None
    if unexplained_columns(evidence, lifecycle):  # such a column may be why a row rests
        return None
    resting = _resting(evidence, lifecycle)

    def of_resting(aggregate: str) -> int | None:
        value = evidence.sample.value(f"{aggregate} FILTER (WHERE {resting})")
        return None if value is None else int(value)

    if not of_resting("count(*)"):
        return None
    rest = Rest({}, [])
    if attempts := evidence.fields.get("attempts"):
        if evidence.limit:
            is_passed = of_resting(f"bool_or({attempts} > {evidence.limit})")  # the claim may test with <=
            least = f"{evidence.limit} + 1" if is_passed else evidence.limit
        else:
            least = str(of_resting(f"max({attempts})") or "")
        if least:
            rest.assignments[attempts] = f"greatest({attempts}, {least})"
            rest.differences.append(f"{attempts} < {least}")
    if left := evidence.fields.get("left"):
        most = min(of_resting(f"min({left})") or 0, 0)
        rest.assignments[left] = str(most)
        rest.differences.append(f"{left} > {most}")
    for due in evidence.having("due", "retry_due"):
        if of_resting(f"bool_and({due} IS NULL)"):
            rest.assignments[due] = "NULL"
            rest.differences.append(f"{due} IS NOT NULL")
    for end in evidence.having("done", "dead"):
        if end.empty and of_resting(f"bool_and(({end.is_set}) IS TRUE)"):
            rest.assignments[end] = end.now
            if end.is_set not in lifecycle.failed:
                rest.differences.append(end.is_unset)
    return rest


def _resting(evidence: Evidence, lifecycle: Lifecycle) -> str:
    """Return the SQL condition for a failed row that has used up a declared limit, or that workers have passed over."""

    def last(*roles: str) -> str:
        return (
            latest([one.time for one in evidence.having(*roles) if one.column.category != "B"]) or "NULL::timestamptz"
        )

    ran, due = last(*_RUN_TIMES), last("due", "retry_due")
    seen = f"coalesce({ran}, {last('created')})"
    changed = latest([seen, due])
    ways = [_passed_over(evidence, lifecycle, changed=changed, ran=ran, seen=seen)]
    attempts, left = evidence.fields.get("attempts"), evidence.fields.get("left")
    if left or evidence.limit:
        is_spent = f"{left} <= 0" if left else f"{attempts} >= {evidence.limit}"
        # A row whose retries equal their limit may have one more run, so give its worker an hour.
        counts_retries = "retr" in str(left or evidence.limit).lower()
        since = f"{changed} > now() - interval '1 hour'" if counts_retries else f"{due} > now()"
        ways.append(f"{is_spent} AND ({since}) IS NOT TRUE")
    return f"{lifecycle.failed} AND ({' OR '.join(ways)})"


def _passed_over(evidence: Evidence, lifecycle: Lifecycle, *, changed: str, ran: str, seen: str) -> str:
    """Return the SQL condition for a row that workers still left alone when they took another, an hour later."""
    was_taken = f"({lifecycle.state}) IN ('claimed', 'succeeded')"
    worked_at = evidence.sample.value(f"extract(epoch FROM max({seen}) FILTER (WHERE {was_taken}))::float8")
    if worked_at is None or abs(worked_at) == float("inf"):
        return "false"
    conditions, wait = [], "1 hour"
    # Unless each attempt leaves a time in its row, a row that is retried at every poll looks idle too.
    if not any(plain(one.column.name).startswith(("next", "retry")) for one in evidence.having("due", "retry_due")):
        conditions.append(f"{ran} IS NOT NULL")
    if attempts := evidence.fields.get("attempts"):  # a row with fewer attempts may only be in a long back-off
        most = evidence.sample.value(f"max({attempts})") or 0
        conditions.append(f"coalesce({attempts}, 0) >= {most}")
        wait = wait if most > 1 else "1 day"  # a table that counts attempts seldom allows only one
    return " AND ".join([f"{changed} < least(to_timestamp({worked_at}), now()) - interval '{wait}'", *conditions])
