"""Middleware for read replicas, which records in each form how fresh the data on its page was."""

from dataclasses import asdict
from typing import Any

from django.conf import settings
from django.core.signing import BadSignature, Signer
from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.utils import timezone

from fencewatch.dashboard.middleware import Middleware
from fencewatch.dashboard.pages.common.action_forms import posted_fields, text_to_copy
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people.sessions import ACTED_AT
from fencewatch.dashboard.people.sources import ReadPolicy, Source, StaleForm, using_policy
from fencewatch.dashboard.templatetags.sources import read_from
from fencewatch.workitems.conf import options
from fencewatch.workitems.features.cluster.replicas.positions import with_replica
from fencewatch.workitems.operations.messages import refusal_message

CLOCKS_DIFFER_SECONDS = 10  # tolerated clock skew between web hosts
_SEARCH = "/work/find/"  # the search uses POST but changes nothing
# Every POST form contains this field. User input cannot imitate it, because templates escape `<`.
_CSRF = b'<input type="hidden" name="csrfmiddlewaretoken"'


class ReplicaPositions(Middleware):
    """Middleware that decides whether a request may read from a replica, and records in forms what was read.

    It sets the request's `ReadPolicy`, and creates `request.sources`, in which each transaction notes the server and
    WAL position that it read. These positions are signed and added to every POST form of the page.
    """

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        sources: dict[str, Source] = {}
        request.sources = sources  # type: ignore[attr-defined]
        if not with_replica() or settings.SESSION_COOKIE_NAME not in request.COOKIES:
            return self.get_response(request)
        since_action = timezone.now().timestamp() - request.session.get(ACTED_AT, 0)
        acts = request.method == "POST" and request.user.is_authenticated and not request.path.endswith(_SEARCH)
        policy = ReadPolicy(
            sources=sources,
            allows_lag=since_action > options.REPLICA_LAG_SECONDS + CLOCKS_DIFFER_SECONDS,
            is_post=request.method == "POST",
            seen=_submitted_positions(request) if acts else None,
            is_action=acts and "token" in request.POST,  # only forms for fencewatch.act have a token
        )
        with using_policy(policy):
            response = self.get_response(request)
        if sources:
            response["Fencewatch-Source"] = read_from(sources)
        if isinstance(response, HttpResponse) and response.get("Content-Type", "").startswith("text/html"):
            response.content = response.content.replace(_CSRF, _field(request, dict(sources)) + _CSRF)
        return response

    def process_exception(self, request: HttpRequest, exception: Exception) -> HttpResponse | None:
        if not isinstance(exception, StaleForm):
            return None
        context = {"why": refusal_message(str(exception)), "typed": text_to_copy(posted_fields(request.POST), ())}
        return page(request, "common/old_form", context, status=409)


def _signer(request: HttpRequest) -> Signer:
    return Signer(salt=f"fencewatch.position.{request.user.pk}")


def _field(request: HttpRequest, sources: dict[str, Source]) -> bytes:
    seen = {name: asdict(one.position) | {"at": one.position.at.isoformat()} for name, one in sources.items()}
    return f'<input type="hidden" name="position" value="{_signer(request).sign_object(seen, compress=True)}">'.encode()


def _submitted_positions(request: HttpRequest) -> dict[str, dict[str, Any]] | None:
    """Return the WAL positions, by shard, at which the submitted form's page was read.

    Return {} if the form's positions are missing or forged. Return None if the page read no shard that has a replica.
    """
    try:
        return _signer(request).unsign_object(request.POST.get("position", "")) or None
    except BadSignature:
        return {}
