"""Views that ask for a code at sign-in, and that set up, renew and remove the user's own second factor."""

import contextlib
from collections.abc import Iterator
from typing import Any, cast

import segno
from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.urls import reverse
from django.utils.safestring import mark_safe
from django.views.decorators.debug import sensitive_post_parameters, sensitive_variables
from django.views.decorators.http import require_http_methods

from fencewatch.dashboard.pages.common.context import request_context
from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.people import second_factor, sign_in_flow, totp, user_sessions
from fencewatch.dashboard.people.second_factor import Refused
from fencewatch.dashboard.people.sign_in import is_known_browser
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.workitems.features.cluster.sharding import metadata_sync

NEW_SEED = "fencewatch_new_seed"  # session key: the encrypted seed of a set-up that no code has confirmed yet


@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
def code(request: HttpRequest) -> HttpResponse:
    """Ask a user who has passed the first step for a code, and then sign them in."""
    pending = sign_in_flow.pending_of(request)
    if pending is None:
        return sign_in_flow.start_again(request)
    name = pending.user.get_username()
    context = {"name": name, "cancel": pending.next_url if request.user.is_authenticated else reverse("sign-in")}
    if request.method != "POST":
        return page(request, "second_factor/sign_in_code", context)
    try:
        codes_left = second_factor.use_code(
            pending.user.pk, request.POST.get("code", ""), is_known_browser=is_known_browser(request, name)
        )
    except Refused as error:
        return _refused(request, "second_factor/sign_in_code", context, error)
    response = sign_in_flow.finish(request, pending)
    if codes_left is not None:
        left = f"{codes_left} {'is' if codes_left == 1 else 'are'} left"
        messages.warning(request, f"You used a recovery code, and {left}. You can get new ones on your account page.")
    return response


@sensitive_post_parameters()
@sensitive_variables()
@require_http_methods(["GET", "HEAD", "POST"])
def set_up(request: HttpRequest) -> HttpResponse:
    """Show a new seed, and make it the user's second factor once they enter one of its codes."""
    back = sign_in_flow.local_url(request, request.GET.get("next") or reverse("account"))
    if redirect := _unless_recent(request, back=request.get_full_path()):
        return redirect
    user_id = cast(int, request.user.pk)
    if request.method == "POST" and NEW_SEED not in request.session:  # a reload must not look like a failure
        return SeeOther(reverse("account"))
    sealed = bytes.fromhex(request.session.setdefault(NEW_SEED, totp.new_sealed_seed(user_id).hex()))
    seed = cast(bytes, totp.unseal(sealed, user_id))  # a session does not outlive the secret key
    qr_code = segno.make_qr(totp.uri_of(seed, username=request.user.get_username()), error="m")
    context = {
        "qr_code": mark_safe(qr_code.svg_inline(dark="#000", light="#fff", omitsize=True)),  # noqa: S308  # only paths
        "key": totp.key_of(seed),
        "name": request.user.get_username(),
        "replaces": second_factor.factor_of(user_id) is not None,
        "is_forced": sign_in_flow.must_set_up(request),
    }
    if request.method != "POST":
        return page(request, "second_factor/second_factor", context)
    try:
        with _changing(request):
            with request_context(request, writes=True):
                codes = second_factor.switch_on(user_id, sealed, request.POST.get("code", ""))
            del request.session[NEW_SEED]
            user_sessions.end_others(request)
    except Refused as error:
        return _refused(request, "second_factor/second_factor", context, error)
    return _recovery_codes(request, codes, back=back, is_new_factor=True)


@post_only
@sensitive_variables()
def renew(request: HttpRequest) -> HttpResponse:
    """Replace the user's recovery codes, and show the new ones."""
    if redirect := _unless_recent(request):
        return redirect
    try:
        with _changing(request), request_context(request, writes=True) as person:
            codes = second_factor.renew_recovery_codes(person.user_id)
    except Refused as error:
        messages.error(request, str(error))
        return SeeOther(reverse("account"))
    return _recovery_codes(request, codes, back=reverse("account"), is_new_factor=False)


@post_only
def switch_off(request: HttpRequest) -> HttpResponse:
    """Remove the user's second factor, unless a role requires it."""
    if redirect := _unless_recent(request):
        return redirect
    try:
        with _changing(request), request_context(request, writes=True) as person:
            second_factor.switch_off(person.user_id)
    except Refused as error:
        messages.error(request, str(error))
    else:
        messages.success(request, "Your second factor is off.")
    return SeeOther(reverse("account"))


def _unless_recent(request: HttpRequest, *, back: str = "") -> HttpResponse | None:
    return sign_in_flow.require_recent(request, back=back or f"{reverse('account')}#second-factor")


@contextlib.contextmanager
def _changing(request: HttpRequest) -> Iterator[None]:
    """Run the block on the shard `main`, and then sync the others. Raises: Refused."""
    with second_factor.on_main():
        yield
    if faults := metadata_sync.sync(role="accounts", seconds=second_factor.SECONDS):
        messages.warning(request, metadata_sync.not_yet(faults))


def _recovery_codes(request: HttpRequest, codes: list[str], *, back: str, is_new_factor: bool) -> HttpResponse:
    context = {"codes": codes, "back": back, "is_new_factor": is_new_factor, "name": request.user.get_username()}
    return page(request, "second_factor/recovery_codes", context)


def _refused(request: HttpRequest, name: str, context: dict[str, Any], error: Refused) -> HttpResponse:
    response = page(request, name, context | {"error": str(error), "own_address": ""}, status=error.status)
    if error.seconds:
        response["Retry-After"] = str(error.seconds)
    return response
