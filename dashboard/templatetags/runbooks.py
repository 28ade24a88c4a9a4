"""Links to runbooks. A job type's own runbook takes precedence over the built-in ones."""

from urllib.parse import urlencode

from django import template
from django.urls import reverse
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.workitems.features.alerting.runbooks import for_refusal, for_waiting
from fencewatch.workitems.queries.common.job_facts import JobFacts

register = template.Library()
register.filter("refusal_runbook", for_refusal)


@register.simple_tag
def runbook(name: str, job_type: str = "", own: str = "") -> SafeString:
    """Render a link to `own`, a job type's runbook URL. Without `own`, link to the built-in runbook `name`, if set."""
    if own:
        return format_html('<a href="{}" rel="noreferrer">What to do for {}</a>', own, job_type)
    if not name:
        return SafeString("")
    query = f"?{urlencode({'type': job_type})}" if job_type else ""
    return format_html('<a href="{}{}">What to do</a>', reverse("runbook", args=[name]), query)


@register.simple_tag
def runbook_for(state: str, facts: JobFacts) -> SafeString:
    """Render the runbook link for a job type's items in this state, or in the condition `stalled`."""
    name = for_waiting(state, can_ask=facts.reconciles)
    return runbook(name, facts.name, facts.runbook) if name else SafeString("")
