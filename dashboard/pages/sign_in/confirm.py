"""The page on which a signed-in user proves again who they are, before a sensitive change or action."""

from typing import cast
from urllib.parse import urlencode

from django.conf import settings
from django.contrib.auth import authenticate
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import reverse
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods

from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people import identities, sign_in_flow
from fencewatch.dashboard.people.sign_in import RetryLater


@sensitive_post_parameters()
@require_http_methods(["GET", "HEAD", "POST"])
def confirm(request: HttpRequest) -> HttpResponse:
    """Ask for the password, or send a user of single sign-on to their provider. Then return to `next`."""
    back = sign_in_flow.local_url(request, request.POST.get("next") or request.GET.get("next", ""))
    if settings.OIDC and identities.is_linked(cast(int, request.user.pk)):
        return HttpResponseRedirect(f"{reverse('oidc-confirm')}?{urlencode({'next': back}, safe='/')}")
    name = request.user.get_username()
    context = {"next": back, "name": name}
    if request.method != "POST":
        return page(request, "sign_in/confirm_sign_in", context)
    try:
        user = authenticate(request, username=name, password=request.POST.get("password", ""))
    except RetryLater as error:
        response = page(request, "sign_in/confirm_sign_in", context | {"error": str(error)}, status=error.status)
        response["Retry-After"] = str(error.seconds)
        return response
    if user is None or user.pk != request.user.pk:
        return page(request, "sign_in/confirm_sign_in", context | {"error": "Wrong password."}, status=422)
    return sign_in_flow.start(request, user, method="password", next_url=back)
