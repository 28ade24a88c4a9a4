"""A request's decline, and the change that made a request outdated, as JSON."""

from typing import Annotated, TypedDict

from pydantic import Field

from fencewatch.dashboard.services.json_types import Time
from fencewatch.workitems.queries.approvals import endings


class PastDecline(TypedDict):
    """A second approver's refusal of an action. It stands until that action is done after all."""

    verb: str
    person: int
    at: Time
    why: Annotated[str | None, Field(description="Null if it was erased, or the caller does not see its batch.")]
    batch: Annotated[str | None, Field(description="The declined batch, if the caller sees it.")]
    items: Annotated[int | None, Field(description="In a later batch: how many of its items this concerns.")]
    is_cut: Annotated[bool, Field(description="True if it may concern more items.")]


class Change(TypedDict):
    """What made a request outdated. Without an event or a refusal, it was a looser approval rule."""

    event: Annotated[str | None, Field(description="The `verb` of the first event that changed the item.")]
    person: int | None
    at: Time | None
    state: Annotated[str | None, Field(description="The item's new state, if the event changed it.")]
    payload_changed: bool
    ran_again: bool
    refusal: Annotated[str | None, Field(description="The code with which an agreement was refused.")]


def decline_as_json(decline: endings.Decline) -> PastDecline:
    """Return a decline as a JSON object."""
    return {
        "verb": decline.verb,
        "person": decline.person,
        "at": decline.at.isoformat(),
        "why": decline.why,
        "batch": str(decline.batch_id) if decline.batch_id else None,
        "items": decline.items,
        "is_cut": decline.is_cut,
    }


def change_as_json(change: endings.Change) -> Change:
    """Return the change that made a request outdated as a JSON object."""
    return {
        "event": change.event,
        "person": change.person,
        "at": change.at.isoformat() if change.at else None,
        "state": change.state,
        "payload_changed": change.has_new_payload,
        "ran_again": change.has_run,
        "refusal": change.refusal,
    }
