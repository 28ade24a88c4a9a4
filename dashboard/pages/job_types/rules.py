"""The form that changes an approval rule, or decides a request for a looser one."""

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from django.contrib import messages
from django.http import HttpResponse
from django.urls import reverse

from fencewatch.dashboard.pages.common.action_forms import posted_text
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.people import ties
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.people.signed_calls import signed_call
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.dashboard.templatetags.figures import type_query
from fencewatch.workitems.features.accounts.team_shortfalls import administered_shortfalls
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.approvals.approval_rules import RULES, RuleStatus, rule_requests, rule_status
from fencewatch.workitems.queries.common.filter_row import DIGEST
from fencewatch.workitems.queries.common.job_facts import HARMLESS, ONE, TWO
from fencewatch.workitems.queries.common.type_labels import type_label

_NEEDS = {
    TWO: "Running a job again needs a verdict and a second approver.",
    ONE: "Running a job again needs a verdict.",
    HARMLESS: "Running a job again needs neither. Choose this only if it may happen twice.",
}
_NOBODY = (
    "Nobody could agree to a looser rule now. This installation has had a second user, so it takes a confirmed"
    " colleague who is an operator or approver in all tenants."
)
_FIELDS = ("job_type", "reason", "rule", "seen", "decision", "request_entry")


class RuleOption(NamedTuple):
    """One choice of a rule's form."""

    rule: str
    label: str
    needs: str
    why_not: str  # empty if the user can choose it


def rule_context(request: PersonRequest, job_type: str) -> dict[str, Any]:
    """Return the context of job_types/_rule.html. It is empty if this job type, or the default, can have no rule."""
    status = rule_status(job_type)
    if status is None:
        return {}
    asked = next((one for one in rule_requests() if one.job_type == job_type), None)
    return {
        "rule": status,
        "shortfalls": [one for one in administered_shortfalls() if not job_type or job_type in one.job_types],
        "rule_options": [
            RuleOption(rule, label, _NEEDS[rule], _why_not(status, rule))
            for rule, label in RULES.items()
            if job_type or rule != HARMLESS
        ],
        "nobody_could_agree": _how_to_get_a_second() if status.needs_second and not status.has_second else "",
        "rule_request": asked,
        "requester": asked and names_of([asked.requested_by]),
        "for_item": _item_in(request.GET) or _item_in(request.POST),
    }


def _how_to_get_a_second() -> str:
    """Return the sentences for an administrator whose request nobody could agree to."""
    commands = ", ".join(f"`{one.command}`" for one in ties.first_waiting())
    way = f"To confirm an account, run in the shell: {commands}." if commands else "Invite one under People."
    return f"{_NOBODY} {way}"


def _why_not(status: RuleStatus, rule: str) -> str:
    if rule == HARMLESS and status.harmless_fault:
        return refusal_message(status.harmless_fault)
    is_looser = [*RULES].index(rule) > [*RULES].index(status.rule)
    return refusal_message("not_administrator") if is_looser and not status.may_loosen else ""


def _item_in(data: Mapping[str, Any]) -> str:
    """Return the digest of the item whose page has led to the rule, or ""."""
    return str(data["item"]) if re.fullmatch(DIGEST, data.get("item", "")) else ""


@post_only
@operator_view
def change_rule(request: PersonRequest) -> HttpResponse:
    """Change a rule or ask for that, or agree to another user's request or decline it."""
    given = {name: posted_text(request.POST, name)[:2001] for name in _FIELDS if name in request.POST}
    name = given.setdefault("job_type", "")
    answer = ActionResult(
        **dict(
            zip(("outcome", "because"), signed_call("change_rule", given, user_id=request.person.user_id), strict=True)
        )
    )
    context = rule_context(request, name)
    if answer.because:
        context |= {"answer": answer, "because": refusal_message(answer.because), "submitted": given}
        return page(request, "job_types/rule_refused", context | {"here": "job_types"}, status=status_of(answer))
    of = type_label(name) if name else "job types without a rule of their own"
    if given.get("decision", "agree") != "agree":
        messages.success(request, f"The request for {of} has ended.")
    elif context["rule_request"] and context["rule_request"].wanted == given.get("rule"):
        said = f"Requested for {of}. A second approver must agree. {context['nobody_could_agree']}"
        messages.success(request, said.replace("`", "").rstrip())
    else:
        messages.success(request, f"The rule for {of} is: {RULES[context['rule'].rule]}.")
    if context["for_item"]:
        return SeeOther(reverse("item", args=[context["for_item"]]))
    if request.POST.get("from") == "overview":
        return SeeOther(reverse("overview"))
    return SeeOther(f"{reverse('job-types')}?{type_query(name)}" if name else reverse("job-types"))
