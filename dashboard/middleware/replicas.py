"""Where there are replicas: each page says what it was read from, and each form carries the position of its page."""

from dataclasses import asdict
from typing import Any

from django.conf import settings
from django.core.signing import BadSignature, Signer
from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.utils import timezone

from fencewatch.dashboard.middleware import GetResponse
from fencewatch.dashboard.pages.common.action_forms import lost_texts, texts_of
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people.sessions import ACTED_AT
from fencewatch.dashboard.people.sources import OldForm, Source, Terms, during
from fencewatch.dashboard.templatetags.sources import read_from
from fencewatch.workitems.cluster.replicas.positions import with_replica
from fencewatch.workitems.operations.messages import refusal_message

CLOCKS_DIFFER_SECONDS = 10  # those of web hosts
_SEARCH = "/work/find/"  # it is sent by POST, and acts on nothing
# Each form that is sent by POST has this. No text of other people can look like it, since templates escape `<`.
_CSRF = b'<input type="hidden" name="csrfmiddlewaretoken"'


class Positions:
    """Middleware. It gives each request `sources`, which the contexts fill: what was read of which database."""

    def __init__(self, get_response: GetResponse) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        sources: dict[str, Source] = {}
        request.sources = sources  # type: ignore[attr-defined]
        if not with_replica() or settings.SESSION_COOKIE_NAME not in request.COOKIES:
            return self.get_response(request)
        since_action = timezone.now().timestamp() - request.session.get(ACTED_AT, 0)
        acts = request.method == "POST" and request.user.is_authenticated and not request.path.endswith(_SEARCH)
        terms = Terms(
            sources=sources,
            allows_lag=since_action > settings.REPLICA_LAG_SECONDS + CLOCKS_DIFFER_SECONDS,
            is_post=request.method == "POST",
            seen=_seen_by(request) if acts else None,
            is_verb=acts and "token" in request.POST,  # a token is for fencewatch.act
        )
        with during(terms):
            response = self.get_response(request)
        if sources:
            response["Fencewatch-Source"] = read_from(sources)
        if isinstance(response, HttpResponse) and response.get("Content-Type", "").startswith("text/html"):
            response.content = response.content.replace(_CSRF, _field(request, dict(sources)) + _CSRF)
        return response

    def process_exception(self, request: HttpRequest, exception: Exception) -> HttpResponse | None:
        if not isinstance(exception, OldForm):
            return None
        context = {"why": refusal_message(str(exception)), "typed": lost_texts(texts_of(request.POST), ())}
        return page(request, "old_form", context, status=409)


def _signer(request: HttpRequest) -> Signer:
    return Signer(salt=f"fencewatch.position.{request.user.pk}")


def _field(request: HttpRequest, sources: dict[str, Source]) -> bytes:
    seen = {name: asdict(one.position) | {"at": one.position.at.isoformat()} for name, one in sources.items()}
    return f'<input type="hidden" name="position" value="{_signer(request).sign_object(seen, compress=True)}">'.encode()


def _seen_by(request: HttpRequest) -> dict[str, dict[str, Any]] | None:
    """The positions in a form. Empty: they are missing or forged. None: its page read no database with a replica."""
    try:
        return _signer(request).unsign_object(request.POST.get("position", "")) or None
    except BadSignature:
        return {}
