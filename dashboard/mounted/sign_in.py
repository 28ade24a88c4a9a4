"""Signing out, and signing in again, in a host project.

Both answer with a page. A redirect could lead on to another site, which the Content Security Policy forbids a form.
"""

from django.http import HttpRequest, HttpResponse
from django.urls import reverse
from django.views.decorators.http import require_http_methods

from fencewatch.dashboard.people.sign_in_flow import local_url
from fencewatch.dashboard.people.signed_out import sign_in_url
from fencewatch.dashboard.templating import render
from fencewatch.version import __version__


def sign_out(request: HttpRequest, back: str = "") -> HttpResponse:
    """End the host project's session, and offer its sign-in page. With `back`, go there at once."""
    request.ends_host_session = True  # type: ignore[attr-defined]
    url = sign_in_url(request, back=back or reverse("overview"))
    response = render(request, "dashboard/sign_in/signed_out.html", {"version": __version__, "url": url})
    if back:
        response["Refresh"] = f"0; url={url}"
    return response


@require_http_methods(["GET", "HEAD", "POST"])
def confirm(request: HttpRequest) -> HttpResponse:
    """Ask for a new sign-in. It begins with a sign-out, because many sign-in pages let a signed-in user straight pass."""
    back = local_url(request, request.POST.get("next") or request.GET.get("next", ""))
    if request.method == "POST":
        return sign_out(request, back)
    return render(request, "dashboard/sign_in/sign_in_again.html", {"version": __version__, "next": back})
