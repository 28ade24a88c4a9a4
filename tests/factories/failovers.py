"""Failovers that lost no data: one person proposes this, another confirms it."""

from typing import Any

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.operations import failovers

EVIDENCE = "old primary stopped at 0/50000A0, replayed to 0/50000A0 before the promotion"


def propose(person: Any, since: int = 1, until: int = 2, **texts: str) -> failovers.FailoverResult:
    with operator_context(person.pk, writes=True):
        return failovers.propose(
            since=since, until=until, **{"reason": "checked by hand", "evidence": EVIDENCE, **texts}
        )


def confirm(person: Any, failover_id: int | None, *, reason: str = "read both logs") -> failovers.FailoverResult:
    with operator_context(person.pk, writes=True):
        return failovers.confirm(failover_id or 0, reason=reason)


def lossless(people: tuple[Any, Any], since: int, until: int) -> int:
    """Record a failover without loss that the first person proposes and the second confirms. Returns its number."""
    made = propose(people[0], since, until).failover_id
    assert confirm(people[1], made).outcome == "applied"
    return made or 0


def redefine(superuser: Any, function: str, value: int) -> None:
    """Let `timeline` or `fence_base` return this value. A higher timeline looks like a failover."""
    superuser.execute(f"CREATE OR REPLACE FUNCTION fencewatch.{function}() RETURNS bigint RETURN {value}::bigint")
