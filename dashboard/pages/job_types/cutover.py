"""The cutover page: jobs that replace a Celery task, with forms to cut over and switch back."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from django.contrib import messages
from django.http import HttpResponse
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import (
    ActionForm,
    job_type_submission,
    refusal_context,
    text_to_copy,
    token_for,
)
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.cross_shard import decided_in_main
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.features.cutover.cut_over import CutOverStatus, may_switch, replacing, switch
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.verbs import VERBS


@dataclass(frozen=True, kw_only=True)
class Entry:
    """A job that replaces a Celery task, as the cutover page lists it, with the form that switches between the two."""

    job: CutOverStatus
    form: ActionForm


@require_safe
@operator_view
@accepts_filters()
def cut_overs(request: PersonRequest) -> HttpResponse:
    """Show all jobs that replace a Celery task."""
    return _page(request, {})


@post_only
@decided_in_main
@operator_view
def cut_over(request: PersonRequest) -> HttpResponse:
    """Handle the form that switches a Celery task over to the Fencewatch job that replaces it."""
    return _act(request, "cut_over")


@post_only
@decided_in_main
@operator_view
def switch_back(request: PersonRequest) -> HttpResponse:
    """Handle the form that reverses a cut-over, so that the original Celery task runs instead of the Fencewatch job."""
    return _act(request, "switch_back")


def _act(request: PersonRequest, verb: str) -> HttpResponse:
    sent = job_type_submission(request, verb)
    answer = switch(
        verb,
        sent.name,
        seen_at=sent.seen_at,
        anyway=sent.fields["anyway"],
        reason=sent.fields["reason"],
        token=sent.token,
    )
    if answer.outcome == "applied":
        messages.success(request, f"{VERBS[verb].done}: {sent.name}.")
        return SeeOther(f"{reverse('cut-overs')}#t-{sent.name}")
    return _page(request, refusal_context(verb, answer) | {"verb": verb, "about": sent.name}, sent.fields)


def _page(request: PersonRequest, context: dict[str, Any], texts: Mapping[str, str] | None = None) -> HttpResponse:
    at, may = may_switch()
    answer, listed = context.get("answer"), []
    for job in replacing():
        form = _form(request.person.user_id, job, may=may)
        if answer and (job.name, form.verb.code) == (context["about"], context["verb"]):
            form = form.refused(answer.because, texts)
        listed.append(Entry(job=job, form=form))
    shown = {"listed": listed, "at": at, "may_switch": may}
    shown["typed"] = text_to_copy(texts, [entry.form for entry in listed]) if texts else ()
    return page(request, "job_types/cut_overs", context | shown, status=status_of(answer) if answer else 200)


def _form(user_id: int, job: CutOverStatus, *, may: bool) -> ActionForm:
    verb = "switch_back" if job.is_cut_over else "cut_over"
    state = job.switched_at.isoformat() if job.switched_at else ""
    return ActionForm(
        verb=VERBS[verb],
        why_not="" if may else refusal_message("not_permitted"),
        token=token_for(user_id, verb, job.name, state),
        state=state,
        reasons=(*job.reasons, *VERBS[verb].reasons),
        url=reverse(verb),
    )
