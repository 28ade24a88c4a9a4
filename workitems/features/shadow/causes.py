"""Diagnoses why a Celery task ran twice or was lost, from its runs and the application's settings."""

from fencewatch.workitems.features.shadow.facts import ALMOST, BECAUSE, Facts, format_duration
from fencewatch.workitems.features.shadow.findings import Finding
from fencewatch.workitems.features.shadow.runs import BEGAN, ENDED, RECEIVED, Outcome


def because(finding: Finding, facts: Facts) -> str:
    """Return the most likely reason why a Celery task ran twice or was lost, as a key of `facts.BECAUSE`."""
    if finding.lost:
        return "lost"
    if not finding.ran_twice:
        return ""
    first, second = finding.runs[:2]
    if finding.sent > 1:
        return "sent_again"
    if first.outcome is Outcome.PUT_BACK:
        return "put_back"
    arrived, arrived_again = first.times[RECEIVED], second.times[RECEIVED]
    limit = (facts.redelivery_seconds or float("inf")) * ALMOST
    if arrived is not None and arrived_again is not None and arrived_again - arrived >= limit:
        return "worker_ended" if first.outcome is Outcome.GONE else "redelivered"
    if first.outcome is Outcome.GONE:
        return "worker_ended"
    ended = first.times[ENDED]
    came = second.times[RECEIVED] or second.times[BEGAN] or 0.0
    return "after_the_end" if ended is not None and ended < came else "connection_lost"


def sentence(finding: Finding, facts: Facts, *, now: float) -> str:
    """Return a text that explains why a Celery task ran twice or was lost, and which setting to change."""
    if not finding.runs:
        return ""
    first = finding.runs[0]
    received = first.times[RECEIVED] or first.times[BEGAN] or now
    return BECAUSE[because(finding, facts)].format(
        held=format_duration((first.times[ENDED] or now) - received),
        limit=format_duration(facts.redelivery_seconds or 0.0),
        sent=finding.sent,
    )
