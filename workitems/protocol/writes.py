"""Batched fenced writes. Many writes share one statement and one commit, and each gets its own result."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from enum import StrEnum
from functools import cache
from types import MappingProxyType
from typing import Any

from django.db import connections, transaction

from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.statements import array_text, fetch_all, filled, watch_replication
from fencewatch.workitems.protocol.lease import FOREIGN, PROTOCOL, Claim
from fencewatch.workitems.states import State


class Verb(StrEnum):
    """The kind of a worker's write to a claimed item, such as `begin` or `complete`. See fence.py and providers.sql."""

    BEGIN = "begin"
    HEARTBEAT = "heartbeat"
    EXTEND = "extend"
    COMPLETE = "complete"
    FAIL = "fail"
    PARK = "park"
    QUARANTINE = "quarantine"
    REFER = "refer"
    RELEASE = "release"
    WITHDRAW = "withdraw"
    DEFER = "defer"
    PROCEED = "proceed"
    RETRY = "retry"


ENDS_IN = {
    Verb.COMPLETE: State.SUCCEEDED,
    Verb.FAIL: State.FAILED_TERMINAL,
    Verb.PARK: State.UNKNOWN,
    Verb.QUARANTINE: State.QUARANTINED,
}
_NO_DETAIL: Mapping[str, Any] = MappingProxyType({})
# What the placeholders of protocol.sql stand for. Its first comment gives the reasons.
_SKIPPING = {
    "skip_locked": " SKIP LOCKED",
    "same_row": "w.ctid = mine.at",
    "set_lock_timeout": "(SELECT set_config('lock_timeout', '100ms', true)) IS NOT NULL",
}
_WAITING = {
    "skip_locked": "",
    "same_row": "w.tenant_id = mine.tenant_id AND w.operation_id = mine.operation_id",
    "set_lock_timeout": "true",
}


@dataclass(slots=True)
class Write:
    """One write to a claimed item, conditional on its fence. `verb` is its kind, and decides which fields apply."""

    verb: Verb
    claim: Claim
    outcome_code: str | None = None  # retry: only for the late report, if the claim is lost
    detail: Mapping[str, Any] = _NO_DETAIL  # quarantine: where the payload is wrong
    progress: int = 0  # heartbeat
    waiting: bool = False  # release: the handler never started
    away: str | None = None  # release: the dependency that was unavailable
    reference: str = ""  # refer, proceed
    seconds: float = 0  # defer: until the item is due again; extend: until the lease ends
    is_unseen: bool = False  # begin: the handler may act without our idempotency key
    call: str | None = None  # refer, proceed: how to look the reference up, as JSON
    if_webhook: bool = False  # proceed: only if a kept webhook reports success


def send(writes: Sequence[Write], *, using: str, waits: bool = True) -> list[State | None]:
    """Send the writes in one commit, and return the new states in the same order, with None for each lost claim.

    With `waits=False`, None may also mean that another transaction has locked the item.
    """
    states: list[State | None] = [None] * len(writes)
    if not writes:
        return states
    groups = _by_statement(writes)
    is_committed = not connections[using].in_atomic_block
    if is_committed:
        marks.check_in(using=using, when_due=False)
    with watch_replication(using) as watch, nullcontext() if len(groups) == 1 else transaction.atomic(using=using):
        lsn = max(_run(name, places, writes, states, using=using, waits=waits) for name, places in groups.items())
    if lsn and is_committed:
        marks.note(lsn, using=using)
    for place in groups.get(Verb.BEGIN, ()) if watch.unreplicated else ():
        states[place] = None  # this stamp may not survive a failover
    return states


def _by_statement(writes: Sequence[Write]) -> dict[str, list[int]]:
    """Return the indexes of the `writes` for each statement. They are sorted by key, the order in which rows lock."""
    # Two stable sorts of strings are faster than one of pairs.
    places = sorted(range(len(writes)), key=[write.claim.operation_id for write in writes].__getitem__)
    places.sort(key=[write.claim.tenant_id for write in writes].__getitem__)
    names = ["finish" if write.verb in ENDS_IN else write.verb for write in writes]
    return {name: [place for place in places if names[place] == name] for name in dict.fromkeys(names)}


def _run(
    name: str, places: Sequence[int], writes: Sequence[Write], states: list[State | None], *, using: str, waits: bool
) -> int:
    """Run the SQL statement `name` for the `writes` at the indexes `places`, and store their results in `states`.

    For `begin` and heartbeats, return the WAL position, which restore detection records. Otherwise return 0.
    """
    group = [writes[place] for place in places]
    columns = {**keys_of([write.claim for write in group]), **_MORE[name](group)}
    rows = fetch_all(_text(name, waits=waits), {key: array_text(one) for key, one in columns.items()}, using=using)
    for row in rows:
        states[places[row[0] - 1]] = _STATES[row[1]]
    return int(rows[-1][2]) if rows and name in (Verb.BEGIN, Verb.HEARTBEAT) else 0


@cache
def _text(name: str, *, waits: bool) -> str:
    """Return the statement `name` in the form that waits for a locked row, or in the one that skips it."""
    return filled(PROTOCOL[name], **(_WAITING if waits else _SKIPPING))


def keys_of(claims: Sequence[Claim]) -> dict[str, list[Any]]:
    """Return the tenants, operation ids, fences and workers of these claims, as array parameters for one SQL query."""
    return {
        "tenants": [claim.tenant_id for claim in claims],
        "operations": [claim.operation_id for claim in claims],
        "fences": [claim.fence for claim in claims],
        "owners": [claim.worker for claim in claims],
    }


def fault_of(detail: Mapping[str, Any]) -> str:
    """Format a schema violation as its path, the broken rule and the expected value, such as `/amount type integer`.

    The dashboard groups quarantined items by this text. An unsupported version 7 is written as `/version known 7`.
    """
    parts = (detail.get(part) for part in ("path", "rule", "wanted", "found"))
    return " ".join(str(part) for part in parts if part not in (None, ""))[:200]


_STATES = {str(state): state for state in State}
_MORE: dict[str, Callable[[Sequence[Write]], dict[str, list[Any]]]] = {
    "begin": lambda group: {"systems": [FOREIGN if write.is_unseen else write.claim.system for write in group]},
    "withdraw": lambda group: {"systems": [write.claim.effect_system for write in group]},
    "defer": lambda group: {
        "codes": [write.outcome_code for write in group],
        "seconds": [float(write.seconds) for write in group],
    },
    "retry": lambda group: {},
    "heartbeat": lambda group: {
        "leases": [write.claim.lease_seconds for write in group],
        "progress": [write.progress for write in group],
    },
    "extend": lambda group: {"seconds": [float(write.seconds) for write in group]},
    "finish": lambda group: {
        "states": [ENDS_IN[write.verb] for write in group],
        "codes": [write.outcome_code for write in group],
        "faults": [fault_of(write.detail) if write.detail else "" for write in group],
    },
    "release": lambda group: {
        "waiting": [write.waiting for write in group],
        "away": [write.away for write in group],
    },
    "proceed": lambda group: {**_MORE["refer"](group), "if_webhook": [write.if_webhook for write in group]},
    "refer": lambda group: {
        "references": [write.reference for write in group],
        "calls": [write.call for write in group],
    },
}
