"""Labels and descriptions for batches: stages, forecasts, results and item selection."""

from typing import Any
from urllib.parse import parse_qs

from django import template
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString

from fencewatch.dashboard.templatetags.states import state_word
from fencewatch.dashboard.templatetags.verbs import does
from fencewatch.workitems.models import Batch
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.batches.batches import ELIGIBLE, Part, Progress, kind_of
from fencewatch.workitems.queries.common.cause_labels import is_given_up
from fencewatch.workitems.queries.common.outcome_labels import outcome_label
from fencewatch.workitems.queries.common.rows import duration_in_words
from fencewatch.workitems.queries.common.scope import FILTERS
from fencewatch.workitems.queries.common.type_labels import type_label
from fencewatch.workitems.verbs import VERBS

register = template.Library()
register.filter("kind_of_result", kind_of)

NO_LIMIT = 10_000  # items a second, which no batch reaches
KINDS = {
    "done": "Done",
    "under_way": "Under way",
    "waiting": "Remaining",
    "changed": "Changed meanwhile",
    "refused": "Not possible",
    "failed": "Failed",
}
STAGES = {
    "preview": "Not started",
    "asked": "Waits for a second approver",
    "running": "Runs",
    "paused": "Paused",
    "stopped": "Stopped by itself",
    "ending": "Ends",
    "finished": "Finished",
    "cancelled": "Cancelled",
    "expired": "Nobody agreed in time",
}
OUTCOMES = {
    "once": "Done once",
    "uncounted": "Done, not checked for a double",
    "twice": "Done twice or more",
    "never": "Not done",
    "unknown": "Still unknown",
    "open": "Queued or claimed",
    "quarantined": "Quarantined",
    "replaced": "Replaced",
    "gone": "Row is gone",
    "removed": "No longer kept",
}
_COLOURS = {
    "once": "succeeded",
    "uncounted": "succeeded",
    "twice": "failed_terminal",
    "never": "stalled",
    "unknown": "unknown",
    "open": "claimed",
    "quarantined": "quarantined",
    "done": "succeeded",
    "under_way": "claimed",
    "waiting": "queued",
    "changed": "stalled",
    "refused": "closed",
    "failed": "failed_terminal",
    "preview": "queued",
    "asked": "unknown",
    "running": "claimed",
    "ending": "claimed",
    "paused": "stalled",
    "stopped": "failed_terminal",
    "finished": "succeeded",
    "cancelled": "closed",
    "expired": "closed",
}
_ASKS_FIRST = "The other system is asked first (reconcile). Items whose effect happened succeed"
_SENTENCES = {
    ("done", "happened"): "It had happened, and succeeded",
    ("done", "did_not_happen"): "It did not happen; you can run it again, unless the provider has refused it",
    ("done", "checked"): "The payload was checked",
    ("done", "succeeded"): "It succeeded",
    ("done", "queued"): "It waits for a worker, or for its provider",
    ("done", "claimed"): "A worker has claimed it",
    ("done", "failed_terminal"): "It has ended",
    ("done", "unknown"): "Recorded; it stays unknown",
    ("done", "quarantined"): "Recorded; it stays quarantined",
    ("running", "queued"): "It is in the queue again",
    ("asking", None): "The reconcile is running",
    ("asking", "follow_up"): "The first step is recorded, and the second is next",
    ("waiting", "follow_up"): "The first step is recorded, but not the second",
    ("failed", "retrying"): "It ran, and failed again; it waits for another retry",
    ("asking", "lookup_runs"): "The system is asked once more",
    ("failed", "lookup_unclear"): "The system could not tell, so it did not run again",
    ("failed", "lookup_found_record"): "The system has a new record, so it did not run again",
    ("failed", "lookup_unanswered"): "The system did not answer, so it did not run again",
    ("waiting", "did_not_happen"): "It did not happen, and has not run again",
    ("failed", "cannot_tell"): "The system could not tell",
    ("done", "gone"): "Its row was deleted after it was queued again, so how it ended is not known",
    ("failed", "gone"): "Its row is no longer seen in the table, so how it ended is not known",
    ("failed", "undecidable"): "It was sent to the table, and nobody can tell whether it was applied",
    ("failed", "no_answer"): "The system did not answer",
    ("failed", "queued"): "It still waited for a worker or its provider after 5 minutes",
    ("failed", "claimed"): "A worker did not finish it within 5 minutes",
    ("failed", "unknown"): "It ran again, and is unknown again",
    ("failed", "failed_terminal"): "It ran again, and failed",
    ("failed", "quarantined"): "It ran again, and its payload was refused",
}


@register.filter
def kind_word(kind: str) -> str:
    """Return the label, such as `Under way`, of one of the categories in which a batch counts its items' results."""
    return KINDS.get(kind, kind)


@register.filter
def item_outcome_word(outcome: str, batch: Batch | None = None) -> str:
    """Return the label, such as `Done once`, of the real outcome of an item of `batch`."""
    if outcome == "never" and batch and ends_items(batch):
        return "Ended" if batch.verb == "reject" else "Cancelled"
    return OUTCOMES[outcome]


@register.filter
def ends_items(batch: Batch) -> bool:
    """Return whether a batch is meant to end its items, so that one which was not done is no failure."""
    return batch.given.get("then", batch.verb) in ("abandon", "reject")


@register.filter
def batch_title(batch: Batch) -> str:
    """Return the label of a batch's action, and of its follow-up if it has one."""
    then = VERBS.get(batch.given.get("then"))
    return f"{VERBS[batch.verb].button}, then {then.button.lower()}" if then else VERBS[batch.verb].button


@register.filter
def limit_words(batch: Batch) -> str:
    """Describe the limit of a batch's pace."""
    return "as fast as possible" if batch.per_second >= NO_LIMIT else f"up to {batch.per_second:,} a second"


@register.filter
def kind_colour(kind: str) -> str:
    """Return the colour for a batch's stage, result or outcome. Colours are named after item states, as in `queued`."""
    return _COLOURS.get(kind, "queued")


@register.filter
def stage_of(batch: Batch) -> str:
    """Return a batch's stage, or its outcome if it has ended."""
    return batch.ended_as or "finished" if batch.stage == "ended" else batch.stage


@register.filter
def stage_word(stage: str) -> str:
    """Return the label of a batch stage."""
    return STAGES.get(stage, stage)


@register.filter
def batch_stage_word(batch: Batch) -> str:
    """Return the label of a batch's stage, or say that a second approver has declined it."""
    return "Declined" if "declined" in batch.notes else stage_word(stage_of(batch))


@register.simple_tag
def batch_bar(progress: Progress) -> SafeString:
    """Render a batch's progress bar, with one segment for each kind of result, such as done or failed."""
    pieces, at = [], 0.0
    for part in progress.kinds:
        width = 100 * part.count / max(progress.batch.items, 1)
        pieces.append((_COLOURS[part.key], f"{at:.3f}", f"{width:.3f}"))
        at += width
    rects = format_html_join("", '<rect class="s-{}" x="{}" width="{}" height="4"/>', pieces)
    return format_html(
        '<svg class="batch-bar" viewBox="0 0 100 4" preserveAspectRatio="none" aria-hidden="true">{}</svg>', rects
    )


@register.filter
def pace_words(progress: Progress) -> str:
    """Describe a running batch's measured rate and the time left, or return "" if they are not known."""
    if not (progress.rate and progress.seconds_left):
        return ""
    rate = f"{progress.rate:,.0f}" if progress.rate >= 10 else f"{progress.rate:.2g}"
    limit = f", with a limit of {progress.batch.per_second:,}" if progress.batch.per_second < NO_LIMIT else ""
    return f"{rate} a second{limit}. About {duration_in_words(progress.seconds_left)} left."


@register.simple_tag
def became(part: Part | Any, batch: Batch) -> str:
    """Describe what a batch did to `part`, which is one of its items or a group of its items with the same result."""
    if part.result == "waiting" and part.because is None:
        return (
            "Not processed before the batch ended, so nothing was done"
            if batch.stage == "ended"
            else "Not processed yet"
        )
    if part.result == "changed":
        now = f"now {state_word(part.because).lower()}" if part.because else "somebody decided about it"
        return f"It had changed: {now}. Nothing was done"
    verb = batch.given.get("then", batch.verb)
    if part.result == "done" and (part.because, verb) in (("unknown", "run_elsewhere"), ("quarantined", "approve")):
        return "It is left to your queue’s command"
    if (part.result, part.because) == ("done", "unknown") and batch.verb not in ("verdict", "confirm_exit"):
        return "It may have acted, so it is unknown"
    if (part.result, part.because, verb) == ("done", "failed_terminal", "abandon"):
        return "It is cancelled"
    return _SENTENCES.get((part.result, part.because)) or refusal_message(part.because, verb=verb)


@register.simple_tag
def will_be(forecast: str, batch: Batch, length: str = "") -> str:
    """Describe what a batch will do to items with the predicted result `forecast`. `length="short"` is for tables."""
    verb = VERBS[batch.verb]
    if length == "short" and forecast in ELIGIBLE:
        return "will be done" if forecast == "acts" else "will be asked about first"
    if forecast == "acts" and batch.verb == "redrive":
        return "It runs again (redrive), because it did not happen or a second run is harmless."
    if forecast == "acts":
        then = VERBS.get(batch.given.get("then"))
        return " ".join(f"{one.button}: {does(one)}." for one in (verb, then) if one)
    if forecast == "asks":
        if batch.verb == "approve" and "verdict_needed" in (batch.notes or ()):
            return "It runs again with the same payload, after the batch's verdict and any payload check."
        if batch.verb == "approve":
            return (
                "The payload is checked first, and an earlier effect is looked up, where Fencewatch can. Then it runs."
            )
        if batch.verb == "redrive":
            return f"{_ASKS_FIRST}; the others run again (redrive)."
        return f"{_ASKS_FIRST}; the others are cancelled." if batch.verb == "abandon" else f"{_ASKS_FIRST}."
    return refusal_message(forecast, verb=batch.verb) if forecast else "Not examined yet"


def _filter_word(name: str, text: str) -> str:
    if name == "state":
        return state_word(text)
    one = next((one for one in FILTERS.values() if one.name == name), None)  # none if a later release made the batch
    if one and one.kind == "switch" and one.phrase == "{}":
        return state_word(name)
    if one is None:
        return f"{name} {text}"
    if one.name == "because" or is_given_up(text):
        return outcome_label(text, is_own=is_given_up(text)) or text
    return one.phrase.format(type_label(text) if name == "type" else one.choices.get(text) or text)


@register.filter
def chosen_words(batch: Batch) -> str:
    """Describe how a batch's items were selected."""
    by = batch.chosen_by.get("by")
    if by == "filter":
        named = parse_qs(batch.chosen_by.get("query", ""))
        return ", ".join(_filter_word(name, text) for name, found in named.items() for text in found)
    if by == "group":
        return type_label(str(batch.chosen_by.get("type", "")))
    return {"ticks": "selected in the list", "file": "from a provider’s file", "batch": "left by an earlier batch"}.get(
        str(by), ""
    )


@register.filter
def revoked_words(batch: Batch) -> str:
    """Explain that a revoked token has stopped a batch, and give the next step."""
    said = "A token that started, approved or resumed this batch was revoked."
    return f"{said} If the rest is still wanted, {'cancel it and make a new one' if batch.takes_two else 'resume it'}."
