"""Views that receive the action forms of an item's page."""

from typing import Any

from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.urls import reverse

from fencewatch.dashboard.pages.common.action_forms import (
    expected_state,
    given_to,
    orphaned_texts,
    refusal_context,
    request_subject,
    texts_of,
    wrong_field,
)
from fencewatch.dashboard.pages.common.rendering import SeeOther, missing, page, status_of
from fencewatch.dashboard.pages.work.item_page import item_context
from fencewatch.dashboard.people.access import PersonRequest, operator_view, request_context
from fencewatch.dashboard.people.signed_out import signed_out
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.jobs.stores import PostgresPayloads, StoreUnreachable, payload_store
from fencewatch.workitems.operations import actions
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState, RevealedPayload, submit_item_action
from fencewatch.workitems.operations.messages import locked_by_worker
from fencewatch.workitems.operations.perform import Given, because_of, perform_action, request_agreement, wake_for
from fencewatch.workitems.queries import find, overview
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.verbs import CLOSE_DOUBLE, VERBS

PAYLOAD_SHOWN = 100_000  # bytes


@post_only
def act(request: HttpRequest, digest: bytes, verb: str) -> HttpResponseBase:
    """Handle the form for the operator action `verb` on an item: either reveal a hidden value or change the item."""
    return reveal(request, digest) if verb == "reveal" else decide(request, digest, verb)


@operator_view
def decide(request: PersonRequest, digest: bytes, verb: str) -> HttpResponse:
    """Perform an action that changes the item. If it is not applied, show the page again with the submitted text."""
    texts = texts_of(request.POST)
    seen = expected_state(request.POST, user_id=request.person.user_id, verb=verb, subject=digest.hex())
    # A key rotation may have changed the digest since the page was rendered.
    now = find.current(request.person.scope, digest) or digest
    answer = perform_action(verb, now, seen, given_to(VERBS[verb], texts))
    if answer.outcome == "applied":
        wake_for(verb)
        return SeeOther(f"{reverse('item', args=[digest.hex()])}?did={seen.token}")
    return not_applied(request, digest, verb, answer, seen=seen, texts=texts)


@post_only
@operator_view
def send_request(request: PersonRequest, digest: bytes, verb: str) -> HttpResponse:
    """Request a second approver for an action that needs two-person approval."""
    texts = texts_of(request.POST)
    seen = expected_state(
        request.POST, user_id=request.person.user_id, verb="request", subject=request_subject(digest.hex(), verb)
    )
    now = find.current(request.person.scope, digest) or digest
    answer = request_agreement(verb, now, seen, given_to(VERBS[verb], texts))
    if answer.outcome == "applied":
        return SeeOther(f"{reverse('item', args=[digest.hex()])}?did={seen.token}")
    return not_applied(request, digest, verb, answer, seen=seen, texts=texts)


@post_only
@operator_view
def close_double(request: PersonRequest, digest: bytes) -> HttpResponse:
    """Mark an item's duplicate effect as dealt with, unless the number of effects changed since the page loaded."""
    verb = CLOSE_DOUBLE.code
    seen = expected_state(request.POST, user_id=request.person.user_id, verb=verb, subject=digest.hex())
    now = find.current(request.person.scope, digest) or digest
    effects = request.POST.get("effects", "").replace("\x00", "")[:10]
    answer = submit_item_action(verb, now, seen, given={"effects": effects}, using=DASHBOARD)
    if answer.outcome == "applied":
        return SeeOther(f"{reverse('item', args=[digest.hex()])}?did={seen.token}")
    return not_applied(request, digest, verb, answer, seen=seen, texts=texts_of(request.POST))


def reveal(request: Any, digest: bytes) -> HttpResponseBase:
    """Show one of an item's real identifiers, or its payload, after committing an audit entry about the access."""
    if not request.user.is_authenticated:
        return signed_out(request)
    texts = texts_of(request.POST)
    shown: dict[str, Any] = {"revealed_field": texts["field"]}
    with request_context(request, writes=True) as person:
        seen = expected_state(request.POST, user_id=person.user_id, verb="reveal", subject=digest.hex())
        now = find.current(person.scope, digest) or digest
        answer = actions.reveal(now, field=texts["field"], reason=seen.reason, token=seen.token)
    if answer.outcome == "applied" and seen.token is not None and texts["field"] == "payload":
        with request_context(request):
            found = actions.revealed_payload(seen.token)
        shown |= payload_shown(found)  # outside the transaction, because this may call object storage
    with request_context(request) as person:
        if answer.outcome != "applied" or seen.token is None:
            return not_applied(request, digest, "reveal", answer, seen=seen, texts=texts)
        item = overview.item(person.scope, now)
        if item is None:
            return missing(request)
        if texts["field"] != "payload":
            shown["revealed"] = actions.revealed(seen.token)
        return page(request, "item", item_context(request, item) | shown)


def payload_shown(found: RevealedPayload | None, *, most: int | None = PAYLOAD_SHOWN) -> dict[str, Any]:
    """Return the template context for a revealed payload, truncated to `most` bytes."""
    if found is None:
        return {"revealed": None}
    body, store = found.body, payload_store(DASHBOARD)
    if body is None and not isinstance(store, PostgresPayloads):
        try:
            body = store.get(tenant_id=found.tenant_id, payload_ref=found.payload_ref)
        except StoreUnreachable:
            return {"revealed": None, "unreachable": True}
    if body is None:
        return {"revealed": None, "absent": True}
    return {
        "revealed": body[:most].decode(errors="replace"),
        "size": len(body),
        "cut": most is not None and len(body) > most,
    }


def why_not_applied(answer: ActionResult, digest: bytes, given: Given, *, item: overview.Item | None) -> str:
    """Return the message for an action that was not applied. With `item`, it can say who locks it."""
    if answer.because == "locked" and item and item.state is State.CLAIMED and item.facts.target == Target.A:
        return locked_by_worker(is_stalled=item.stalled)
    return because_of(answer, digest, given)


def not_applied(
    request: PersonRequest,
    digest: bytes,
    verb: str,
    answer: ActionResult,
    *,
    seen: ExpectedState,
    texts: dict[str, str],
) -> HttpResponse:
    """Render the item's page with the reason why an action was not applied, and with the submitted text."""
    now = None if answer.because == "no_such_item" else find.current(request.person.scope, digest)
    item = None if now is None else overview.item(request.person.scope, now)
    if item is None:
        return missing(request)
    because = why_not_applied(answer, now or digest, given_to(VERBS[verb], texts), item=item)
    wrong = wrong_field(answer.because)
    context = item_context(request, item, tried=verb, fault=because, wrong=wrong, given=texts)
    newer = item.since_seen(state=seen.state, fence=seen.fence) if answer.outcome == "changed" else ()
    if answer.because == "not_seen":  # state and fence are the same
        newer = tuple(item.events[:3])
    context |= {
        **refusal_context(verb, answer),
        "because": because,
        "seen": seen,
        "newer": newer,
        "typed": orphaned_texts(texts, [*context["forms"], *filter(None, [context["close_double"]])]),
    }
    response = page(request, "item", context, status=status_of(answer))
    if answer.outcome == "busy":
        response["Retry-After"] = "2"
    return response
