"""Views that receive the action forms of an item's page."""

from typing import Any

from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.urls import reverse

from fencewatch.dashboard.pages.common import follow_ups, worker_exit
from fencewatch.dashboard.pages.common.action_forms import (
    expected_state,
    parse_inputs,
    posted_fields,
    refusal_context,
    request_subject,
    text_to_copy,
    wrong_field,
)
from fencewatch.dashboard.pages.common.context import caller_of, request_context
from fencewatch.dashboard.pages.common.rendering import SeeOther, missing, page
from fencewatch.dashboard.pages.inbox import editor
from fencewatch.dashboard.pages.inbox.payload_text import PAYLOAD_SHOWN
from fencewatch.dashboard.pages.work.item_page import item_context
from fencewatch.dashboard.pages.work.revealed import revealed_context
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services import actions, reveals
from fencewatch.dashboard.services.actions import ActionReport
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.operations.actions import ExpectedState
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.work import find
from fencewatch.workitems.queries.work.item import Item, read_item
from fencewatch.workitems.verbs import CLOSE_DOUBLE, VERBS
from fencewatch.workitems.verbs.on_call import RERUNS


@post_only
def act(request: HttpRequest, digest: bytes, verb: str) -> HttpResponse:
    """Handle the form for the operator action `verb` on an item: either reveal a hidden value or change the item."""
    caller, fields = caller_of(request), posted_fields(request.POST)
    expected = expected_state(request.POST, user_id=caller.user_id, verb=verb, subject=digest.hex())
    if verb == "reveal":
        return _reveal(request, digest, expected, field=None if fields["field"] == "all" else fields["field"])
    if verb == "replace":
        return editor.edit(request, digest, expected, is_request=False)
    fields, then = follow_ups.split(verb, fields, state=expected.state)
    report = _unconfirmed_exit(request, digest, then or verb, expected) or actions.perform(
        caller, verb, digest, expected, parse_inputs(VERBS[verb], fields)
    )
    if then and (following := actions.expected_after(report.answer, expected, then)):
        report = actions.perform_or_request(caller, then, digest, following)
        return _redirect_or_explain(request, digest, then, report, following, after=verb)
    return _redirect_or_explain(request, digest, verb, report, expected)


@post_only
def send_request(request: HttpRequest, digest: bytes, verb: str) -> HttpResponse:
    """Request a second approver for an action that needs two-person approval."""
    caller, subject = caller_of(request), request_subject(digest.hex(), verb)
    expected = expected_state(request.POST, user_id=caller.user_id, verb="request", subject=subject)
    if verb == "replace":
        return editor.edit(request, digest, expected, is_request=True)
    report = _unconfirmed_exit(request, digest, verb, expected) or actions.request_approval(
        caller,
        verb,
        digest,
        expected,
        parse_inputs(VERBS[verb], follow_ups.split(verb, posted_fields(request.POST))[0]),
    )
    return _redirect_or_explain(request, digest, verb, report, expected)


def close_double(request: HttpRequest, digest: bytes) -> HttpResponseBase:
    """Mark an item's duplicate effect as dealt with, unless the number of effects changed since the page loaded."""
    return act(request, digest, CLOSE_DOUBLE.code)


def _unconfirmed_exit(request: Any, digest: bytes, verb: str, expected: ExpectedState) -> ActionReport | None:
    """Return the refusal of a redrive that lacks its confirmation. The database refuses a stale or invalid form."""
    if verb not in RERUNS or expected.token is None or not worker_exit.may_be_missing(request):
        return None
    with request_context(request) as person:
        item = _current_item(person, digest)
        if item is None or item.fence != expected.fence or not worker_exit.is_asked_for_item(request, item):
            return None
    return ActionReport(answer=worker_exit.NOT_CONFIRMED, message=refusal_message(worker_exit.NOT_CONFIRMED.because))


def _reveal(request: Any, digest: bytes, expected: ExpectedState, *, field: str | None) -> HttpResponse:
    found = reveals.reveal(
        caller_of(request), digest, field=field, reason=expected.reason, token=expected.token, limit=PAYLOAD_SHOWN
    )
    if found.answer.outcome != "applied":
        refused = ActionReport(answer=found.answer, message=refusal_message(found.answer.because))
        return _redirect_or_explain(request, digest, "reveal", refused, expected)
    with request_context(request) as person:
        item = _current_item(person, digest)
        if item is None:
            return missing(request)
        return page(request, "work/item", item_context(request, item) | revealed_context(request, item, found))


def _redirect_or_explain(
    request: Any, digest: bytes, verb: str, report: ActionReport, expected: ExpectedState, *, after: str = ""
) -> HttpResponse:
    """Redirect to the item after an applied action. Otherwise render its page with the cause and the submitted text.

    `after` is the action of the same form that was applied before this one.
    """
    answer, fields = report.answer, posted_fields(request.POST)
    if answer.outcome == "applied":
        return SeeOther(f"{reverse('item', args=[digest.hex()])}?did={expected.token}")
    with request_context(request) as person:
        item = None if answer.because == "no_such_item" else _current_item(person, digest)
        if item is None:
            return missing(request)
        wrong = wrong_field(answer.because)
        context = item_context(request, item, tried=verb, fault=report.message, wrong=wrong, submitted=fields)
        newer = item.since_seen(state=expected.state, fence=expected.fence) if answer.outcome == "changed" else ()
        if answer.because == "not_seen":  # state and fence are the same
            newer = tuple(item.events[:3])
        context |= {
            **refusal_context(verb, answer),
            "because": report.message,
            "expected": expected,
            "done_before": after,
            "newer": newer,
            "typed": text_to_copy(fields, [*context["forms"], *filter(None, [context["close_double"]])]),
        }
        response = page(request, "work/item", context, status=status_of(answer))
    if answer.outcome == "busy":
        response["Retry-After"] = "2"
    return response


def _current_item(person: Person, digest: bytes) -> Item | None:
    return read_item(person.scope, find.current_digest(person.scope, digest) or digest)
