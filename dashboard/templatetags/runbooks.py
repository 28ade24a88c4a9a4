"""Links to runbooks: to that of the job type if it has one, otherwise to ours."""

from urllib.parse import urlencode

from django import template
from django.urls import reverse
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.workitems.alerting.runbooks import for_refusal, for_waiting
from fencewatch.workitems.queries.job_facts import JobFacts

register = template.Library()


@register.simple_tag
def runbook(name: str, job_type: str = "", own: str = "") -> SafeString:
    """A link to a runbook by its name. `own`: the address of the job type's own runbook. Empty if there is neither."""
    if own:
        return format_html('<a href="{}" rel="noreferrer">What to do for {}</a>', own, job_type)
    if not name:
        return SafeString("")
    query = f"?{urlencode({'type': job_type})}" if job_type else ""
    return format_html('<a href="{}{}">What to do</a>', reverse("runbook", args=[name]), query)


@register.simple_tag
def runbook_for(state: str, facts: JobFacts) -> SafeString:
    """The link for items of a job type that wait in a state, also `stalled`."""
    name = for_waiting(state, can_ask=facts.reconciles)
    return runbook(name, facts.name, facts.runbook) if name else SafeString("")


@register.filter
def refusal_runbook(because: str | None) -> str:
    """The name of the runbook that helps after this refusal; empty: none."""
    return for_refusal(because)
