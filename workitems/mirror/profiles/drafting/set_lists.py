"""Drafts the SET lists, and the questions that the table's owner must answer before using each."""

from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.lifecycle import HOLDING, Assignments, Lifecycle, hides_while_held
from fencewatch.workitems.mirror.profiles.drafting.vocabulary import HISTORY_NAMES
from fencewatch.workitems.mirror.table.profile import WRITE

QUESTIONS = {
    "park": "Takes a row from its worker, or cancels it. Do your claim, your reaper and your clean-up all leave such a"
    " row alone? Does it hold up the rows behind it?",
    "requeue": "Redrives or approves a row. Is a retry always this same row? If each attempt has its own, or failed work"
    " is copied elsewhere, this sends twice. Do workers poll the table, or does a broker need a message?",
    "succeed": 'Records "It happened". Does your completion also do something else, such as booking an amount, storing'
    " a result or starting the next step? This would skip that.",
}


def set_lists(evidence: Evidence, lifecycle: Lifecycle) -> dict[str, str]:
    """Return each list that the table has the columns for, and note the doubts about them."""
    if evidence.relation.is_view:
        evidence.doubts.append("A view is only read. To act, name the table under it.")
        return {}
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
    besides = {
        "park": raised | released,
        "requeue": anew | _one_more_attempt(evidence, lifecycle.limit) | released,
        "succeed": _stamped(evidence, "done") | _cleared(evidence, "dead", "cancelled") | released,
    }
    lists = {}
    for name in WRITE:
        move = lifecycle.moves.get(name)
        values = {} if move is None else move | besides[name] | _stamped(evidence, "updated") | move
        if text := ", ".join(f"{one} = {value}" for one, value in values.items() if not one.column.is_generated):
            lists[name] = text
    _doubt(evidence, lists)
    return lists


def _cleared(evidence: Evidence, *roles: str) -> Assignments:
    return {one: one.empty for one in evidence.having(*roles) if one.empty}


def _stamped(evidence: Evidence, *roles: str) -> Assignments:
    return {one: one.now for one in evidence.having(*roles)}


def _one_more_attempt(evidence: Evidence, limit: str) -> Assignments:
    """Return the assignments that allow one more attempt.

    They raise the limit where possible, and leave the count alone, which may be what tells an old worker from a new
    one.
    """
    if left := evidence.fields.get("left"):
        return {left: f"greatest({left}, 1)"}
    if not limit:
        return {}
    attempts, most = evidence.fields["attempts"], evidence.fields.get("limit")
    if most and not any("<" in check for check in evidence.declared("check", most)):
        return {most: f"greatest({most}, {attempts} + 1)"}
    return {attempts: f"least({attempts}, {f'{most} - 1' if most else int(limit) - 1})"}


def _doubt(evidence: Evidence, lists: dict[str, str]) -> None:
    if lacking := [f"write.{name}" for name in WRITE if name not in lists]:
        evidence.doubts.append(f"No column or value was found for {' or '.join(lacking)}.")
    if HISTORY_NAMES.search(evidence.relation.name):
        evidence.doubts.append(
            "Has each attempt its own row? Then a later row may have done a dead one's work, and write.requeue would"
            " send twice. Leave [write] empty."
        )
    if "status" in evidence.fields and "attempts" in evidence.fields and not evidence.limit:
        evidence.doubts.append(
            f"Does your claim set a limit on {evidence.fields['attempts'].column.name}? Then add it to read.claimable, and"
            " lower the count in write.requeue."
        )
    if any("retr" in one.column.name.lower() for one in evidence.having("limit")):
        evidence.doubts.append("Is a row claimed once more when its retries equal their limit? The draft assumes not.")
    if triggers := evidence.declared("trigger"):
        evidence.doubts.append(f"A write may run these triggers: {', '.join(triggers)}. What do they do?")
