"""Helpers for URLs that receive forms, such as `/work/<digest>/redrive/`. A GET redirects to the page with the form."""

import functools
from collections.abc import Callable
from typing import Concatenate
from urllib.parse import urlencode

from django.http import HttpRequest, HttpResponseBase, HttpResponseNotAllowed, HttpResponseRedirect
from django.urls import reverse

# Maps the route that receives a form to the route of the page that shows it. `page_of_form` handles object URLs.
PAGE_OF_FORM = {
    "see-to": "inbox",
    "alarms": "alarms",
    "reveal-many": "work",
    "decide": "requests",
    "hold": "job-types",
    "release_hold": "job-types",
    "approval-rule": "job-types",
    "confirm": "readiness",
    "prove": "readiness",
    "cut_over": "cut-overs",
    "switch_back": "cut-overs",
    "audit-export": "audit",
    "take": "overview",
    "assign": "overview",
    "leave": "overview",
    "reports": "reports",
    "erase": "data",
    "place-hold": "data",
    "lift-hold": "data",
    "people-add": "people-add",
    "people-invite": "people-invite",
    "people-revoke-link": "people-invite",
    "link": "link",
    "sign-out": "overview",
    "account-password": "account",
    "account-end-session": "account",
    "account-end-sessions": "account",
    "account-add-token": "account",
    "account-revoke-token": "account",
    "second-factor-renew": "account",
    "second-factor-off": "account",
    "oidc-link": "account",
}


def page_of_form(request: HttpRequest) -> str:
    """Return the URL of the page whose form posts to the requested URL, or "" if no form does."""
    match = request.resolver_match
    if match and "digest" in match.kwargs:
        return reverse("item", args=[match.kwargs["digest"]])
    name = (match and match.url_name) or ""
    if match and "report" in match.kwargs:
        return reverse("report", args=[match.kwargs["report"]])
    if match and "batch_id" in match.kwargs:
        return reverse("batch", args=[match.kwargs["batch_id"]])
    if match and "erasure_id" in match.kwargs:
        return reverse("erasure", args=[match.kwargs["erasure_id"]])
    if match and "user_id" in match.kwargs:
        return reverse("person", args=[match.kwargs["user_id"]])
    if match and "period" in match.kwargs:
        return reverse("review", args=[match.kwargs["period"]])
    if name in ("batch-new", "check-group"):  # the form's fields identify the list or inbox group that it was on
        return f"{reverse('group' if request.POST.get('of') == 'group' else 'work')}?{_list_of(request)}".rstrip("?")
    return reverse(PAGE_OF_FORM[name]) if name in PAGE_OF_FORM else ""


def _list_of(request: HttpRequest) -> str:
    left_out = ("csrfmiddlewaretoken", "position", "token", "reason", "item", "of", "verb", "again")
    fields = [*request.GET.lists(), *request.POST.lists()]
    return urlencode([(name, value) for name, values in fields if name not in left_out for value in values])


def post_only[**P](
    view: Callable[Concatenate[HttpRequest, P], HttpResponseBase],
) -> Callable[Concatenate[HttpRequest, P], HttpResponseBase]:
    """Pass only POST requests to `view`. A GET, as from a shared link or after sign-in, redirects to the form's page."""

    @functools.wraps(view)
    def inner(request: HttpRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        if request.method == "POST":
            return view(request, *args, **kwargs)
        if request.method in ("GET", "HEAD"):
            return HttpResponseRedirect(page_of_form(request))
        return HttpResponseNotAllowed(["GET", "HEAD", "POST"])

    return inner
