"""The Requests page: pending two-person approvals and recent decisions on them."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any
from uuid import UUID

from django.http import HttpResponse
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.approvals.cards import Card, cards_of
from fencewatch.dashboard.pages.common.action_forms import (
    form_done,
    posted_fields,
    posted_token,
    refusal_context,
    text_to_copy,
)
from fencewatch.dashboard.pages.common.context import PersonRequest, caller_of, fans_out, request_context
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, live, missing, page
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services.actions import decide_request
from fencewatch.dashboard.services.fan_out import Parts
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.features.retention.kept import erasures_asked
from fencewatch.workitems.operations import approvals
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.queries.approvals.approval_requests import Request
from fencewatch.workitems.queries.approvals.approval_requests import requests as read_requests
from fencewatch.workitems.queries.approvals.approval_rules import rule_requests
from fencewatch.workitems.queries.batches.batches import asked
from fencewatch.workitems.queries.common.reading import stamp_of
from fencewatch.workitems.queries.common.rows import rows_of


@post_only
def decide(request: Any, decision: str) -> HttpResponse:
    """Approve, decline or withdraw an approval request."""
    of, texts = request.POST.get("of", "")[:36], posted_fields(request.POST)
    token = posted_token(request, decision, of)
    try:
        request_id = UUID(of)
    except ValueError:
        with request_context(request):
            return missing(request)
    answer = decide_request(caller_of(request), request_id, decision, reason=texts["reason"], token=token)
    if answer.outcome == "applied":
        return SeeOther(f"{reverse('requests')}?did={token}")
    with request_context(request):
        if answer.because == "no_such_request":
            return missing(request)
        context, _ = _context(request, tried=(of, decision), answer=answer, given=texts)
        forms = [form for part in ("yours", "asked") for card in context[part] for form in card.forms]
        context |= refusal_context(decision, answer)
        if answer.outcome == "changed":
            context["change"] = next((one.change for one in context["decided"] if one.request_id == request_id), None)
        context |= {"typed": text_to_copy(texts, forms), "live_url": reverse("requests")}
        return page(request, "approvals/requests", context, status=status_of(answer))


def _context(
    request: PersonRequest,
    *,
    tried: tuple[str, str] | None = None,
    answer: ActionResult | None = None,
    given: dict[str, str] | None = None,
) -> tuple[dict[str, Any], str]:
    found = read_requests(request.person.scope)
    cards = {
        one.request.request_id: one for one in cards_of(found.waiting, user_id=request.person.user_id, at=found.at)
    }

    def card(of: Request) -> Card:
        plain = cards[of.request_id]
        forms = (
            form.refused(answer.because, given) if answer and tried == (str(of.request_id), form.verb.code) else form
            for form in plain.forms
        )
        return replace(plain, forms=tuple(forms))

    did = form_done(request, verb__in=approvals.DECISIONS)
    did_item = next(iter(rows_of([bytes(did.op_digest)], at=found.at)), None) if did and did.op_digest else None
    people = [did_item.facts.held_by if did_item else None]
    people += [person for each in (*found.waiting, *found.decided) for person in each.people]
    people += [decline.person for one in cards.values() for decline in one.declines]
    batches = asked()
    erasures, rules = erasures_asked(), rule_requests()
    people += [one.requested_by for one in rules] + [one.cautions.exit_confirmed_by for one in cards.values()]
    people += [batch.made_by for batch in batches] + [erasure.made_by for erasure in erasures]
    labels = request.person.labels(erasure.tenant_digest for erasure in erasures)
    context = {
        "requests": found,
        "batches": batches,
        "erasures": [(erasure, labels.get(bytes(erasure.tenant_digest), "a tenant")) for erasure in erasures],
        "rules": rules,
        "at": found.at,
        "yours": [card(of) for of in found.yours],
        "asked": [card(of) for of in found.asked],
        "others": [card(of) for of in found.others],
        "decided": found.decided,
        "names": names_of(people),
        "did": did,
        "did_item": did_item,
    }
    others = [batch.batch_id for batch in batches], [one.erasure_id for one in erasures], [one.entry for one in rules]
    return context, stamp_of(found.at, found.stamp, *others, [(one.cautions, one.declines) for one in cards.values()])


@require_safe
@fans_out(_context)
@accepts_filters("did")
def requests(request: PersonRequest, parts: Parts[tuple[dict[str, Any], str]]) -> HttpResponse:
    """Show pending and recently decided approval requests from all shards."""
    contexts, stamps = zip(*parts.values(), strict=True)
    context = _merged(contexts)
    return live(request, "approvals/requests", context, stamp=stamp_of(context["at"], stamps))


def _merged(contexts: Sequence[dict[str, Any]]) -> dict[str, Any]:
    def of_all(name: str) -> list[Any]:
        return [line for one in contexts for line in one[name]]

    found = [one["requests"] for one in contexts]
    waiting = tuple(request for one in found for request in one.waiting)
    cards = ("yours", "asked", "others")
    return next((one for one in contexts if one["did"]), contexts[0]) | {
        **{name: sorted(of_all(name), key=lambda card: card.request.requested_at) for name in cards},
        "requests": replace(found[0], waiting=waiting, cut=any(one.cut for one in found)),
        "batches": sorted(of_all("batches"), key=lambda batch: batch.started_at),
        "erasures": of_all("erasures"),
        "decided": sorted(of_all("decided"), key=lambda one: one.ended_at or one.requested_at, reverse=True),
        "names": {number: name for one in contexts for number, name in one["names"].items()},
        "at": max(one.at for one in found),
    }
