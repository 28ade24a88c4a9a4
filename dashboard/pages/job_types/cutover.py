"""The page of jobs that replace a Celery task, with the forms that cut one over or switch it back."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from django.contrib import messages
from django.http import HttpResponse
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import (
    ActForm,
    about_job_type,
    lost_texts,
    token_for,
    wrong_field,
)
from fencewatch.dashboard.pages.common.cross_shard import decided_in_main
from fencewatch.dashboard.pages.common.rendering import SeeOther, page, status_of
from fencewatch.dashboard.people.access import PersonRequest, operator_view
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.operations.cut_over import Replacing, may_switch, replacing, switch
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.verbs import VERBS


@dataclass(frozen=True, kw_only=True)
class Entry:
    """A job on the page, with the form that switches it."""

    job: Replacing
    form: ActForm


@require_safe
@operator_view
def cut_overs(request: PersonRequest) -> HttpResponse:
    """All jobs that replace a Celery task."""
    return _page(request, {})


@post_only
@decided_in_main
@operator_view
def cut_over(request: PersonRequest) -> HttpResponse:
    """Let the job run instead of the Celery task."""
    return _act(request, "cut_over")


@post_only
@decided_in_main
@operator_view
def switch_back(request: PersonRequest) -> HttpResponse:
    """Let the Celery task run again."""
    return _act(request, "switch_back")


def _act(request: PersonRequest, verb: str) -> HttpResponse:
    sent = about_job_type(request.POST, user_id=request.person.user_id, verb=verb)
    answer = switch(
        verb,
        sent.name,
        seen_at=sent.seen_at,
        anyway=sent.texts["anyway"],
        reason=sent.texts["reason"],
        token=sent.token,
    )
    if answer.outcome == "applied":
        messages.success(request, f"{VERBS[verb].done}: {sent.name}.")
        return SeeOther(f"{reverse('cut-overs')}#t-{sent.name}")
    context = {
        "answer": answer,
        "because": refusal_message(answer.because),
        "tried": VERBS[verb].button,
        "about": sent.name,
    }
    return _page(request, context, verb=verb, texts=sent.texts, answer=answer, status=status_of(answer))


def _page(
    request: PersonRequest,
    context: dict[str, Any],
    *,
    verb: str = "",
    texts: Mapping[str, str] | None = None,
    answer: ActionResult | None = None,
    status: int = 200,
) -> HttpResponse:
    at, may = may_switch()
    listed = []
    for job in replacing():
        form = _form(request.person.user_id, job, may=may)
        if answer and (job.name, form.verb.code) == (context["about"], verb):
            fault, wrong = refusal_message(answer.because), wrong_field(answer.because)
            form = replace(form, is_open=True, fault=fault, wrong=wrong, given=texts or {})
        listed.append(Entry(job=job, form=form))
    shown = {"listed": listed, "at": at, "may_switch": may}
    shown["typed"] = lost_texts(texts, [entry.form for entry in listed]) if texts else ()
    return page(request, "cut_overs", context | shown, status=status)


def _form(user_id: int, job: Replacing, *, may: bool) -> ActForm:
    verb = "switch_back" if job.is_cut_over else "cut_over"
    state = job.switched_at.isoformat() if job.switched_at else ""
    return ActForm(
        verb=VERBS[verb],
        why_not="" if may else refusal_message("not_permitted"),
        token=token_for(user_id, verb, job.name, state, None),
        state=state,
        reasons=(*job.reasons, *VERBS[verb].reasons),
        url=reverse(verb),
    )
