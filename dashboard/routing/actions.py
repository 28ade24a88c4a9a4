"""Addresses of forms, such as `/work/<digest>/redrive/`. A GET redirects to the page with the form."""

import functools
from collections.abc import Callable
from typing import Concatenate
from urllib.parse import urlencode

from django.http import HttpRequest, HttpResponseBase, HttpResponseNotAllowed, HttpResponseRedirect
from django.urls import reverse

# The page with the form, by the name of the form's address. Forms for one item are on the item's page.
PAGE_OF_FORM = {
    "see-to": "inbox",
    "decide": "requests",
    "hold": "job-types",
    "release_hold": "job-types",
    "confirm": "readiness",
    "prove": "readiness",
    "cut_over": "cut-overs",
    "switch_back": "cut-overs",
    "audit-export": "audit",
    "take": "overview",
    "leave": "overview",
    "reports": "reports",
    "erase": "data",
    "place-hold": "data",
    "lift-hold": "data",
    "sign-out": "overview",
}


def page_of_form(request: HttpRequest) -> str:
    """The address of the page with the form that is sent here; empty if no form is sent here."""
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
    if name == "batch-new":  # the form names the list or the group that it stands beside
        return f"{reverse('group' if request.POST.get('of') == 'group' else 'work')}?{_list_of(request)}".rstrip("?")
    return reverse(PAGE_OF_FORM[name]) if name in PAGE_OF_FORM else ""


def _list_of(request: HttpRequest) -> str:
    left_out = ("csrfmiddlewaretoken", "position", "item", "of", "verb", "again")
    return urlencode(
        [(name, value) for name, values in request.POST.lists() if name not in left_out for value in values]
    )


def post_only[**P](
    view: Callable[Concatenate[HttpRequest, P], HttpResponseBase],
) -> Callable[Concatenate[HttpRequest, P], HttpResponseBase]:
    """Let only a POST reach `view`. A GET comes from a shared link or a sign-in, and must not change anything."""

    @functools.wraps(view)
    def inner(request: HttpRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        if request.method == "POST":
            return view(request, *args, **kwargs)
        if request.method in ("GET", "HEAD"):
            return HttpResponseRedirect(page_of_form(request))
        return HttpResponseNotAllowed(["GET", "HEAD", "POST"])

    return inner
