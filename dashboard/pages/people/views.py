"""The list of people, one person's page, and the forms that change roles, teams and accounts."""

from collections.abc import Collection, Iterator
from typing import Any, cast

from django.contrib import messages
from django.core.exceptions import BadRequest
from django.http import Http404, HttpResponse
from django.urls import reverse
from django.views.decorators.http import require_http_methods, require_safe

from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.pages.common.known_filters import UnknownFilter, accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.pages.people.access import require_recent_to_give, view_on_main
from fencewatch.dashboard.pages.people.forms import AddForm, FilterForm, GiveForm, HeldForm, ReasonForm
from fencewatch.dashboard.pages.people.tables import PeopleTable, RightsTable
from fencewatch.dashboard.pages.people.team_warnings import change_or_ask
from fencewatch.dashboard.people import directory, links, ties
from fencewatch.dashboard.people.access import TENANTS_LISTED, names_of_tenants
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.tenant_names import NoSuchTenant
from fencewatch.workitems.features.accounts import host_users
from fencewatch.workitems.features.accounts.links import REFUSALS as LINK_REFUSALS
from fencewatch.workitems.features.accounts.team_shortfalls import administered_shortfalls
from fencewatch.workitems.queries.common.reading import database_clock

PAGE_SIZE = 50
# For each reason code of fencewatch.administer: the status, and the words.
REFUSALS = {
    "not_permitted": (
        403,
        "You do not administer this tenant. Only an administrator of all tenants gives roles for all.",
    ),
    "not_signed": (403, "The database did not accept this request’s signature. Run `fencewatch doctor`."),
    "other_tenants": (403, "This affects the whole account, which also has a role outside your tenants."),
    "own_account": (403, "You cannot close your own account. Ask another administrator."),
    "own_rights": (
        403,
        (
            "Nobody gives themselves more rights, and this account counts as yours: it invited, reset or alone confirmed"
            " you, or only one of you is linked to single sign-on. Ask another administrator, or link the other account."
        ),
    ),
    "no_such_user": (422, "You administer no account with exactly this name. Invite the person instead."),
    "no_such_team": (422, "No job type names this producer team."),
    "no_such_right": (409, "One of these roles or teams has just been removed. Choose again."),
    "reason_missing": (422, "Give a reason of at most 2,000 characters. It goes into the audit log."),
    "reason_names_the_item": (422, LINK_REFUSALS["reason_names_the_item"]),
    "nothing_chosen": (422, "Choose at least one role or team."),
    "date_passed": (422, "The end date has passed. Choose tomorrow or a later day."),
    "account_closed": (409, "This account is closed. Reopen it first."),
    "managed": (409, "The identity provider manages this right. Give it by hand to set an end date."),
    "last_administrator": (409, "This is the last administrator there. First name another one, without an end date."),
    "suspended": (409, "The database is suspended. Until that ends, rights can only be removed."),
    "locked": (503, "Somebody else is changing people. Send the form again."),
}
_DONE = {
    "give": "{name} has these roles and teams now.",
    "take": "{name} no longer has these roles and teams.",
    "end": "The end date is saved.",
    "close": "The account of {name} is closed.",
    "reopen": "The account of {name} is open again.",
}


@require_safe
@view_on_main
@accepts_filters(*FilterForm.base_fields)
def people(request: PersonRequest) -> HttpResponse:
    """List the accounts that have a role in the administrator's tenants, or all for an administrator of all."""
    form = FilterForm(request.GET)
    if not form.is_valid():
        raise UnknownFilter(next(iter(form.errors)))
    asked, tenants = form.cleaned_data, directory.administered_tenants()
    try:
        tenant, no_tenant = names_of_tenants(tenants).resolve(asked["tenant"]) if asked["tenant"] else b"", ""
    except NoSuchTenant as error:
        tenant, no_tenant = b"", str(error)
    found: list[directory.Account] = []
    matches = 0
    if not no_tenant:
        found, matches = directory.accounts(
            request.person,
            search=asked["q"],
            role=asked["role"],
            tenant=tenant,
            status=asked["status"],
            after=asked["cursor"],
            limit=PAGE_SIZE + 1,
        )
    context = {
        "form": form,
        "tenants": tenants[:TENANTS_LISTED],
        # A host project signs its users in itself, so a mounted dashboard does not know when.
        "table": PeopleTable(found[:PAGE_SIZE], exclude=() if options.is_own_project() else ("last_login",)),
        "matches": matches,
        "no_tenant": no_tenant,
        "shortfalls": administered_shortfalls(),
        "without_confirmer": ties.without_confirmer(),
        "may_add": options.PEOPLE_TABLE and request.person.menu.administers_all,
        "onward": found[PAGE_SIZE - 1].username if len(found) > PAGE_SIZE else "",
        "at": database_clock(),
    }
    return page(request, "people/people", context)


@require_http_methods(["GET", "HEAD", "POST"])
@view_on_main
@accepts_filters()
def add(request: PersonRequest) -> HttpResponse:
    """Give roles by user name. An administrator of all tenants can name a host project's user who is not listed yet."""
    if request.method != "POST":
        return page(request, "people/people_add", {"give": AddForm(person=request.person)})
    if redirect := require_recent_to_give(request, back=request.path):
        return redirect
    form = AddForm(request.POST, person=request.person)
    status, fault = 422, form.fault
    if form.is_valid():
        name = form.cleaned_data["name"]
        if form.has_all and options.PEOPLE_TABLE and (user := host_users.find(name)) and user.is_active:
            host_users.upsert(user)
            name = user.copy[0]
        result = change_or_ask(
            request, lambda: directory.administer(request.person, "give", name, **form.asked()), back=request.path
        )
        if isinstance(result, HttpResponse):
            return result
        if result.outcome == "applied":
            messages.success(request, _DONE["give"].format(name=name))
            return SeeOther(reverse("person", args=[result.user_id]))
        status, fault = REFUSALS[result.because or ""]
    return page(request, "people/people_add", {"give": form, "fault": fault}, status=status)


@require_safe
@view_on_main
@accepts_filters()
def person(request: PersonRequest, user_id: int) -> HttpResponse:
    """Show one account, with the forms that change it."""
    return person_page(request, user_id)


def person_page(
    request: PersonRequest, user_id: int, extra: dict[str, Any] | None = None, status: int = 200
) -> HttpResponse:
    """Render a person's page. Raise Http404 alike for an account that is absent and for one of other tenants."""
    account = directory.account_of(request.person, user_id)
    if account is None:
        raise Http404
    context = {
        "account": account,
        "rights": RightsTable([*account.roles, *account.teams]),
        "held": HeldForm(),
        "shortfalls": administered_shortfalls(),
        "ties": ties.ties_of(user_id),
        "has_passwords": links.has_passwords(),
        "give": GiveForm(person=request.person),
        "at": database_clock(),
    }
    return page(request, "people/person", context | (extra or {}), status=status)


@post_only
@view_on_main
def change(request: PersonRequest, user_id: int) -> HttpResponse:
    """Give or take roles and teams, set their end date, or close or reopen the account, as the field `change` says."""
    what = cast(directory.Change, request.POST.get("change"))
    if what not in _DONE:
        raise BadRequest
    if user_id >= 2**63:
        raise Http404
    back = reverse("person", args=[user_id])
    if what not in ("take", "close") and (redirect := require_recent_to_give(request, back=back)):
        return redirect
    section = {"give": "give", "take": "held", "end": "held"}.get(what, "closing")
    data = request.POST.copy()
    if what == "take":
        data.pop("until", None)  # it shares its form with the end date
    form = (
        GiveForm(data, person=request.person) if what == "give" else {"held": HeldForm}.get(section, ReasonForm)(data)
    )
    account = directory.account_of(request.person, user_id)
    status, fault = 422, form.fault
    if form.is_valid():
        result = change_or_ask(
            request, lambda: directory.administer(request.person, what, user_id, **form.asked()), back=back
        )
        if isinstance(result, HttpResponse):
            return result
        if account and result.outcome == "applied":
            said = _DONE[what].format(name=account.username)
            if what == "end" and not form.cleaned_data["until"]:
                said = "These roles and teams have no end date now."
            messages.success(request, "Nothing had to change." if result.because else said)
            if what == "take" or (what == "end" and form.cleaned_data["until"]):
                after = directory.account_of(request.person, user_id)
                for sentence in _still_held(account, after, form.cleaned_data["right"]):
                    messages.warning(request, sentence)
            return SeeOther(_page_after(request, user_id))
        status, fault = REFUSALS[result.because or ""]
    if account is None:  # not raised, which would roll back the refusal's audit entry
        return page(request, "common/missing", {"own_address": ""}, status=404)
    return person_page(request, user_id, {section: form, "faults": {section: fault}}, status=status)


def _still_held(before: directory.Account, after: directory.Account | None, ticked: Collection[str]) -> Iterator[str]:
    """Yield why rights that were just taken, or given an end date, still apply or will come back."""
    changed = [right for right in (*before.roles, *before.teams) if right.key in ticked]
    narrowed = {right.role for right in changed if right.tenant}
    for right in after.roles if after else ():
        if right.role in narrowed and right.tenant is None and right.key not in ticked:
            yield f"{before.username} is still {right.role} there, through the role for all tenants."
    if groups := sorted({right.from_group for right in changed if right.from_group}):
        yield (
            f"Rights from a group come back at the next sign-in. Remove {before.username} from {', '.join(groups)} at"
            " the identity provider too."
        )


def _page_after(request: PersonRequest, user_id: int) -> str:
    """Return the URL of the nearest page that the administrator still sees after a change to this account."""
    if directory.account_of(request.person, user_id):
        return reverse("person", args=[user_id])
    return reverse("people" if directory.administered_tenants() else "overview")
