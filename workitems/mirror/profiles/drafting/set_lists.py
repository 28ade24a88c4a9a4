"""Drafts the SET lists, and the questions that the table's owner must answer before using each."""

from typing import NamedTuple

from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.lifecycle import HOLDING, Assignments, Lifecycle, hides_while_held
from fencewatch.workitems.mirror.profiles.drafting.obstacles import obstacles
from fencewatch.workitems.mirror.profiles.drafting.resting import Rest
from fencewatch.workitems.mirror.table.profile import WRITE

QUESTIONS = {
    "park": "Takes a row from its worker, or cancels it. Do your claim, your reaper and your clean-up all leave such a"
    " row alone? Does it hold up the rows behind it?",
    "requeue": "Redrives or approves a row. Is a retry always this same row? If each attempt has its own, or failed work"
    " is copied elsewhere, this sends twice. Do workers poll the table, or does a broker need a message?",
    "succeed": 'Records "It happened". Does your completion also do something else, such as booking an amount, storing'
    " a result or starting the next step? This would skip that.",
}
ASK = (
    "To fill in an empty list, find the statement with which your workers claim a row, and make its WHERE read.claimable."
    " Then park and succeed must make that false, and requeue must make it true."
)
_NOT_FOUND = "No column or value was found for it."
_NO_REST = (
    "No row shows that workers leave a failed row alone, and many claims take such a row again. A later draft may tell,"
    " once a job has failed for good, and workers have gone on for a day."
)


class Proposal(NamedTuple):
    """The SET lists that the table shows to work, and for each other one, why it is left empty."""

    lists: dict[str, str]
    left_empty: dict[str, str]


def set_lists(evidence: Evidence, lifecycle: Lifecycle, rest: Rest | None) -> Proposal:
    """Draft the lists, and note the doubts about them. `rest` describes the failed rows that workers leave alone."""
    guessed = _guessed(evidence, lifecycle)
    reasons = obstacles(evidence, lifecycle, guessed)
    if "park" in guessed and lifecycle.parks_as_failed:
        if rest:
            guessed["park"] |= rest.assignments
        else:
            reasons.setdefault("park", _NO_REST)
    lists = {}
    for name, values in guessed.items():
        text = ", ".join(f"{one} = {value}" for one, value in values.items() if not one.column.is_generated)
        if text and name not in reasons:
            lists[name] = text
    if lists and (triggers := evidence.declared("trigger")):
        evidence.doubts.append(f"A write may run these triggers: {', '.join(triggers)}. What do they do?")
    return Proposal(lists, {name: reasons.get(name, _NOT_FOUND) for name in WRITE if name not in lists})


def _guessed(evidence: Evidence, lifecycle: Lifecycle) -> dict[str, Assignments]:
    """Return each list that the table has the columns for. `requeue` makes a row like a new one, which workers claim."""
    released = _cleared(evidence, *HOLDING, "heartbeat")
    released |= {one: one.now for one in evidence.having("lease") if not one.empty}
    if timer := hides_while_held(evidence):
        released[timer] = timer.now
    if "status" not in evidence.fields:
        released |= _cleared(evidence, "started")
    raised = {
        one: f"{one} + 1" if one.column.is_not_null else f"coalesce({one}, 0) + 1"
        for one in evidence.having("fence", "version")
    }
    anew = _cleared(evidence, "started", "done", "dead", "cancelled") | _stamped(evidence, "due", "retry_due")
    if "status" not in evidence.fields:  # such claims often skip a row with an error
        anew |= _cleared(evidence, "error")
    if "due" not in evidence.fields:  # the claim may work out a back-off from the last attempt
        anew |= _cleared(evidence, "tried")
    besides = {
        "park": raised | released,
        "requeue": anew | _another_attempt(evidence) | released,
        "succeed": _stamped(evidence, "done") | _cleared(evidence, "dead", "cancelled") | released,
    }
    besides["succeed"] |= _like_ended_rows(evidence, lifecycle, "'succeeded'")
    if "status" in evidence.fields and not lifecycle.parks_as_failed:
        besides["park"] |= _like_ended_rows(evidence, lifecycle, "'succeeded', 'dead'")
    moves = lifecycle.moves
    return {
        name: moves[name] | besides[name] | _stamped(evidence, "updated") | moves[name]
        for name in WRITE
        if name in moves
    }


def _like_ended_rows(evidence: Evidence, lifecycle: Lifecycle, states: str) -> Assignments:
    """Return what all rows in these states have in their due and end times, because a claim may test only those."""

    def have_all(condition: str) -> bool:
        return bool(evidence.sample.value(f"bool_and({condition}) FILTER (WHERE ({lifecycle.state}) IN ({states}))"))

    found = {one: "NULL" for one in evidence.having("due", "retry_due") if have_all(f"{one} IS NULL")}
    done = evidence.mark("done")
    if done and evidence.sample.value(f"bool_or({done.is_set} AND ({lifecycle.state}) = 'dead')"):
        found |= {done: done.now} if have_all(f"({done.is_set}) IS TRUE") else {}
    return found


def _cleared(evidence: Evidence, *roles: str) -> Assignments:
    return {one: one.empty for one in evidence.having(*roles) if one.empty}


def _stamped(evidence: Evidence, *roles: str) -> Assignments:
    return {one: one.now for one in evidence.having(*roles)}


def _another_attempt(evidence: Evidence) -> Assignments:
    """Return the assignments that allow another attempt.

    They raise the row's limit where it has one, and leave the count alone, which may be what tells an old worker from a
    new one. Otherwise the limit may be any constant in the claim, so only the count of a new row is sure to be below it.
    """
    if left := evidence.fields.get("left"):
        return {left: f"greatest({left}, 1)"}
    attempts, most = evidence.fields.get("attempts"), evidence.fields.get("limit")
    if not attempts:
        return {}
    if not most:
        return {attempts: str(evidence.first_count)}
    if any("<" in check for check in evidence.declared("check", most)):
        return {attempts: f"least({attempts}, {most} - 1)"}
    return {most: f"greatest({most}, {attempts} + 1)"}
