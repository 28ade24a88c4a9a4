"""The Job types page: a table of all, the details of one, and the actions that pause and resume."""

import re
from collections.abc import Sequence
from typing import Any

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, QueryDict
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import (
    job_type_submission,
    parse_inputs,
    posted_fields,
    posted_text,
    refusal_context,
    text_to_copy,
)
from fencewatch.dashboard.pages.common.cache import cached
from fencewatch.dashboard.pages.common.context import PersonRequest, caller_of, fans_out, operator_view, request_context
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, live, mirror_status, missing, page, unseen_part
from fencewatch.dashboard.pages.common.tables import SORT
from fencewatch.dashboard.pages.job_types.listing import Listing, listing, merged
from fencewatch.dashboard.pages.job_types.pauses import ALL, pauses_of
from fencewatch.dashboard.pages.job_types.rules import rule_context
from fencewatch.dashboard.pages.job_types.tables import JobTypesTable
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.routing.shards import shard_url
from fencewatch.dashboard.services.fan_out import Parts
from fencewatch.dashboard.services.holds import set_hold
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.dashboard.templatetags.figures import type_query
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.features.cluster.sharding.metadata_sync import not_yet
from fencewatch.workitems.features.periodic.schedule_facts import schedules
from fencewatch.workitems.features.readiness.inventory import as_csv, inventory
from fencewatch.workitems.models import Tenant
from fencewatch.workitems.queries.approvals.approval_rules import DEFAULT
from fencewatch.workitems.queries.common.filter_row import DIGEST
from fencewatch.workitems.queries.common.reading import database_clock, stamp_of
from fencewatch.workitems.queries.job_types import holds
from fencewatch.workitems.queries.job_types.holds import Standing
from fencewatch.workitems.verbs import VERBS

_NO_TENANT = bytes(32)  # stands for an invalid digest, so that the database refuses the action and audits that


def _read(request: PersonRequest) -> Listing | list[Standing]:
    """Read what differs between shards: the table's rows, or one job type's pauses."""
    if name := posted_text(request.GET, "type"):
        return holds.standings(name)
    return cached(request, "job types", lambda: listing(request.person.scope, mirror_status(request)))


@require_safe
@fans_out(_read)
@accepts_filters("type", "item", SORT)
def job_types(request: PersonRequest, parts: Parts[Any]) -> HttpResponse:
    """Show the table of all job types, or with `type` the details of one."""
    if name := request.GET.get("type"):
        context = _details(request, name, holds.merged(list(parts.values())))
        return page(request, "job_types/job_type", context) if context else missing(request)
    found = merged(list(parts.values()))
    table = JobTypesTable(found.rows, at=found.at, unseen=unseen_part(request)).sorted_for(request)
    context = {"at": found.at, "table": table, "left_out": found.left_out}
    context |= {} if is_poll(request) else rule_context(request, DEFAULT)
    return live(
        request, "job_types/job_types", context, stamp=stamp_of(found.at, found.rows, found.left_out, bucket_seconds=60)
    )


@require_safe
@operator_view
@accepts_filters()
def export(request: PersonRequest) -> HttpResponse:
    """Send the job type inventory as CSV, for auditors and others without an account."""
    at = database_clock()
    response = HttpResponse(as_csv(inventory(), at=at), content_type="text/csv; charset=utf-8")
    response["Content-Disposition"] = f'attachment; filename="job-types-{at:%Y-%m-%d}.csv"'
    return response


@post_only
def hold(request: HttpRequest) -> HttpResponse:
    """Pause a job type for the submitted number of hours: for all tenants, or for the submitted one."""
    return _act(request, "hold", hours=int(parse_inputs(VERBS["hold"], posted_fields(request.POST))["hours"]))


@post_only
def release_hold(request: HttpRequest) -> HttpResponse:
    """End a pause, so that workers claim the items again."""
    return _act(request, "release_hold", hours=None)


def _act(request: Any, verb: str, *, hours: int | None) -> HttpResponse:
    sent, chosen = job_type_submission(request, verb), posted_text(request.POST, "tenant")
    chosen = "" if chosen == ALL else chosen
    tenant = bytes.fromhex(chosen) if re.fullmatch(DIGEST, chosen) else _NO_TENANT if chosen else None
    changed = set_hold(
        caller_of(request),
        sent.name,
        hours=hours,
        # The form for a new pause carries the state of the whole job type, and offers only tenants that have none.
        seen_until=None if tenant and verb == "hold" else sent.seen_at,
        reason=sent.fields["reason"],
        token=sent.token,
        tenant=tenant,
    )
    own_address = f"{reverse('job-types')}?{type_query(sent.name)}"
    if changed.answer.outcome == "applied":
        with request_context(request):
            only = f", for {Tenant.objects.for_tenants([tenant]).get()} only" if tenant else ""
            others = _still_paused(request, sent.name, is_for_one=bool(tenant)) if verb == "release_hold" else []
        messages.success(request, f"{VERBS[verb].done}: {sent.name}{only}.")
        if others:
            messages.warning(request, f"It is still paused for {', '.join(others)}.")
        if changed.not_reached:
            messages.warning(request, not_yet(changed.not_reached))
        cause = QueryDict(posted_text(request.POST, "cause")).urlencode()
        return SeeOther(f"{shard_url(shown_name(), 'cause')}?{cause}" if cause else own_address)
    with request_context(request):
        context: dict[str, Any] = (
            _details(request, sent.name, holds.standings(sent.name))
            | refusal_context(verb, changed.answer)
            | {"about": sent.name}
        )
        forms = []
        if "pauses" in context:
            context["pauses"] = context["pauses"].refused(verb, chosen, changed.answer.because, sent.fields)
            context["own_address"], forms = own_address, context["pauses"].forms
        context["typed"] = text_to_copy(sent.fields, forms)
        return page(request, "job_types/job_type", context, status=status_of(changed.answer))


def _still_paused(request: PersonRequest, name: str, *, is_for_one: bool) -> list[str]:
    """Return for whom other pauses still stop the work that was just resumed, for one tenant or for all."""
    pauses = _details(request, name, holds.standings(name))["pauses"]
    return [one.label for one in pauses.in_force if bool(one.tenant) != is_for_one]


def _details(request: PersonRequest, name: str, standings: Sequence[Standing]) -> dict[str, Any]:
    """Return the context of one job type's page. It is empty if no job type has this name."""
    entry = next((one for one in inventory() if one.facts.name == name), None)
    if entry is None:
        return {}
    at, facts = database_clock(), entry.facts
    return {
        "at": at,
        "facts": facts,
        "readiness": entry.readiness,
        "drill": entry.drill,
        "is_held": facts.held_until is not None and facts.held_until > at,
        "provider_pause": holds.in_force().by_providers.get(name),
        "schedule": schedules([facts], at).get(name),
        "pauses": pauses_of(facts, standings, request.person.user_id, at=at),
        "here": "job_types",
        **(rule_context(request, name) if facts.is_foreign else {}),
    }
