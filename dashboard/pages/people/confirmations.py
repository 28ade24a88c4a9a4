"""The views in which administrators and auditors confirm accounts, and an administrator corrects an address."""

from typing import Any

from django import forms
from django.contrib import messages
from django.http import Http404, HttpResponse
from django.urls import reverse
from django.views.decorators.http import require_http_methods, require_safe

from fencewatch.dashboard.pages.common.action_forms import posted_text
from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.pages.people.access import require_recent_to_give, view_on_main
from fencewatch.dashboard.pages.people.forms import ReasonForm
from fencewatch.dashboard.pages.people.tables import WaitingTable
from fencewatch.dashboard.pages.people.views import person_page
from fencewatch.dashboard.people import directory, ties
from fencewatch.dashboard.people.signed_calls import signed_call
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.workitems.features.accounts.links import REFUSALS

LISTED = 500
_STATUS = dict.fromkeys(("not_permitted", "other_tenants", "not_independent", "own_email"), 403)
_STATUS |= dict.fromkeys(("suspended", "changed_meanwhile"), 409)


class ConfirmForm(ReasonForm):
    """How the holder was checked, and the account's newest event that the page showed."""

    seen = forms.IntegerField(required=False, min_value=0, max_value=2**63 - 1)


class EmailForm(ReasonForm):
    """An account's right address, or none."""

    email = forms.EmailField(required=False, max_length=254)


@require_safe
@view_on_main
@accepts_filters()
def waiting(request: PersonRequest) -> HttpResponse:
    """List the accounts of an administrator's or auditor's tenants that wait for a confirmation."""
    found = ties.waiting(limit=LISTED + 1)
    context = {
        "table": WaitingTable(found[:LISTED]),
        "is_cut": len(found) > LISTED,
        "without_confirmer": ties.without_confirmer(),
    }
    return page(request, "people/people_confirm", context)


@require_http_methods(["GET", "HEAD", "POST"])
@view_on_main
@accepts_filters()
def confirm(request: PersonRequest, user_id: int) -> HttpResponse:
    """Show who invited, reset and confirmed an account, and confirm that the right person holds it."""
    found = ties.ties_of(user_id)
    if found is None:
        raise Http404
    context: dict[str, Any] = {"ties": found}
    if request.method != "POST":
        return page(request, "people/person_confirm", context)
    if redirect := require_recent_to_give(request, back=request.path):
        return redirect
    form = ConfirmForm(request.POST)
    context["confirm_reason"] = posted_text(request.POST, "reason")
    if not form.is_valid():
        return page(request, "people/person_confirm", context | {"fault": form.fault}, status=422)
    (because,) = signed_call("confirm_person", form.cleaned_data | {"user_id": user_id}, user_id=request.person.user_id)
    if because:
        return page(
            request, "people/person_confirm", context | {"fault": REFUSALS[because]}, status=_STATUS.get(because, 422)
        )
    messages.success(request, f"You have confirmed the account {found.username}.")
    return SeeOther(reverse("people-confirm"))


@post_only
@view_on_main
def correct_email(request: PersonRequest, user_id: int) -> HttpResponse:
    """Replace or remove an account's e-mail address."""
    if directory.account_of(request.person, user_id) is None:
        raise Http404
    if redirect := require_recent_to_give(request, back=reverse("person", args=[user_id])):
        return redirect
    form = EmailForm(request.POST)
    status, fault = 422, form.fault
    if form.is_valid():
        asked = form.cleaned_data | {"user_id": user_id}
        (because,) = signed_call("correct_email", asked, user_id=request.person.user_id)
        if not because:
            messages.success(request, "The address is saved." if asked["email"] else "The account has no address now.")
            return SeeOther(reverse("person", args=[user_id]))
        status, fault = _STATUS.get(because, 422), REFUSALS[because]
    return person_page(request, user_id, {"correcting": form, "faults": {"email": fault}}, status=status)
