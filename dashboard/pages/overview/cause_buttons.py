"""The buttons that start an action on all items of a cause, for the overview and for the cause's page."""

from collections.abc import Container
from dataclasses import dataclass
from html import escape

from django.utils.safestring import SafeString

from fencewatch.dashboard.routing.shards import shard_url
from fencewatch.dashboard.templatetags.figures import inbox_query
from fencewatch.workitems.queries.overview.causes import Waiting
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import VERBS

RECONCILE_AND_RUN = "Reconcile and run again"
_LABELS = {"abandon": "Cancel these items", "run_elsewhere": "I will run them elsewhere"}
_OF_PAYLOADS = ("check", "approve", "replace", "reject")


@dataclass(frozen=True, kw_only=True)
class Button:
    """A button that leads to the preview of a batch of `verb`, or for payloads to the inbox."""

    cause: Waiting
    verb: str
    label: str

    @property
    def is_batch(self) -> bool:
        """True if it leads to a preview."""
        return self.verb not in _OF_PAYLOADS

    @property
    def note(self) -> str:
        """The caption beside the button: the batch's consequences, and that a preview comes first."""
        if not self.is_batch:
            return ""
        if self.verb == "abandon" and self.cause.state == State.UNKNOWN:
            return f"{'Cancels only what did not happen. ' if _asks_first(self.cause) else ''}You get a preview first."
        if self.verb == "abandon":
            return "After a preview, they leave the overview and can never run again."
        return f"{'Runs again only what did not happen. ' * (self.label == RECONCILE_AND_RUN)}You get a preview first."

    def leads_like(self, other: Button) -> bool:
        """Return whether both buttons lead to the same page."""
        return self.verb == other.verb or not (self.is_batch or other.is_batch)

    def html(self, csrf: SafeString, *, is_primary: bool = True) -> SafeString:
        """Render it. `csrf` is the token's hidden field."""
        cause, css_class = self.cause, "primary" if is_primary else "bare"
        if not self.is_batch:
            url = f"{shard_url(cause.database, 'group')}?{inbox_query(cause)}"
            return link(cause, f"button {css_class}", url, self.label)
        given = {"verb": self.verb, **cause.filters}
        fields = "".join(
            f'<input type="hidden" name="{name}" value="{escape(value)}">' for name, value in given.items()
        )
        return SafeString(
            f'<form method="post" action="{escape(shard_url(cause.database, "batch-new"))}">{csrf}{fields}'
            f'<button type="submit" class="{css_class}" aria-describedby="n-{cause.key}{cause.database}">'
            f"{self.label}</button></form>"
        )


def button_for(cause: Waiting, verb: str, allowed: Container[str]) -> Button | None:
    """Return the button for a step's action, or None if it is not among those `allowed`, or is for one item only.

    A batch of redrives or cancellations reconciles first, so the cause's usual one serves for a reconcile.
    """
    if verb == "reconcile" and cause.verb in allowed and _asks_first(cause):
        verb = cause.verb
    if verb == "verdict" and cause.state == State.QUARANTINED:
        verb = "approve"  # a batch of approvals takes the verdict too
    if verb == "redrive" and verb in allowed and _asks_first(cause):
        return Button(cause=cause, verb="redrive", label=RECONCILE_AND_RUN)
    if verb not in allowed:
        return None
    if verb in _OF_PAYLOADS:
        return Button(cause=cause, verb=verb, label="Decide") if cause.state == State.QUARANTINED else None
    if not VERBS[verb].allows_batch:
        return None
    return Button(cause=cause, verb=verb, label=_LABELS.get(verb) or VERBS[verb].button)


def _asks_first(cause: Waiting) -> bool:
    return cause.state == State.UNKNOWN and cause.facts.reconciles and not cause.facts.is_safe_to_repeat


def link(cause: Waiting, css_class: str, url: str, label: str) -> SafeString:
    """Render a link that the cause's title describes."""
    return SafeString(
        f'<a class="{css_class}" href="{escape(url)}" aria-describedby="n-{cause.key}{cause.database}">{label}</a>'
    )
