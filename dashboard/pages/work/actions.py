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
from fencewatch.dashboard.pages.common.context import caller_of, request_context
from fencewatch.dashboard.pages.common.rendering import SeeOther, missing, page
from fencewatch.dashboard.pages.inbox import editor
from fencewatch.dashboard.pages.inbox.payload_text import PAYLOAD_SHOWN
from fencewatch.dashboard.pages.work.item_page import item_context
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services import actions
from fencewatch.dashboard.services.actions import Acted, Revealed
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.operations.actions import ExpectedState
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.work import find
from fencewatch.workitems.queries.work.item import Item, read_item
from fencewatch.workitems.verbs import CLOSE_DOUBLE, VERBS


@post_only
def act(request: HttpRequest, digest: bytes, verb: str) -> HttpResponse:
    """Handle the form for the operator action `verb` on an item: either reveal a hidden value or change the item."""
    caller, texts = caller_of(request), texts_of(request.POST)
    seen = expected_state(request.POST, user_id=caller.user_id, verb=verb, subject=digest.hex())
    if verb == "reveal":
        return _reveal(request, digest, seen, field=texts["field"])
    if verb == "replace":
        return editor.edit(request, digest, seen, is_request=False)
    acted = actions.perform(caller, verb, digest, seen, given_to(VERBS[verb], texts))
    return _response(request, digest, verb, acted, seen)


@post_only
def send_request(request: HttpRequest, digest: bytes, verb: str) -> HttpResponse:
    """Request a second approver for an action that needs two-person approval."""
    caller, subject = caller_of(request), request_subject(digest.hex(), verb)
    seen = expected_state(request.POST, user_id=caller.user_id, verb="request", subject=subject)
    if verb == "replace":
        return editor.edit(request, digest, seen, is_request=True)
    acted = actions.request_approval(caller, verb, digest, seen, given_to(VERBS[verb], texts_of(request.POST)))
    return _response(request, digest, verb, acted, seen)


def close_double(request: HttpRequest, digest: bytes) -> HttpResponseBase:
    """Mark an item's duplicate effect as dealt with, unless the number of effects changed since the page loaded."""
    return act(request, digest, CLOSE_DOUBLE.code)


def _reveal(request: Any, digest: bytes, seen: ExpectedState, *, field: str) -> HttpResponse:
    found = actions.reveal(caller_of(request), digest, field=field, reason=seen.reason, token=seen.token)
    if found.answer.outcome != "applied":
        refused = Acted(answer=found.answer, message=refusal_message(found.answer.because))
        return _response(request, digest, "reveal", refused, seen)
    with request_context(request) as person:
        item = _item(person, digest)
        if item is None:
            return missing(request)
        return page(request, "work/item", item_context(request, item) | {"revealed_field": field} | _shown(found))


def _shown(found: Revealed) -> dict[str, Any]:
    """Return the template context for a revealed value, which is cut after PAYLOAD_SHOWN bytes."""
    if found.value is None:
        why = {"unreachable": found.is_unreachable, "absent": found.is_absent, "misconfigured": found.misconfigured}
        return {"revealed": None, **why}
    size = len(found.value)
    return {"revealed": found.value[:PAYLOAD_SHOWN].decode(errors="replace"), "size": size, "cut": size > PAYLOAD_SHOWN}


def _response(request: Any, digest: bytes, verb: str, acted: Acted, seen: ExpectedState) -> HttpResponse:
    """Redirect to the item after an applied action. Otherwise render its page with the cause and the submitted text."""
    answer, texts = acted.answer, texts_of(request.POST)
    if answer.outcome == "applied":
        return SeeOther(f"{reverse('item', args=[digest.hex()])}?did={seen.token}")
    with request_context(request) as person:
        item = None if answer.because == "no_such_item" else _item(person, digest)
        if item is None:
            return missing(request)
        wrong = wrong_field(answer.because)
        context = item_context(request, item, tried=verb, fault=acted.message, wrong=wrong, given=texts)
        newer = item.since_seen(state=seen.state, fence=seen.fence) if answer.outcome == "changed" else ()
        if answer.because == "not_seen":  # state and fence are the same
            newer = tuple(item.events[:3])
        context |= {
            **refusal_context(verb, answer),
            "because": acted.message,
            "seen": seen,
            "newer": newer,
            "typed": orphaned_texts(texts, [*context["forms"], *filter(None, [context["close_double"]])]),
        }
        response = page(request, "work/item", context, status=status_of(answer))
    if answer.outcome == "busy":
        response["Retry-After"] = "2"
    return response


def _item(person: Person, digest: bytes) -> Item | None:
    return read_item(person.scope, find.current(person.scope, digest) or digest)
