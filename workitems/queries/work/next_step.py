"""The next step of each unresolved item: one operator action, or one named wait. Item, list and cause all show it.

This module says which actions would bring an item further, best first. The database says which of them it accepts, by
the function that the action itself asks. So a step does not depend on who looks, and is never one that is refused.
"""

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from fencewatch.workitems.conf.abilities import Abilities, abilities
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.queries.common.payload_checks import CheckRun, newest_checks
from fencewatch.workitems.queries.common.rows import Row
from fencewatch.workitems.states import MirrorState, State
from fencewatch.workitems.verbs import ACKNOWLEDGE, CLOSE_DOUBLE, VERBS, labels
from fencewatch.workitems.verbs.on_call import RERUNS

WAITS = {
    "worker": "Wait for a worker",
    "its_worker": "Wait for its worker",
    "takeover": "Wait for a takeover",
    "keeper": "Wait for the keeper",
    "due": "Wait until it is due",
    "limit": "Wait for the limit",
    "pause": "Wait for the pause to end",
    "provider_pause": "Wait for the provider’s pause",
    "provider": "Wait for the provider",
    "code": "Wait for its job’s code",
    "key_record": "Wait for a new key record",
    "second_approver": "Wait for a second approver",
    "declined": "Discuss the decline",
    "lookup": "Wait for the lookup",
    "payload_check": "Wait for the payload check",
    "settle_time": "Wait for the settle time",
    "lease": "Wait for its lease to end",
    "confirmation": "Wait for the table’s answer",
    "resumption": "Wait for the database to resume",
    "write_access": "Wait for write access",
    "command": "Run it with your queue’s command",
    "owner": "Left to its owner",
    "elsewhere": "Left to your own tools",
}
"""The label of each named wait."""

# These refusals end without a decision about the item, so it waits for that instead of taking the next best action.
_WAIT_FOR = {
    "reconcile_runs": "lookup",
    "check_runs": "payload_check",
    "declined": "declined",
    "not_settled": "settle_time",
    "lease_not_expired": "lease",
    "unconfirmed": "confirmation",
    "suspended": "resumption",
    "read_only": "write_access",
}
_MATTERS = """
SELECT * FROM fencewatch.open_matters(%(items)b::bytea[])
         FULL JOIN fencewatch.left_to_commands(%(items)b::bytea[]) USING (op_digest)
"""
_BEFORE_SETTLING = ("settle_time", "reconcile")
_AWAITING_EXIT = "SELECT * FROM fencewatch.awaiting_exit(%b::bytea[])"
_ALARM = "SELECT kind FROM fencewatch.alarms(NULL, NULL, 'infinity', 1, %s)"
_REFUSALS = "SELECT * FROM fencewatch.first_refusals(%b::bytea[], %s::text[])"


@dataclass(frozen=True, kw_only=True)
class Step:
    """An item's next step. `code` is that of an action, or a key of `WAITS`."""

    code: str
    owner: str
    until: datetime.datetime | None = None  # when a wait ends, if that is known
    barred: tuple[tuple[str, str], ...] = ()  # the better actions, each with the code of its refusal
    command: str = ""  # the queue's own, if the item is left to it

    @property
    def verb(self) -> str:
        """The action's code, or "" for a wait."""
        return "" if self.code in WAITS else self.code

    @property
    def label(self) -> str:
        """The step in a few words, such as `Reconcile` or `Wait for the lookup`."""
        if self.code in (ACKNOWLEDGE.code, CLOSE_DOUBLE.code):  # their buttons do not name their object
            return labels.ACTIONS[self.code]
        return WAITS.get(self.code) or VERBS[self.code].button


@dataclass(frozen=True)
class _Matters:
    """A row of `fencewatch.open_matters`, with that of `fencewatch.left_to_commands`."""

    has_alarm: bool = False
    has_double: bool = False
    has_request: bool = False
    was_asked_in_vain: bool = False
    is_too_early: bool = False
    settles_at: datetime.datetime | None = None
    command: str | None = None
    command_until: datetime.datetime | None = None


_NO_MATTERS = _Matters()


def next_steps(rows: Sequence[Row]) -> Mapping[bytes, Step]:
    """Return the next step of each of these items that has one, by digest. Call this inside `operator_context`."""
    if not rows:
        return {}
    found = fetch_all(_MATTERS, {"items": [row.digest for row in rows]}, using=DASHBOARD)
    matters = {bytes(digest): _Matters(*rest) for digest, *rest in found}
    checks = newest_checks([row.stored for row in rows if _has_checks(row)], at=rows[0].stored.clock)
    can = abilities()
    wanted = {
        row.digest: _wanted(row, matters.get(row.digest, _NO_MATTERS), checks.get(row.stored.item_id), can)
        for row in rows
    }
    refusals = _refusals({digest: verbs for digest, verbs in wanted.items() if isinstance(verbs, tuple)})
    steps = {}
    for row in rows:
        step = wanted[row.digest]
        if isinstance(step, tuple):
            # An item is missing if it has just moved to the archive.
            because = refusals.get(row.digest, ["archived"] * len(step))
            step = _first_allowed(row, step, because, matters.get(row.digest, _NO_MATTERS))
        if step:
            steps[row.digest] = step
    return steps | _exits(rows, steps) if can.act and not can.run_jobs else steps


def left_to_commands(digests: Sequence[bytes]) -> dict[bytes, Step]:
    """Return the step of each of these items that a user has left to its queue's own command."""
    found = fetch_all("SELECT * FROM fencewatch.left_to_commands(%b::bytea[])", [list(digests)], using=DASHBOARD)
    return {bytes(digest): _command_step(command, until) for digest, command, until in found}


def _command_step(command: str, until: datetime.datetime | None) -> Step:
    return Step(code="command", owner="On-call", until=until, command=command)


def _exits(rows: Sequence[Row], steps: Mapping[bytes, Step]) -> dict[bytes, Step]:
    """Return a better step for the items whose settle time would begin only at the end of a worker's lease."""
    idle = {row.digest: row for row in rows if row.digest in steps and steps[row.digest].code in _BEFORE_SETTLING}
    found = fetch_all(_AWAITING_EXIT, [list(idle)], using=DASHBOARD) if idle else []
    return {bytes(digest): Step(code="confirm_exit", owner=idle[bytes(digest)].next_owner) for (digest,) in found}


def _refusals(wanted: Mapping[bytes, Sequence[str]]) -> Mapping[bytes, list[str]]:
    """Return, for each item, the codes that bar its `wanted` actions up to the first that is allowed."""
    pairs = [(digest, verb) for digest, verbs in wanted.items() for verb in verbs]
    answers = fetch_all(_REFUSALS, [list(one) for one in zip(*pairs, strict=True)], using=DASHBOARD) if pairs else []
    found: dict[bytes, list[str]] = {}
    for digest, because in answers:
        found.setdefault(bytes(digest), []).extend([because] if because else [])
    return found


def _has_checks(row: Row) -> bool:
    return row.waits_for_producer and not row.facts.has_unread_payloads


def _has_already_happened(row: Row) -> bool:
    return fetch_all(_ALARM, [row.digest], using=DASHBOARD) == [("already_happened",)]


def _wanted(row: Row, matters: _Matters, check: CheckRun | None, can: Abilities) -> Step | tuple[str, ...] | None:
    """Return an item's step if no refusal can change it, or else the actions that would help, best first."""
    if matters.has_alarm and can.act and row.state is State.QUEUED and _has_already_happened(row):
        return ("abandon",)
    if matters.has_alarm:
        return Step(code=ACKNOWLEDGE.code if can.act else "elsewhere", owner="On-call")
    if matters.has_double:
        return Step(code=CLOSE_DOUBLE.code, owner=row.facts.owner or "On-call")
    if matters.has_request:
        return Step(code="second_approver", owner="A second approver")
    if matters.command:
        return _command_step(matters.command, matters.command_until)
    if row.closed or row.state in (State.SUCCEEDED, MirrorState.GONE) or row.stored.archived_at:
        return None
    wanted = _by_state(row, matters, check, can)
    if isinstance(wanted, str):
        return _wait(row, wanted, matters)
    if not can.act:
        return _wait(row, "elsewhere", matters)
    return tuple(verb for verb in wanted if can.run_jobs or VERBS[verb].works_on_mirror)


def _by_state(row: Row, matters: _Matters, check: CheckRun | None, can: Abilities) -> str | Sequence[str]:
    """Return the name of an unresolved item's wait, or the actions that would help, best first."""
    if row.waits_for_producer:
        return _for_payload(row, check)
    if row.state is State.UNKNOWN:
        return _for_unknown(row, matters)
    if row.state is State.FAILED_TERMINAL:
        return ["redrive"] * row.ran_out + ["abandon"] if can.run_jobs else "owner"
    if row.needs_taking:
        return ["revoke"]
    return _wait_for_workers(row)


def _for_payload(row: Row, check: CheckRun | None) -> str | Sequence[str]:
    ends = ["replace", "reject"]
    if row.facts.has_unread_payloads or (check and check.valid_until):
        return ["approve", *ends]
    if check and check.is_under_way:
        return "payload_check"
    return ends if check and check.is_invalid else ["check", *ends]


def _for_unknown(row: Row, matters: _Matters) -> str | Sequence[str]:
    asks = ["reconcile"] * row.facts.reconciles
    if row.stored.is_denied or row.facts.is_safe_to_repeat:
        ends = ["abandon", *RERUNS] if row.was_declined else [*RERUNS, "abandon"]
        return [*ends, *asks, "verdict"]
    if matters.is_too_early:
        return "settle_time" if _is_settling(row, matters) else [*asks, "verdict"]
    # Fencewatch's own tries fail during an outage, and asking again is the safe way out of one.
    return ["verdict", *asks] if matters.was_asked_in_vain else [*asks, "verdict"]


def _wait_for_workers(row: Row) -> str:
    """Return the name of the wait of a queued or claimed item that needs no decision."""
    if row.state is State.CLAIMED and not row.lapsed:
        return "provider" if row.is_pending else "its_worker"
    waits = {
        "keeper": row.lapsed and row.attempts >= row.max_attempts,
        "code": not row.facts.registered,
        "key_record": row.facts.key_is_over(row.stored.clock),
        "provider": row.is_pending,
        "pause": row.waits_for_hold,
        "provider_pause": row.waits_for_pause or (row.lapsed and row.stored.paused_until is not None),
        "takeover": row.lapsed,
        "limit": row.waits_for_limit,
        "due": row.due_in_seconds is not None,
    }
    return next((name for name, applies in waits.items() if applies), "worker")


def _first_allowed(row: Row, verbs: Sequence[str], refusals: Sequence[str], matters: _Matters) -> Step:
    """Return the step for `verbs`, given the code that bars each of them up to the first that is allowed."""
    barred: tuple[tuple[str, str], ...] = ()
    for verb, because in zip(verbs, refusals, strict=False):
        refused = ((verb, because),) if because != "no_rerun_command" else ()  # that action is for few rows
        if because == "looked_before_settled" and _is_settling(row, matters):
            because = "not_settled"  # another lookup would be as early
        if because == "verdict_needed":  # of a quarantined item, whose verdict's form goes on to the approval
            return Step(code="verdict", owner=row.next_owner, barred=barred)
        if because in _WAIT_FOR:
            return _wait(row, _WAIT_FOR[because], matters, barred=barred)
        barred += refused
    if len(refusals) == len(verbs):
        return _wait(row, "elsewhere", matters, barred=barred)
    return Step(code=verbs[len(refusals)], owner="On-call" if matters.has_alarm else row.next_owner, barred=barred)


def _is_settling(row: Row, matters: _Matters) -> bool:
    return bool(matters.settles_at and matters.settles_at > row.stored.clock)


def _wait(row: Row, name: str, matters: _Matters, *, barred: tuple[tuple[str, str], ...] = ()) -> Step:
    ends = {
        "settle_time": matters.settles_at,
        "pause": row.facts.held_until,
        "provider_pause": row.stored.paused_until,
        "due": row.since,
        "lease": row.lease_expires_at,
    }
    return Step(code=name, owner=row.next_owner, until=ends.get(name), barred=barred)
