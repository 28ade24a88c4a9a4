"""The template context of an item's page."""

import datetime
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any

from django.urls import reverse

from fencewatch.dashboard.pages.common import worker_exit
from fencewatch.dashboard.pages.common.action_forms import (
    ActionForm,
    closing_form,
    form_done,
    forms_for_item,
    inapplicable_actions,
)
from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.pages.inbox.tables import DifferencesTable
from fencewatch.dashboard.pages.work.refusals import refusals
from fencewatch.dashboard.people.names import names_of
from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.operations import actions, approvals
from fencewatch.workitems.operations.actions import Offer
from fencewatch.workitems.queries.common.cautions import has_second_approver
from fencewatch.workitems.queries.common.reading import in_parts
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.inbox.diagnosis import diagnose
from fencewatch.workitems.queries.work.item import Item
from fencewatch.workitems.queries.work.protection import protection_of
from fencewatch.workitems.queries.work.timeline import timeline
from fencewatch.workitems.states import State
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.verbs import VERBS

_OFFERS = "what you may do"
_NOT_SHOWN = {"not_offered", "no_rerun_command"}  # codes of refusals
_DONE_ELSEWHERE = {"may_have_acted", "replaced_already"}  # codes of refusals


def item_context(
    request: PersonRequest,
    item: Item,
    *,
    tried: str = "",
    fault: str = "",
    wrong: str = "",
    submitted: Mapping[str, str] | None = None,
) -> dict[str, Any]:
    """Build the context for item.html, including its action forms. Call this inside `operator_context`."""
    with in_parts() as parts:  # if the details timed out, the page offers no actions
        offers = (parts.read(_OFFERS, lambda: actions.offers(item.digest)) if item.has_details else None) or ()
    offers = tuple(offer for offer in offers if offer.because not in _NOT_SHOWN and _is_known_here(offer.verb))
    before = request.GET.get("before", "")
    own = reverse("item", args=[item.full])
    user_id = request.person.user_id
    trace_id = traces.trace_id(item.stored.traceparent)
    forms = forms_for_item(item, offers, user_id=user_id, tried=tried, fault=fault, wrong=wrong, submitted=submitted)
    diagnosis = diagnose([item.payload_check])
    step = item.step
    close_double = closing_form(item, user_id=user_id, tried=tried, fault=fault, wrong=wrong, submitted=submitted)
    step_form = next((one for one in (*forms, close_double) if one and step and one.verb.code == step.verb), None)
    barred, unavailable = refusals(step, forms, inapplicable_actions(item, offers), said=fault)
    may_be_alive = bool(item.earlier_workers) or _has_frozen_worker(item, forms)
    protection = cache(lambda: protection_of(item.digest, tenant=item.tenant_digest, job_type=item.job_type))
    return {
        "item": item,
        "at": item.at,
        "step": step,
        "step_form": step_form,
        "forms": forms,
        "other_forms": [form for form in (close_double, *forms) if form and form.offered and form is not step_form],
        "barred": barred,
        "unavailable": unavailable,
        "wait_ends": step and (step.until or (step.code == "settle_time" and _settles_at(offers))),
        "is_paused": bool(step and item.held and step.code not in ("pause", "provider") and _may_run_again(item)),
        "may_be_alive": may_be_alive,
        "needs_command": any(offer.verb == "run_elsewhere" for offer in offers),
        "lacks_approver": _lacks_approver(item, forms),
        "is_shared": bool(step and item.shares_identity and "identity_shared" not in _barring(item)),
        "may_be_done": may_be_alive or _may_be_done(item),
        "revision": item.revision,
        "asks_exit": worker_exit.is_asked_for_item(request, item),
        "diagnosis": diagnosis,
        "differences": lambda: DifferencesTable(diagnosis),
        "timeline": lambda: timeline(item, is_older_page=before.isdecimal()),
        "reader": user_id if item.requests else None,  # requests are read for each user, so their HTML is not shared
        "close_double": close_double,
        "left_out": item.left_out + (parts.left_out if item.has_details else (_OFFERS,)),
        "is_read_only": bool(offers) and all(offer.because == "not_permitted" for offer in offers),
        "names": names_of(_user_ids(item)),
        "did": form_done(request, op_digest=item.digest, verb__in=VERBS),
        "batch": item.batch,
        "versions": approvals.known_versions(item.digest)
        if item.facts.registered and any(form.verb.code == "replace" for form in forms)
        else (),
        "may_reveal": lambda: inbox.may_reveal_payloads(item.tenant_digest),
        "protection": protection,
        "holders": lambda: names_of([by for hold in protection().holds for by in (hold.placed_by, hold.ended_by)]),
        "trace_id": trace_id,
        "trace_url": options.TRACE_URL.replace("{trace_id}", trace_id),
        "live_url": f"{own}?before={before}" if before.isdecimal() else own,
    }


def _is_known_here(verb: str) -> bool:
    return is_mirror() or not VERBS[verb].needs_mirror


def _lacks_approver(item: Item, forms: Sequence[ActionForm]) -> str:
    """Return an action that is ahead of this user, and needs a second approver who does not exist. Else return ""."""
    ahead = [request.verb for request in item.requests if request.waits and request.refusal == "own_request"]
    ahead += [form.verb.code for form in forms if form.is_request]
    may_decide = any(form.offered and form.verb.code in ("reconcile", "verdict") for form in forms)
    rerun = "approve" if item.waits_for_producer else "redrive"
    if may_decide and item.facts.approval_rule and rerun in item.cautions.takes_two and not item.closed:
        ahead.append(rerun)
    of_item: dict[str, Any] = {"tenant": item.tenant_digest, "job_type": item.job_type}
    return next((verb for verb in dict.fromkeys(ahead) if not has_second_approver(verb, **of_item)), "")


def _settles_at(offers: Sequence[Offer]) -> datetime.datetime | None:
    return next((offer.settles_at for offer in offers), None)


def _may_run_again(item: Item) -> bool:
    return item.state in (State.UNKNOWN, State.QUARANTINED) or item.awaits_approval or item.stalled or item.ran_out


def _may_be_done(item: Item) -> bool:
    """Return whether this item or another may have done the work, so that a new operation could repeat it."""
    is_done_elsewhere = item.shares_identity or bool(_barring(item) & _DONE_ELSEWHERE)
    return is_done_elsewhere or (item.may_have_acted and item.state is not State.FAILED_TERMINAL)


def _barring(item: Item) -> set[str]:
    """Return the codes of the refusals that bar a better step."""
    return {because for _, because in item.step.barred} if item.step else set()


def _has_frozen_worker(item: Item, forms: Sequence[ActionForm]) -> bool:
    """Return whether a worker of another program may only be frozen. No history tells whether such a worker has ended."""
    if item.state is State.QUARANTINED:
        return item.may_have_lost_attempt and not item.facts.is_safe_to_repeat
    is_warned = any(form.caution for form in forms if form.verb.code != "approve")
    return item.state is State.UNKNOWN and is_warned and item.cautions.may_have_live_worker


def _user_ids(item: Item) -> list[int | None]:
    people = [item.facts.held_by, *(line.event.by for line in item.lines)] + [run.started_by for run in item.runs]
    people += [item.double.closed_by] if item.double else []
    people += [item.payload_check.started_by] if item.payload_check else []
    people += [decline.person for decline in item.declines]
    return people + [person for request in item.requests for person in request.people]
