"""The template context of an item's page."""

from collections.abc import Mapping
from functools import cache
from typing import Any

from django.urls import reverse

from fencewatch.dashboard.pages.common import worker_exit
from fencewatch.dashboard.pages.common.action_forms import (
    applicable_actions,
    closing_form,
    form_done,
    forms_for_item,
    inapplicable_actions,
)
from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.pages.common.rendering import mirror_status
from fencewatch.dashboard.pages.inbox.tables import DifferencesTable
from fencewatch.dashboard.pages.work.history_table import HistoryTable
from fencewatch.dashboard.pages.work.next_action import primary_action, refusals
from fencewatch.dashboard.pages.work.table import hidden_columns
from fencewatch.dashboard.people.names import names_of
from fencewatch.workitems.conf import options
from fencewatch.workitems.operations import actions, approvals
from fencewatch.workitems.queries.common.reading import in_parts
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.inbox.diagnosis import diagnose
from fencewatch.workitems.queries.work.item import Item
from fencewatch.workitems.queries.work.protection import protection_of
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.verbs import VERBS

_OFFERS = "what you may do"
_BY_PROFILE = ("not_in_profile", "unsafe_for_row", "lease_not_expired")  # they stand where the action's form would
_MAY_BE_ABSENT = {"at_fence": "fence", "claim": "attempts"}  # columns of the history, and of a mirrored table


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
    offers = tuple(offer for offer in offers if offer.because != "not_offered")
    status = mirror_status(request)
    unknown = [name for name, column in _MAY_BE_ABSENT.items() if column in hidden_columns(status)]
    before = request.GET.get("before", "")
    own = reverse("item", args=[item.full])
    user_id = request.person.user_id
    trace_id = traces.trace_id(item.stored.traceparent)
    forms = forms_for_item(item, offers, user_id=user_id, tried=tried, fault=fault, wrong=wrong, submitted=submitted)
    diagnosis = diagnose([item.payload_check])
    primary = primary_action(item, forms, diagnosis)
    barred = {offer.verb for offer in offers if offer.because in _BY_PROFILE}
    rest = [form for form in forms if form.verb.code not in barred]
    refusal, others = refusals(rest, inapplicable_actions(item, offers), said=fault)
    protection = cache(lambda: protection_of(item.digest, tenant=item.tenant_digest, job_type=item.job_type))
    return {
        "item": item,
        "at": item.at,
        "forms": sorted(forms, key=lambda form: form.verb.code != primary),
        "revision": item.revision,
        "primary": primary,
        "refusal": refusal,
        "barred": [form for form in forms if form.verb.code in barred],
        "bars_redrive": "redrive" in barred,
        "asks_exit": worker_exit.is_asked_for_item(request, item),
        "diagnosis": diagnosis,
        "differences": lambda: DifferencesTable(diagnosis),
        "history": lambda: HistoryTable(item.lines, exclude=unknown),
        "close_double": closing_form(item, user_id=user_id, tried=tried, fault=fault, wrong=wrong, submitted=submitted),
        "others": others,
        "left_out": item.left_out + (parts.left_out if item.has_details else (_OFFERS,)),
        "is_read_only": bool(offers) and all(offer.because == "not_permitted" for offer in offers),
        "names": names_of(_user_ids(item)),
        "did": form_done(request, op_digest=item.digest, verb__in=VERBS),
        "batch": item.batch,
        "versions": approvals.known_versions(item.digest)
        if item.facts.registered and "replace" in applicable_actions(item) and not status
        else (),
        "may_reveal": lambda: inbox.may_reveal_payloads(item.tenant_digest),
        "protection": protection,
        "holders": lambda: names_of([by for hold in protection().holds for by in (hold.placed_by, hold.ended_by)]),
        "trace_id": trace_id,
        "trace_url": options.TRACE_URL.replace("{trace_id}", trace_id),
        "live_url": f"{own}?before={before}" if before.isdecimal() else own,
    }


def _user_ids(item: Item) -> list[int | None]:
    people = [item.facts.held_by, *(line.event.by for line in item.lines)] + [run.started_by for run in item.runs]
    people += [item.double.closed_by] if item.double else []
    people += [item.payload_check.started_by] if item.payload_check else []
    return people + [person for request in item.requests for person in (request.requested_by, request.ended_by)]
