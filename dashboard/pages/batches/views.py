"""Views for the list of batches and for one batch's preview, progress and result."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any
from uuid import UUID

from django.http import HttpRequest, HttpResponse, HttpResponseBase, StreamingHttpResponse
from django.urls import reverse
from django.views.decorators.http import require_safe
from django_htmx.http import HttpResponseClientRefresh

from fencewatch.dashboard.pages.common import follow_ups, worker_exit
from fencewatch.dashboard.pages.common.action_forms import (
    ActionForm,
    batch_actions,
    form_done,
    posted_fields,
    posted_token,
    refusal_context,
    token_for,
)
from fencewatch.dashboard.pages.common.context import PersonRequest, caller_of, fans_out, operator_view, request_context
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, live, missing, page
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services import batches as service
from fencewatch.dashboard.services.fan_out import Parts
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.dashboard.templatetags.batches import NO_LIMIT, became, item_outcome_word, kind_word, will_be
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.identifiers import fence_cell
from fencewatch.workitems.models import Batch
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.queries.approvals.approval_rules import rule_status
from fencewatch.workitems.queries.approvals.endings import declines_about
from fencewatch.workitems.queries.batches import batches
from fencewatch.workitems.queries.batches.batch_outcomes import (
    OUTCOMES,
    ItemOutcome,
    Outcomes,
    doubles_in,
    outcomes,
    outcomes_at,
)
from fencewatch.workitems.queries.batches.batches import Progress, kind_of
from fencewatch.workitems.queries.batches.stuck_batches import StuckBatch, stuck_batches
from fencewatch.workitems.queries.common.job_facts import HARMLESS, TWO, JobFacts
from fencewatch.workitems.queries.common.reading import database_clock, in_parts, stamp_of
from fencewatch.workitems.queries.work.next_step import Step, left_to_commands
from fencewatch.workitems.states import State
from fencewatch.workitems.text.spreadsheets import csv_lines
from fencewatch.workitems.verbs import ON_BATCHES, VERBS
from fencewatch.workitems.verbs.on_call import RERUNS

SPEEDS = ((1, "1 a second"), (20, "20 a second"), (100, "100 a second"), (NO_LIMIT, "as fast as possible"))
FIRST = (1, 3, 10, 50)
EXPORTED_AT_A_TIME = 2_000
COUNTING_MILLISECONDS = 4_000  # for the outcomes of up to 100,000 items
OUTCOME_FILTERS = {f"outcome-{outcome}": outcome for outcome in OUTCOMES}  # by the value of `show`
# The actions offered at each stage of a batch.
BUTTONS = {
    "preview": ("start_batch",),
    "asked": ("agree_to_batch", "decline_batch", "cancel_batch"),
    "running": ("pause_batch", "cancel_batch"),
    "paused": ("resume_batch", "cancel_batch"),
    "stopped": ("resume_batch", "cancel_batch"),
}
HEADINGS = ("item", "tenant", "job_type", "state", "fence", "verdict", "forecast", "result", "reason", "at")
HEADINGS_SHOWN = ("item_shown", "fence_shown")  # as pages show them
HEADINGS_OF_OUTCOME = ("outcome", "counted_at")


def _listed() -> list[tuple[Batch, StuckBatch | None, int]]:
    found = batches.batches()
    stuck = {one.batch_id: one for one in stuck_batches()} if any(one.stage != "ended" for one in found) else {}
    doubles = doubles_in(found)
    return [(one, stuck.get(one.batch_id), doubles.get(one.batch_id, 0)) for one in found]


@require_safe
@fans_out(lambda _: _listed())
@accepts_filters()
def batch_list(request: PersonRequest, parts: Parts[list[tuple[Batch, StuckBatch | None, int]]]) -> HttpResponse:
    """Show the batches of the last 30 days, first those that do not move."""
    at = database_clock()
    found = [one for part in parts.values() for one in part]
    found.sort(key=lambda one: (one[1] is not None, one[0].started_at or at), reverse=True)
    context = {"batches": found, "at": at, "names": names_of(batch.made_by for batch, *_ in found)}
    stamp = stamp_of(
        at,
        [(batch.batch_id, batch.stage, batch.ended_as, stuck and stuck.cause, twice) for batch, stuck, twice in found],
    )
    return live(request, "batches/batches", context, stamp=stamp)


@require_safe
@operator_view
@accepts_filters("show", "after", "did")
def batch(request: PersonRequest, batch_id: UUID) -> HttpResponse:
    """Show one batch. Hidden and nonexistent batches get the same 404."""
    found = batches.progress(batch_id)
    if found is None:
        return missing(request)
    context = _context(request, found)
    if found.batch.stage == "ended" or (found.batch.stage == "preview" and not found.unexamined):
        if is_poll(request):  # the stage has changed more than the live region, so reload the whole page
            return HttpResponseClientRefresh()
        return page(request, "batches/batch", context)
    stuck = context["stuck"]
    stamp = stamp_of(found.at, found.stamp, stuck and stuck.cause, context["doubles"])
    return live(request, "batches/batch", context, stamp=stamp)


@post_only
def decide(request: Any, batch_id: UUID, verb: str) -> HttpResponse:
    """Start, approve, pause, resume or cancel a batch."""
    texts, shown = posted_fields(request.POST), request.POST.get("hash", "")[:64]
    token = posted_token(request, verb, f"{batch_id}/{shown}")
    offered = [str(number) for number in (*dict(SPEEDS), *FIRST)]
    first, then = follow_ups.split("verdict" if texts["verdict"] else "revoke", texts)
    answer = _unconfirmed_exit(request, batch_id, verb, then) or service.decide(
        caller_of(request),
        verb,
        batch_id,
        reason=texts["reason"],
        token=token,
        items_hash=shown if token else "",
        texts=first,
        then=then,
        pace={name: int(request.POST[name]) for name in ("first", "speed") if request.POST.get(name) in offered},
    )
    if answer.outcome == "applied":
        return SeeOther(f"{reverse('batch', args=[batch_id])}?did={token}")
    with request_context(request):
        found = batches.progress(batch_id)
        if found is None or answer.because == "no_such_batch":
            return missing(request)
        context = _context(request, found, tried=verb, answer=answer, given=texts)
        return page(request, "batches/batch", context, status=status_of(answer))


def _unconfirmed_exit(request: Any, batch_id: UUID, verb: str, then: str) -> ActionResult | None:
    if verb != "start_batch" or not worker_exit.may_be_missing(request):
        return None
    with request_context(request):
        found = Batch.objects.filter(batch_id=batch_id).first()
        return (
            worker_exit.NOT_CONFIRMED if found and worker_exit.is_asked_for_batch(request, found, then=then) else None
        )


@require_safe
def export(request: HttpRequest, batch_id: UUID) -> HttpResponseBase:
    """Stream a batch's items as CSV, with digests instead of real identifiers."""
    with request_context(request):
        if not Batch.objects.filter(batch_id=batch_id).exists():
            return missing(request)

    def lines() -> Iterator[str]:
        yield csv_lines([(*HEADINGS, *HEADINGS_SHOWN, *HEADINGS_OF_OUTCOME)])
        after = 0
        while True:
            with request_context(request):  # a context lasts 30 seconds
                of = Batch.objects.filter(batch_id=batch_id).first()
                found = batches.members(of, after=after, take=EXPORTED_AT_A_TIME) if of else ()
                ends = outcomes_at(of, [member.place for member in found]) if of else {}
            if of is None or not found:
                return
            after = found[-1].place
            yield csv_lines(_cells(member, of, ends.get(member.place)) for member in found)

    response = StreamingHttpResponse(lines(), content_type="text/csv; charset=utf-8")
    response["Content-Disposition"] = f'attachment; filename="batch-{str(batch_id)[:8]}.csv"'
    return response


def _cells(member: batches.Member, of: Batch, end: ItemOutcome | None) -> tuple[Any, ...]:
    return (
        member.full,
        member.tenant,
        member.job_type,
        member.state,
        member.fence,
        member.verdict,
        will_be(member.forecast or "", of, "short"),
        "" if of.stage == "preview" else kind_word(kind_of(member.result)),
        "" if of.stage == "preview" else became(member, of),
        member.acted_at and member.acted_at.isoformat(timespec="seconds"),
        member.short,
        fence_cell(member.fence),
        end and item_outcome_word(end.code),
        end and end.counted_at and end.counted_at.isoformat(timespec="seconds"),
    )


def _outcomes(of: Batch, *, only: str, after: int) -> Outcomes | None:
    """Return the outcomes of a batch's items, or None if counting them takes too long."""
    with in_parts(COUNTING_MILLISECONDS) as parts:
        return parts.read("outcomes", lambda: outcomes(of, only=only, after=after))


def _lacking_approver(of: Batch, then: Mapping[str, bool]) -> list[JobFacts | None]:
    """Return the job types whose rule keeps the user's batch waiting for nobody, or None if no rule would help."""
    rerun = next((verb for verb in RERUNS if then.get(verb)), None)
    verb = rerun or of.given.get("then", of.verb)
    if of.stage not in ("preview", "asked") or not (of.takes_two or rerun):
        return []
    found = batches.lacking_approver(of, verb)
    by_rule = [facts for facts in found if facts.approval_rule == TWO and verb in (*RERUNS, "approve")]
    return [*by_rule[:3]] or ([None] if found else [])


def _left_step(of: Batch, members: Sequence[batches.Member]) -> Step | None:
    """Return the step of the first of these items that the batch has left to its queue's own command, if any."""
    if not (of.started_at and is_mirror() and of.given.get("then", of.verb) in ("run_elsewhere", "approve")):
        return None
    return next(iter(left_to_commands([bytes.fromhex(member.full) for member in members]).values()), None)


def _may_be_harmless(of: Batch) -> str:
    """For a preview of taking jobs from their workers, return their one job type if the user could call it harmless."""
    if of.stage != "preview" or of.verb != "revoke" or not (name := batches.only_job_type(of)):
        return ""
    status = rule_status(name)
    is_possible = status and status.may_loosen and not (status.harmless_fault or status.is_ruled_by_file)
    return name if status and is_possible and status.rule != HARMLESS else ""


def _context(
    request: PersonRequest,
    found: Progress,
    *,
    tried: str = "",
    answer: ActionResult | None = None,
    given: dict[str, str] | None = None,
) -> dict[str, Any]:
    of = found.batch
    show_only, last = request.GET.get("show", "")[:60], request.GET.get("after", "")
    after = int(last) if last.isdecimal() and len(last) < 9 else 0
    has_outcomes = of.stage == "ended" and of.started_at is not None
    outcome = OUTCOME_FILTERS.get(show_only, "")
    counted = _outcomes(of, only=outcome, after=after) if has_outcomes or (outcome and of.started_at) else None
    if outcome:
        members = batches.members(of, places=counted.places if counted else ())
    else:
        members = batches.members(of, show_only=show_only, after=after)
    ends = outcomes_at(of, [member.place for member in members])
    can_be_stuck = of.stage != "ended" and (of.stage != "preview" or found.unexamined)
    items_hash = bytes(of.items_hash).hex()
    is_ready = of.stage == "preview" and not found.unexamined and of.chosen_by.get("by") != "file"
    then = batches.follow_ups_of(of) if is_ready and of.verb in ("verdict", "revoke") else {}

    is_mine = of.made_by == request.person.user_id
    buttons = [one for one in BUTTONS.get(of.stage, ()) if is_mine or (of.stage, one) != ("asked", "cancel_batch")]
    declines = [] if is_poll(request) else declines_about(of)  # they stand outside the live region

    def form_for(verb: str) -> ActionForm:
        form = ActionForm(
            verb=VERBS[verb],
            token=token_for(request.person.user_id, verb, f"{of.batch_id}/{items_hash}"),
            reasons=VERBS[of.verb if verb == "start_batch" else verb].reasons,
            url=reverse("batch-decide", args=[of.batch_id, verb]),
        )
        return form.refused(answer.because, given) if answer and verb == tried else form

    return {
        "batch": of,
        "did": form_done(request, verb__in=[verb.code for verb in ON_BATCHES]),
        "progress": found,
        "has_outcomes": has_outcomes,
        "outcomes": counted,
        "outcome": outcome,
        "stuck": next(iter(stuck_batches(of.batch_id)), None) if can_be_stuck else None,
        "at": found.at,
        "verb": VERBS[of.verb],
        "forms": {verb: form_for(verb) for verb in buttons},
        "declines": declines,
        "left_step": _left_step(of, members),
        "hash": items_hash,
        "asks_exit": lambda: worker_exit.is_asked_for_batch(request, of, then="redrive"),
        "follow_ups": then,
        "may_be_harmless": _may_be_harmless(of),
        "may_be_alive": batches.may_have_live_worker(of),
        "lacking_approver": _lacking_approver(of, then) if is_mine else (),
        "names": names_of((of.made_by, of.agreed_by, *(one.person for one in declines))),
        "is_mine": is_mine,
        "many_tenants": request.person.sees_all or len(request.person.tenants) > 1,
        "members": [(member, ends.get(member.place)) for member in members],
        "doubles": doubles_in([of]).get(of.batch_id, 0) if of.started_at else 0,
        "others": [verb for verb in batch_actions(list(State)) if verb.code != of.verb],
        "show": show_only,
        "next": members[-1].place if len(members) == batches.SHOWN else None,
        "speeds": SPEEDS,
        "first": FIRST,
        **(refusal_context(tried, answer) if answer else {}),
        "live_url": reverse("batch", args=[of.batch_id]) if answer else request.get_full_path(),
        "poll_seconds": 2,
    }
