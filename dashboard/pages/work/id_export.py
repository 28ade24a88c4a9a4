"""The form that exports the ids of a list, of ticked items or of a batch, and its download."""

import hashlib
from dataclasses import replace
from urllib.parse import urlencode
from uuid import UUID

from django.http import HttpRequest, HttpResponse, HttpResponseBase, QueryDict
from django.urls import reverse
from django.utils import timezone
from django.views.decorators.http import require_http_methods

from fencewatch.dashboard.pages.common.action_forms import posted_text, read_token, token_for
from fencewatch.dashboard.pages.common.context import PersonRequest, caller_of, fans_out
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import missing, page
from fencewatch.dashboard.pages.common.tenant_filter import accepts_tenant_name
from fencewatch.dashboard.people.access import CONTEXT_SECONDS
from fencewatch.dashboard.routing.shards import shard_url
from fencewatch.dashboard.services import items
from fencewatch.dashboard.services.fan_out import Parts, shard_state_of
from fencewatch.dashboard.services.filters import FIELDS, filters_in, pairs_in
from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.features.audit import id_export
from fencewatch.workitems.features.audit.id_export import ExportRefused, Part, Selection
from fencewatch.workitems.features.audit.id_files import FORMATS
from fencewatch.workitems.identifiers import parse_full
from fencewatch.workitems.queries.common.scope import BadFilter

VERB = "export_ids"
CHOOSING = (*FIELDS, "item", "batch", "only")
_OF_FORMS = ("csrfmiddlewaretoken", "position", "verb", "token", "reason", "format")
_STATUS = {
    "not_permitted": 403,
    "sign_in_not_recent": 403,
    "token_reused": 409,
    "expired": 409,
    "too_many_exports": 429,
    "not_all_seen": 503,
}


@require_http_methods(["GET", "HEAD", "POST"])
@accepts_tenant_name
def export_ids(request: HttpRequest) -> HttpResponseBase:
    """Show the export's form. If that form was submitted, audit the export and send the file."""
    if request.POST.get("format") not in FORMATS:
        return _form(request)
    caller = replace(caller_of(request), seconds=CONTEXT_SECONDS)
    try:
        selection = _selection(request.POST)
        token = read_token(
            request.POST.get("token", ""),
            user_id=caller.user_id,
            verb=VERB,
            subject=_subject(request.POST),
            state="",
            fence=None,
        )
        rows = items.export_ids(caller, selection, reason=posted_text(request.POST, "reason"), token=token)
    except BadFilter:
        return _form(request)
    except ExportRefused as refused:
        return _form(request, tried=refused.because)
    suffix = request.POST["format"]
    response = HttpResponse(FORMATS[suffix].write(rows), content_type=FORMATS[suffix].content_type)
    response["Content-Disposition"] = f'attachment; filename="ids-{timezone.now():%Y-%m-%d}-{str(token)[:8]}.{suffix}"'
    return response


def _form(request: HttpRequest, *, tried: str = "") -> HttpResponseBase:
    """Render the form with the number of items. `tried` is the code for which the last submission was refused."""
    data = request.POST if request.method == "POST" else request.GET

    def read(own: PersonRequest) -> Part | BadFilter:
        try:
            return id_export.part_of(_selection(data), own.person.scope)
        except BadFilter as error:
            return error

    @fans_out(read)
    @accepts_filters(*CHOOSING)
    def show(own: PersonRequest, found: Parts[Part | BadFilter]) -> HttpResponse:
        parts = [part for part in found.values() if isinstance(part, Part)]
        if not parts:
            return page(
                own, "work/export_ids", {"barred": next(iter(found.values())), "back": reverse("work")}, status=400
            )
        selection, sharding = _selection(data), shard_state_of(request)
        barred = id_export.refusal_of(selection, parts, shard_count=caller_of(request).shard_count)
        if selection.batch and barred == "no_items":
            return missing(own)
        query = urlencode([pair for pair in _chosen(data) if pair[0] in FIELDS])
        listed = f"{shard_url(sharding.only if sharding else '', 'work')}?{query}".rstrip("?")
        count = id_export.count_of(parts)
        context = {
            "selection": selection,
            "count": count,
            "gone": count - len({digest for part in parts for digest in part.found}),
            "chosen": _chosen(data),
            "back": reverse("batch", args=[selection.batch]) if selection.batch else listed,
            "confirm_back": f"{request.path}?{urlencode(_chosen(data))}",
            "barred": id_export.REFUSALS.get(barred or ""),
            "fault": id_export.REFUSALS.get(tried),
            "token": token_for(own.person.user_id, VERB, _subject(data)),
            "formats": FORMATS,
            "format": data.get("format", "xlsx"),
            "reason": "" if tried == "reason_names_the_item" else posted_text(data, "reason"),
        }
        because = tried or (barred if barred != "no_items" else None)
        return page(own, "work/export_ids", context, status=_STATUS.get(because, 422) if because else 200)

    return show(request)


def _selection(data: QueryDict) -> Selection:
    """Read the items to export from a form. Raise BadFilter."""
    if data.get("only", "left") != "left":
        raise BadFilter("only takes the value left.")
    return replace(_all_chosen(data), only_left="only" in data)


def _all_chosen(data: QueryDict) -> Selection:
    """Return the ticked items, else a batch, else the list."""
    filters = filters_in(data, besides=("item", "batch", "only", *_OF_FORMS))
    try:
        if ticked := data.getlist("item"):
            return Selection(text="selected items", digests=tuple(parse_full(one.partition(":")[0]) for one in ticked))
        if "batch" in data:
            if pairs_in(data):
                raise BadFilter("a batch is exported whole. Remove the other filters.")
            return Selection(text=f"batch {UUID(data.get('batch', ''))}", batch=UUID(data.get("batch", "")))
    except BadIdentifier, ValueError:
        raise BadFilter("the address names no valid item or batch. Go back, and choose the items again.") from None
    # Only the filters' names are logged: a text filter may hold a real id, and the entry lists the items anyway.
    names = ", ".join(dict(pairs_in(data)))
    return Selection(text=f"list by {names}" if names else "list", filters=filters)


def _chosen(data: QueryDict) -> list[tuple[str, str]]:
    return [(name, value) for name in CHOOSING for value in data.getlist(name) if value]


def _subject(data: QueryDict) -> str:
    """Return what the form's token is bound to, so that it serves no other selection."""
    return hashlib.sha256(urlencode(_chosen(data)).encode()).hexdigest()
