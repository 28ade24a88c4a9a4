"""The button that closes a double effect."""

from django.http import HttpResponse
from django.urls import reverse

from fencewatch.dashboard.pages.common.action_forms import seen_by, texts_of
from fencewatch.dashboard.pages.work.actions import SeeOther, not_applied
from fencewatch.dashboard.people.access import PersonRequest, operator_view
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.workitems.operations.actions import press_on_item
from fencewatch.workitems.queries import find as finding
from fencewatch.workitems.verbs import CLOSE_DOUBLE


@post_only
@operator_view
def close(request: PersonRequest, digest: bytes) -> HttpResponse:
    """Close the double effect of an item, if it has as many effects as the page showed."""
    verb = CLOSE_DOUBLE.code
    seen = seen_by(request.POST, user_id=request.person.user_id, verb=verb, subject=digest.hex())
    now = finding.current(request.person.scope, digest) or digest
    effects = request.POST.get("effects", "").replace("\x00", "")[:10]
    answer = press_on_item(verb, now, seen, given={"effects": effects}, using="default")
    if answer.outcome == "applied":
        return SeeOther(f"{reverse('item', args=[digest.hex()])}?did={seen.token}")
    return not_applied(request, digest, verb, answer, seen=seen, texts=texts_of(request.POST))
