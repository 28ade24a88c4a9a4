"""Chooses the writes that repeat an item's change in its row, and checks what they have made of the row."""

from collections.abc import Mapping
from typing import Any

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.mirror.table.mapping import LIST_FOR, RAISE_FENCE
from fencewatch.workitems.mirror.table.profile import PARKED, RUN_NOW
from fencewatch.workitems.mirror.table.rows import Row
from fencewatch.workitems.mirror.table.statements import Write, text_of
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.states import State

UNDONE = "a trigger or a policy has undone or altered the change"
_KEPT = ("tenant_id", "operation_id", "payload_hash", "payload", "payload_ref")


class TableRefused(FencewatchError):
    """The team's table does not take a change as it was meant. The message gives the cause, and quotes no row."""

    def __init__(self, cause: str, *, because: str = "table_refused") -> None:
        super().__init__(cause)
        self.because = because


def lists_for(table: Table, row: Row, item: Mapping[str, Any]) -> dict[str, Write]:
    """Return the writes that make `row` follow its changed `item`, by name and in order. Raises TableRefused.

    A decision about a parked row needs none, unless the fence is the table's own.
    """
    state, write = item["state"], table.profile.write
    if table.mapped:
        name = RAISE_FENCE if state == row.state else LIST_FOR[state]
        if name not in write:
            raise TableRefused(f"the table has no state for {state}. Name it by --state {state}=…")
        return {name: ", ".join((text_of(write[name]), *_copied(table, row, item).values()))}
    if (row.state, state) == (State.CLAIMED, State.QUEUED) and table.profile.late_writes != "rejected":
        raise TableRefused('its job type has the target "same transaction", but the profile accepts late writes')
    if state == State.QUEUED == item["state_before"]:
        names = [RUN_NOW]
    elif state == State.QUEUED:  # only `park` stops an old worker
        names = ["park", "requeue"] if row.state == State.CLAIMED else ["requeue"]
    elif state == State.SUCCEEDED and "succeed" in write and "succeed" not in row.why_not:
        names = ["succeed"]
    else:
        only_asks = state == item["state_before"] and not item["closed"]
        names = [] if row.is_parked or only_asks else ["park"]
    if missing := set(names) - write.keys():
        raise TableRefused(f"the profile has no write.{missing.pop()}", because="not_in_profile")
    if unsafe := row.why_not.keys() & names:
        raise TableRefused(f"read.why_not_{unsafe.pop()} gives a reason", because="unsafe_for_row")
    return {name: write[name] for name in names}


def check(table: Table, name: str, before: Row, after: Row, item: Mapping[str, Any]) -> None:
    """Raise TableRefused, with the condition that fails, unless the list `name` has done its job."""
    if table.mapped:
        meant = ("state", "fence", *{"max_attempts"} & _copied(table, before, item).keys())
        if any(getattr(after, one) != item[one] for one in meant):
            raise TableRefused(UNDONE)
    if changed := [one for one in _KEPT if getattr(after, one) != getattr(before, one)]:
        raise TableRefused(f"write.{name} or a trigger changes the row's {changed[0]}", because="identity_changed")
    if name == RUN_NOW and (after.attempts, after.max_attempts) != (before.attempts, before.max_attempts):
        raise TableRefused(f"write.{name} or a trigger changes the row's attempts", because="attempts_changed")
    states = {
        "requeue": [State.QUEUED],
        RUN_NOW: [State.QUEUED],
        "park": PARKED,
        "succeed": [State.SUCCEEDED, State.QUEUED, *PARKED],  # a recurring row waits for its next time
    }
    if name not in states:
        return
    if after.state not in states[name]:
        cause = f"after write.{name}, read.state is {after.state or 'not understood'}"
        raise TableRefused(cause, because="state_not_reached")
    if after.is_claimable != (name in ("requeue", RUN_NOW)):
        cause = f"after write.{name}, read.claimable is {str(after.is_claimable).lower()}"
        raise TableRefused(cause, because="still_claimable" if after.is_claimable else "not_claimable")


def as_removed(name: str, before: Row) -> Row:
    """Return what the mirror keeps of a row that the write `name` has removed. Its absence then raises no alarm."""
    state = State.QUEUED if name == "requeue" else State.SUCCEEDED
    nothing: dict[str, Any] = dict.fromkeys(
        ("lease_expires_at", "outcome_code", "error", "error_excerpt", "failing_since")
    )
    return before._replace(state=state, is_claimable=False, why_not={}, version=~before.version, **nothing)


def foreseen(row: Row, verb: str, inputs: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return a stand-in item for `lists_for`, for each state in which a requested action may leave the item."""
    before = State.UNKNOWN if row.state in PARKED and verb not in ("approve", "reject") else row.state
    ended = [State.FAILED_TERMINAL] if before == State.UNKNOWN else [State.FAILED_TERMINAL, State.UNKNOWN]
    ends: dict[str, list[tuple[State, str | None]]] = {
        "redrive": [(State.QUEUED, None)],
        "approve": [(State.QUARANTINED if row.needs_command else State.QUEUED, None)],
        "revoke": [(State.QUEUED, None), (State.UNKNOWN, "revoked")],
        "abandon": [(state, "abandoned") for state in ended],
        "reject": [(state, "rejected") for state in ended],
    }
    if inputs.get("verdict") == "happened":
        ends["verdict"] = [(State.SUCCEEDED, inputs.get("outcome_code") or "recorded_by_person")]
    item = {
        "state_before": before,
        "closed": inputs.get("verdict") == "cannot_tell",
        "fence": (row.fence or 0) + 1,
        "max_attempts": (row.attempts or 0) + 1,
    }
    stays = [(State.UNKNOWN, row.outcome_code or None)]
    return [item | {"state": state, "outcome_code": code} for state, code in ends.get(verb, stays)]


def _copied(table: Table, row: Row, item: Mapping[str, Any]) -> dict[str, str]:
    return (
        table.mapped.copied(item, outcome_code=row.outcome_code, max_attempts=row.max_attempts) if table.mapped else {}
    )
