"""The payload editor, which receives every form of the action Replace. The button's `step` says what to do.

| `step`         | does                                                                       |
| `reveal`       | reveals the payload, with an audit entry, and puts it into the editor      |
| `empty`        | opens the editor without a reveal                                          |
| `compare`      | shows the faults of the text and its difference from the original          |
| `send`, `next` | replaces the item if this text was compared; `next` opens the group's next |
| `skip`         | opens the group's next item                                                |
| none           | replaces the item, as the forms of earlier releases expect                 |

A group's page sends `start` instead. A payload is only ever in the body of a POST or of its answer.
"""

from dataclasses import replace
from typing import Any
from uuid import UUID, uuid5

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.urls import reverse
from django.views.decorators.debug import sensitive_post_parameters, sensitive_variables
from django_htmx.http import HttpResponseClientRedirect
from django_htmx.middleware import HtmxDetails

from fencewatch.dashboard.pages.common.action_forms import parse_inputs, posted_fields, read_token
from fencewatch.dashboard.pages.common.context import caller_of, request_context
from fencewatch.dashboard.pages.common.rendering import SeeOther, missing, page
from fencewatch.dashboard.pages.inbox.editor_page import Editing, editor_context, replace_form
from fencewatch.dashboard.pages.inbox.payload_text import Original, original_of
from fencewatch.dashboard.pages.inbox.series import Series, advance, new_series, posted_series
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.services import actions, reveals
from fencewatch.dashboard.services.actions import ActionReport
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.operations.actions import ExpectedState
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.work import find
from fencewatch.workitems.queries.work.item import Item, read_item
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import VERBS

_NONE_LEFT = "No further item can be replaced: each was decided, waits for a second approver, or is not yours."


@sensitive_post_parameters()
@sensitive_variables()
def edit(request: HttpRequest, digest: bytes, expected: ExpectedState, *, is_request: bool) -> HttpResponse:
    """Take one step of replacing an item. `is_request`: sending asks for a second approver."""
    if "start" in request.POST:
        return _start(request)
    step, series = request.POST.get("step"), posted_series(request.POST)
    original = Original.read(request.POST.get("original", ""), digest.hex())
    editing = Editing(texts=posted_fields(request.POST), original=original, series=series)
    if step == "reveal":
        return _open(request, digest, editing, token=expected.token)
    if step == "empty":
        return _show(request, digest, editing)
    if step == "skip" and series:
        return _open_next(request, series, token=expected.token)
    editing, sends = replace(editing, expected=expected), step in ("send", "next")
    if step is None or (sends and request.POST.get("compared") == editing.fingerprint):
        return _send(request, digest, expected, editing, is_request=is_request)
    return _show(request, digest, replace(editing, is_held_back=sends))


def _start(request: HttpRequest) -> HttpResponse:
    with request_context(request) as person:
        series = new_series(person.scope, request.POST)
    subject = series.group.job_type
    token = read_token(
        request.POST["start"], user_id=person.user_id, verb="start", subject=subject, state="", fence=None
    )
    return _open_next(request, series, token=token)


def _send(
    request: HttpRequest, digest: bytes, expected: ExpectedState, editing: Editing, *, is_request: bool
) -> HttpResponse:
    send = actions.request_approval if is_request else actions.perform
    report = send(caller_of(request), "replace", digest, expected, parse_inputs(VERBS["replace"], editing.texts))
    if report.answer.outcome != "applied":
        return _show(request, digest, replace(editing, refused=report))
    if editing.series is None:
        return _leave(request, f"{reverse('item', args=[digest.hex()])}?did={expected.token}")
    series = editing.series if request.POST.get("step") == "next" else replace(editing.series, rest=())
    return _open_next(request, series, token=expected.token, done=_done(digest, report, is_request=is_request))


def _done(digest: bytes, report: ActionReport, *, is_request: bool) -> str:
    if is_request:
        return f"The replacement of {show(digest)} waits for a second approver."
    unknown = " The old item is now unknown, since it may have acted." * (report.answer.state_now == State.UNKNOWN)
    return f"Replaced {show(digest)}. A new operation is queued.{unknown} {report.message}".rstrip()


def _open_next(request: HttpRequest, series: Series, *, token: UUID | None, done: str = "") -> HttpResponse:
    """Open the next item of a series with the same reason, or return to its group."""
    with request_context(request):
        found = advance(series)
    if found is None:
        if done:
            messages.success(request, done)
        if series.rest or not done:
            messages.warning(request, _NONE_LEFT)
        return _leave(request, series.url)
    texts = posted_fields(request.POST) | {"payload": "", "operation": ""}
    return _open(request, found[0], Editing(texts=texts, series=found[1], done=done), token=token)


def _open(request: HttpRequest, digest: bytes, editing: Editing, *, token: UUID | None) -> HttpResponse:
    """Show the editor with the item's payload, if the user may both replace and reveal it. Typed text stays."""
    with request_context(request) as person:
        item = _item(person, digest)
        form = item and replace_form(item, user_id=person.user_id)[0]
        may_reveal = item and form and inbox.may_reveal_payloads(item.tenant_digest)
    if item is None or not may_reveal:
        return _show(request, digest, editing)
    # The token follows from the form's, so that a form that arrives twice is one reveal.
    token = token and uuid5(token, item.full)
    found = reveals.reveal(caller_of(request), digest, field="payload", reason=editing.texts["reason"], token=token)
    if found.answer.outcome != "applied":
        refused = ActionReport(answer=found.answer, message=refusal_message(found.answer.because))
        return _show(request, digest, replace(editing, refused=refused, tried="reveal"))
    original = original_of(found.parts["payload"], payload_hash=item.payload_hash)
    texts = {**editing.texts, "payload": editing.texts["payload"] or original.text or ""}
    return _show(request, digest, replace(editing, original=original, texts=texts))


def _show(request: Any, digest: bytes, editing: Editing) -> HttpResponse:
    with request_context(request) as person:
        item = _item(person, digest)
        if item is None:
            return missing(request)
        status = status_of(editing.refused.answer) if editing.refused else 200
        response = page(request, "inbox/editor", editor_context(request, item, editing), status=status)
    if editing.refused and editing.refused.answer.outcome == "busy":
        response["Retry-After"] = "2"
    return response


def _leave(request: HttpRequest, url: str) -> HttpResponse:
    """Go to another page with a new document, so that the revealed payloads go with the old one."""
    return HttpResponseClientRedirect(url) if HtmxDetails(request) else SeeOther(url)


def _item(person: Person, digest: bytes) -> Item | None:
    return read_item(person.scope, find.current_digest(person.scope, digest) or digest)
