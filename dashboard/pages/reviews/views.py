"""Views of reviews. Each shard has its own log, and so its own reviews."""

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice
from typing import Any

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, HttpResponseBase, StreamingHttpResponse
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.audit.export import export_slot
from fencewatch.dashboard.pages.audit.views import NOT_EXPORTED, forbidden
from fencewatch.dashboard.pages.common.action_forms import posted_text
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view, request_context
from fencewatch.dashboard.pages.common.known_filters import UnknownFilter, accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.pages.reviews.bundle import BundleFile
from fencewatch.dashboard.pages.reviews.selection import selection
from fencewatch.dashboard.pages.reviews.tables import ActivitiesTable, PeriodsTable, ReviewedTable
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.features.audit import bundles, exports, reviews, sign_offs
from fencewatch.workitems.features.audit.entries import COMMAND, EntryFilters, audit_scope, entries
from fencewatch.workitems.features.audit.kinds import KINDS, Kind
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.features.audit.restores import REDO
from fencewatch.workitems.features.audit.reviews import EXCEPTIONS, MARKS, MOST_MARKED, Mark, ReviewFilters
from fencewatch.workitems.features.audit.seal_status import seal_status
from fencewatch.workitems.features.audit.sign_offs import GRACE, Calendar
from fencewatch.workitems.features.retention.kept import may
from fencewatch.workitems.queries.common.cursors import BadCursor
from fencewatch.workitems.queries.common.reading import database_clock, in_parts
from fencewatch.workitems.queries.common.scope import Scope

_NUMBER = "[1-9][0-9]{0,17}"
# The values of each filter of the list of entries. Without any filter, the list has the exceptions.
FILTERS = {
    "kind": "|".join((*KINDS, EXCEPTIONS, "any")),
    "actor": f"{_NUMBER}|{COMMAND}",
    "verb": r"[\w.-]{1,60}",
    "mark": "|".join((*MARKS, "none")),
}
PARAMETERS = (*FILTERS, "cursor", "sort")
COUNT_MILLISECONDS = 6_000  # for each month, so that a quarter is counted before the signed context ends
# The HTTP status and message for each refusal code.
NOT_DONE = {
    "not_permitted": (403, "Marking and signing off need the permission sign_off."),
    "no_such_mark": (422, "Choose “Fine” or “Follow up”."),
    "nothing_chosen": (422, f"Select 1 to {MOST_MARKED} entries."),
    "no_such_entry": (422, "You may mark only entries of the tenants that you review."),
    "note_missing": (422, "Say in the note what to follow up."),
    "note_too_long": (422, "The note is longer than 2,000 characters. Shorten it."),
    "note_names_the_item": (422, "The note contains an item’s real id. Remove it."),
    "not_ended": (409, "The period has not ended yet."),
    "not_sealed": (409, "Some entries of the period are not sealed yet. Reload in some seconds."),
    "suspended": (409, "The database is suspended. Sign off after `fencewatch restored` has run."),
    "changed_meanwhile": (409, "Not signed off: the entries or marks changed after you opened the page. Check again."),
}


@require_safe
@operator_view
@accepts_filters()
def periods(request: PersonRequest) -> HttpResponse:
    """List the months and quarters with the status of their review."""
    scope, at = audit_scope(), database_clock()
    if scope.is_empty:
        return forbidden(request)
    calendar = Calendar(scope, at)
    standings = calendar.standings()
    signed = [one for standing in standings for one in standing.sign_offs]
    context = {
        **_frame(request, scope, signed),
        "table": PeriodsTable(standings),
        "names": names_of(one.actor for one in signed),
        "grace": GRACE.days,
        "at": at,
    }
    return page(request, "reviews/reviews", context)


@require_safe
@operator_view
@accepts_filters(*PARAMETERS)
def review(request: PersonRequest, period: Period) -> HttpResponse:
    """Show a period's summary, the entries to mark, and the forms to sign off and to download the bundle."""
    return _review(request, period)


@post_only
@operator_view
@accepts_filters(*PARAMETERS)
def mark(request: PersonRequest, period: Period) -> HttpResponse:
    """Mark the ticked entries, and return to the same list."""
    ticked, chosen = _ticked(request), posted_text(request.POST, "mark")
    if because := reviews.mark_entries(ticked, chosen, posted_text(request.POST, "note")):
        return _review(request, period, refused=("mark", *NOT_DONE[because]))
    messages.success(request, f"{len(ticked)} marked as “{MARKS[chosen]}”.")
    return SeeOther(f"{reverse('review', args=[period])}?{request.GET.urlencode()}".rstrip("?"))


@post_only
@operator_view
@accepts_filters()
def sign_off(request: PersonRequest, period: Period) -> HttpResponse:
    """Sign off a period as the page showed it."""
    because = sign_offs.sign_off(
        period,
        seal=_number(request.POST.get("seal", "")),
        chained=_hash(request.POST.get("chained", "")),
        fingerprint=_hash(request.POST.get("figures", "")),
        note=posted_text(request.POST, "note"),
    )
    if because:
        return _review(request, period, refused=("sign", *NOT_DONE[because]))
    messages.success(request, f"You signed off {period.label}.")
    return SeeOther(reverse("review", args=[period]))


@post_only
def bundle(request: HttpRequest, period: Period) -> HttpResponseBase:
    """Send a period's evidence bundle as a ZIP file, after auditing it as an export."""
    reason = posted_text(request.POST, "reason")
    filters = EntryFilters(since=period.since, until=period.until)
    with export_slot() as slot:
        with request_context(request, writes=True) as person:
            begun = exports.begin(filters, form="bundle", reason=reason) if slot else None
            if slot is None or begun is None or begun.because:
                because = (begun and begun.because) or "no_slot"
                return _review(request, period, refused=("bundle", *NOT_EXPORTED[because]))  # type: ignore[arg-type]
        file = BundleFile(begun, period, reason=reason, person=person, slot=slot)
    answer = StreamingHttpResponse(file, content_type="application/zip")
    name = "-".join(filter(None, ["review", shown_name(), period.code]))
    answer["Content-Disposition"] = f'attachment; filename="{name}.zip"'
    return answer


def _kinds(summary: reviews.Summary) -> list[tuple[Kind, int, int]]:
    """Return each kind of exception with its numbers of cases and of entries. Harm that has occurred comes first."""
    offered = [kind for kind in KINDS.values() if kind.can_occur]
    offered.sort(key=lambda kind: not (kind.is_harm and summary.kinds[kind.code]))
    return [(kind, summary.cases(kind.code), summary.kinds[kind.code]) for kind in offered]


def _review(request: PersonRequest, period: Period, *, refused: tuple[str, int, str] = ("", 200, "")) -> HttpResponse:
    """Render a period's page. `refused` has the form that was refused, the HTTP status and the message."""
    scope = audit_scope()
    if scope.is_empty:
        return forbidden(request)
    status, marks = seal_status(), reviews.marks(scope, period)
    filters = _filters(request, scope, period, marks)
    calendar = Calendar(scope, status.at)
    standing = calendar.standing(period)
    with in_parts(COUNT_MILLISECONDS) as parts:
        summary = parts.read("summary", lambda: reviews.summary(scope, period, marks))
        draft = summary and parts.read("sign-off", lambda: sign_offs.draft(period))
        try:
            found = parts.read("entries", lambda: entries(scope, filters, request.GET.get("cursor") or None))
        except BadCursor:
            raise UnknownFilter("cursor") from None
        rows = found.rows if found else ()
        notes = parts.read(
            "notes", lambda: reviews.notes([marks[row.entry_id] for row in rows if row.entry_id in marks])
        )
        chosen = unsigned = None
        if found and draft and draft.tenants:
            own, sent = draft.scope, _ticked(request)
            chosen = parts.read("selection", lambda: selection(own, filters, found, marked=marks, sent=sent))
        if scope.sees_all and standing.status != "running":
            unsigned = parts.read("tenants", lambda: calendar.missing_of_single_tenants(period))
    activities = summary.activities if summary else ()
    actors = [one.actor for some in (activities, marks.values(), standing.sign_offs) for one in some]
    names = names_of([*actors, *(user for row in rows for user in (row.actor, row.second_person, row.about_person))])
    people = [
        {"activity": one, "name": names.get(one.actor, f"user {one.actor}") if one.actor else "commands and processes"}
        for one in activities
    ]
    lost = [one for one in status.restores if one.since and one.since < period.until and one.at >= period.since]
    context = {
        **_frame(request, scope, standing.sign_offs),
        "period": period,
        "standing": standing,
        "unsigned_tenants": unsigned,
        "status": replace(status, restores=tuple(lost)),
        "redo": REDO,
        "at": status.at,
        "summary": summary,
        "is_too_large": bool(parts.left_out),
        "kinds": _kinds(summary) if summary else [],
        "late": sign_offs.entries_since(standing.sign_offs, summary.by_month) if summary else 0,
        "activities": ActivitiesTable(people).sorted_for(request),
        "filters": filters,
        "found": found,
        "reviewed": ReviewedTable(list(rows), exclude=("entry",) if chosen else ("entry", "choose")),
        "marks": marks,
        "notes": notes or {},
        "selection": chosen,
        "most_marked": MOST_MARKED,
        "follow_ups": sum(one.mark == "follow_up" for one in marks.values()),
        "draft": draft,
        "covered": sorted(request.person.labels(filter(None, draft.tenants)).values()) if draft else [],
        "obstacle": NOT_DONE[draft.fault][1] if draft and draft.fault else "",
        "may_export": may("export_audit"),
        "key": bundles.signing_key() if status.published_seal else "",
        "names": names,
        "refused": refused[0],
        "fault": refused[2],
        "typed": request.POST,
    }
    return page(request, "reviews/review", context, status=refused[1])


def _filters(request: PersonRequest, scope: Scope, period: Period, marks: dict[int, Mark]) -> ReviewFilters:
    asked = {name: request.GET.get(name, "") for name in FILTERS}
    if unknown := [name for name, text in asked.items() if text and not re.fullmatch(FILTERS[name], text)]:
        raise UnknownFilter(*unknown)
    return ReviewFilters(
        since=period.since,
        until=period.until,
        actor=_number(asked["actor"]) if asked["actor"] else None,
        verb=asked["verb"],
        of_kind=asked["kind"].removeprefix("any") if any(asked.values()) else EXCEPTIONS,
        of_all_tenants=scope.sees_all,
        mark=asked["mark"],
        marked=tuple(entry for entry, one in marks.items() if asked["mark"] in (one.mark, "none")),
    )


def _frame(request: PersonRequest, scope: Scope, signed: Sequence[sign_offs.SignOff]) -> dict[str, Any]:
    """Return the context that names the user's tenants, and those of the sign-offs `signed`."""
    labels = request.person.labels([*scope.tenants, *(one.tenant for one in signed if one.tenant)])
    own = sorted(labels[tenant] for tenant in scope.tenants if tenant in labels)
    return {"here": "entry", "sees_all": scope.sees_all, "tenants": own, "labels": labels}


def _ticked(request: PersonRequest) -> list[int]:
    """Return the entries that the form selected, each once. A field has one number, or several with commas."""
    texts = dict.fromkeys(text for field in request.POST.getlist("entry") for text in field.split(","))
    return [_number(text) for text in islice(texts, 2 * MOST_MARKED)]  # more than a page offers, and too many anyway


def _number(text: str) -> int:
    """Return the number that a form sent, or 0, which the database refuses."""
    return int(text) if re.fullmatch(_NUMBER, text) else 0


def _hash(text: str) -> bytes:
    return bytes.fromhex(text) if re.fullmatch("[0-9a-f]{64}", text) else b""
