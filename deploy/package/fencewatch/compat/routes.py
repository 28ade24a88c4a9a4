"""The first release's dashboard URLs and forms, so that a form left open during an upgrade can still be submitted."""

import re
from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any
from uuid import UUID, uuid5

from django.contrib import messages
from django.http import HttpRequest, HttpResponseBase, QueryDict
from django.urls import URLPattern, path, reverse

from fencewatch.compat import warn
from fencewatch.dashboard.pages.approvals.views import decide, requests
from fencewatch.dashboard.pages.batches import create
from fencewatch.dashboard.pages.common.action_forms import (
    _signature,
    expected_state,
    posted_fields,
    read_token,
    request_subject,
)
from fencewatch.dashboard.pages.common.context import caller_of, request_context
from fencewatch.dashboard.pages.common.rendering import SeeOther, missing, page
from fencewatch.dashboard.pages.inbox import views as inbox
from fencewatch.dashboard.pages.work import actions
from fencewatch.dashboard.services.actions import decide_request, perform, request_approval
from fencewatch.dashboard.services.caller import Caller
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.inbox.inbox import SHOWN

type View = Callable[..., HttpResponseBase]
type Act = Callable[[Caller, str, int, UUID], ActionResult]  # takes the user, and a selected row's key, fence and token

FILTERS = {"lying": "without_progress"}
"""The new name of each filter of `/work/`."""


def with_old_filters(view: View) -> View:
    """Wrap the dashboard's list of work items, so that it also accepts the filter names of the first release."""

    @wraps(view)
    def inner(request: HttpRequest) -> HttpResponseBase:
        for old in FILTERS.keys() & request.GET.keys():
            warn(f"/work/?{old}=", f"/work/?{FILTERS[old]}=")
            query = request.GET.copy()
            query.setlistdefault(FILTERS[old], query.pop(old))
            request.GET = query  # type: ignore[assignment]
        return view(request)

    return inner


def _ask(request: HttpRequest, digest: bytes, verb: str) -> HttpResponseBase:
    """Request two-person approval from a first-release form, whose token was signed for the old action name `ask`."""
    user_id, subject = request.user.pk or 0, request_subject(digest.hex(), verb)
    seen = expected_state(request.POST, user_id=user_id, verb="ask", subject=subject)
    if seen.token is not None:
        signature = _signature(seen.token, user_id, "request", subject, seen.state, seen.fence)
        _change_form(request, token=f"{seen.token}.{signature}")
    return actions.send_request(request, digest, verb)


def _decide(request: HttpRequest, decision: str) -> HttpResponseBase:
    """Record a second approver's decision on one or several requests, submitted through a first-release form."""
    ticks = _ticks(request.POST, "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
    form = _token(request, decision, request.POST.get("of", ""))
    if len(ticks) < 2 or form is None:
        return decide(request, decision)

    def act(caller: Caller, key: str, fence: int, token: UUID) -> ActionResult:
        return decide_request(caller, UUID(key), decision, reason=posted_fields(request.POST)["reason"], token=token)

    return _each(request, ticks, act, form=form, then=reverse("requests"))


def _group(request: HttpRequest, verb: str) -> HttpResponseBase:
    """Apply the action `verb` to the items selected in a first-release form. With an invalid token, preview a batch."""
    group, ticks = inbox.group_in(request.POST), _ticks(request.POST, "[0-9a-f]{64}")
    query = inbox._query(group)
    asks = _token(request, "ask", f"group/{query}/{verb}")
    form = asks or _token(request, verb, f"group/{query}")
    if request.method == "POST" and not ticks:
        return _refused(request, "Select at least one item.", status=422)
    if form is None:
        _change_form(request, verb=verb, of="group")
        fields = request.POST.copy()
        for name in ("token", *posted_fields(request.POST)):  # a preview would refuse them as unknown filters
            fields.pop(name, None)
        request.POST = fields  # type: ignore[assignment]
        return create.new(request)

    def act(caller: Caller, key: str, fence: int, token: UUID) -> ActionResult:
        state, digest = "queued" if group.first_run else "quarantined", bytes.fromhex(key)
        seen = ExpectedState(state=state, fence=fence, reason=posted_fields(request.POST)["reason"], token=token)
        return (request_approval if asks else perform)(caller, verb, digest, seen).answer

    return _each(request, ticks, act, form=form, then=f"{reverse('group')}?{query}")


def _each(request: Any, ticks: dict[str, int], act: Act, *, form: UUID, then: str) -> HttpResponseBase:
    """Call `act` for each row selected in a form (`ticks`), each in its own transaction. Resubmitting is harmless."""
    answers = [act(caller_of(request), key, fence, uuid5(form, f"{key}:{fence}")) for key, fence in ticks.items()]
    others = [answer for answer in answers if answer.outcome != "applied"]
    reasons = " ".join(dict.fromkeys(refusal_message(answer.because) for answer in others))
    if all(answer.because in ("no_such_item", "no_such_request") for answer in answers):
        with request_context(request):
            return missing(request)
    if others == answers:
        return _refused(request, reasons, status=status_of(others[0]))
    text = f"Done for {len(answers) - len(others)} of {len(answers)}. {reasons}"
    messages.add_message(request, messages.WARNING if others else messages.SUCCESS, text.strip())
    return SeeOther(then)


def _refused(request: Any, text: str, *, status: int) -> HttpResponseBase:
    with request_context(request):
        return page(request, "batches/batch_refused", {"why": text}, status=status)


def _ticks(data: QueryDict, key: str) -> dict[str, int]:
    found = (re.fullmatch(rf"({key}):([0-9]{{1,18}})", text) for text in data.getlist("item")[:SHOWN])
    return {tick[1]: int(tick[2]) for tick in found if tick}


def _token(request: HttpRequest, verb: str, subject: str) -> UUID | None:
    text = request.POST.get("token", "")
    return read_token(text, user_id=request.user.pk or 0, verb=verb, subject=subject, state="", fence=None)


def _change_form(request: HttpRequest, **fields: str) -> None:
    form = request.POST.copy()
    form.update(fields)
    request.POST = form  # type: ignore[assignment]


def _of_group(verb: str) -> View:
    return lambda request: _group(request, verb)


ROUTES: dict[str, tuple[View, str, str]] = {
    "approvals/": (requests, "requests", "requests/"),
    "approvals/<decision:decision>/": (_decide, "decide", "requests/<decision>/"),
    "work/<digest:digest>/ask/<verb:verb>/": (_ask, "request", "work/<digest>/request/<verb>/"),
    **{
        f"inbox/items/{verb}/": (_of_group(verb), "batch-new", "batches/new/")
        for verb in ("check", "approve", "reject")
    },
}
"""For each old route: its view, and the name and path of the new route."""


def spelled(route: str) -> str:
    """Format a route as a URL path, without Django's converter names."""
    return "/" + re.sub(r"<\w+:", "<", route)


def patterns() -> Iterable[URLPattern]:
    """Return the first release's URL patterns. They must precede the current ones, since `reverse` prefers the last."""
    return [path(old, _warns(view, old, new), name=name) for old, (view, name, new) in ROUTES.items()]


def _warns(view: View, old: str, new: str) -> View:
    def inner(request: HttpRequest, **parts: Any) -> HttpResponseBase:
        warn(spelled(old), spelled(new))
        return view(request, **parts)

    return inner
