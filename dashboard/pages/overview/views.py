"""The overview page, and the actions that assign a cause (a group of items with the same failure) to a user."""

import html
import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from django.contrib import messages
from django.http import HttpResponse
from django.template.backends.utils import csrf_input
from django.template.loader import render_to_string
from django.urls import reverse
from django.utils.safestring import SafeString
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import given_to, posted_token, refusal_context, texts_of, token_for
from fencewatch.dashboard.pages.common.cache import cached
from fencewatch.dashboard.pages.common.rendering import SeeOther, is_unchanged, live, not_modified, page, status_of
from fencewatch.dashboard.pages.work.filters import FilterForm
from fencewatch.dashboard.people.access import PersonRequest, operator_view
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.sharding.fan_out import Parts, fans_out
from fencewatch.dashboard.sharding.request_state import shard_state_of
from fencewatch.workitems.alerting.notifications.health import (
    health_problems,
    is_suspended,
    problems_outside_work_table,
)
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db import shards
from fencewatch.workitems.models import NoticeChannel
from fencewatch.workitems.operations.causes import leave, take
from fencewatch.workitems.queries import merging, overview
from fencewatch.workitems.queries.causes import SHOWN, Cause, Waiting, cause_of, for_person
from fencewatch.workitems.queries.double_effects import open_doubles
from fencewatch.workitems.queries.key_records import ending_keys
from fencewatch.workitems.queries.late_outcomes import with_open_doubles
from fencewatch.workitems.queries.overview import Overview
from fencewatch.workitems.queries.reading import in_parts, stamp_of
from fencewatch.workitems.readiness.attestations import expiring
from fencewatch.workitems.verbs import VERBS

# Placeholders for per-user tokens in the cached HTML. User input cannot imitate them, because templates escape `<`.
_CSRF, _TOKEN = "<!--csrf-->", re.compile(r"<!--token (take|leave) ([^ >]+)-->")


@dataclass(frozen=True, kw_only=True)
class _Read:
    """The overview page's data, cached for users with the same tenants. `drawn` caches the HTML rendered from it."""

    overview: Overview
    warnings: list[dict[str, Any]]  # one entry per shard
    names: dict[int, str]
    stamp: str
    drawn: dict[object, str] = field(default_factory=dict)


@require_safe
@fans_out(lambda request: cached(request, "overview", lambda: _read(request.person.scope)))
def overview_page(request: PersonRequest, parts: Parts[_Read]) -> HttpResponse:
    """Show health problems and the work that needs an operator."""
    found = _merged(list(parts.values()))
    if is_unchanged(request, found.stamp):
        return not_modified(request, found.stamp, at=found.overview.at)
    return live(request, "overview", _context(request, found), stamp=found.stamp)


@post_only
@operator_view
def take_cause(request: PersonRequest) -> HttpResponse:
    """Assign a cause (a group of items with the same failure) to the user, so colleagues see who handles it."""
    return _mark(request, "take")


@post_only
@operator_view
def leave_cause(request: PersonRequest) -> HttpResponse:
    """Unassign the user from a cause (a group of items with the same failure)."""
    return _mark(request, "leave")


def _mark(request: PersonRequest, verb: str) -> HttpResponse:
    cause = _named(request)
    token = posted_token(request, verb, cause.query if cause else "")
    name = cause.facts.name if cause else ""
    named = {part: getattr(cause, part, "") for part in ("state", "because", "fault")}
    if verb == "take":
        given = given_to(VERBS[verb], texts_of(request.POST))
        answer = take(name, **named, note=str(given["note"]), later=int(given["later"]), token=token)
    else:
        answer = leave(name, **named, token=token)
    if answer.outcome == "applied":
        messages.success(request, f"{VERBS[verb].done}: {name}.")
        return SeeOther(reverse("overview"))
    context = _context(request, _read(request.person.scope))
    here = {"live_url": reverse("overview"), "polls": True}
    return page(request, "overview", context | refusal_context(verb, answer) | here, status=status_of(answer))


def _named(request: PersonRequest) -> Cause | None:
    """Return the cause (a group of items with the same failure) that a POSTed form identifies, or None if invalid."""
    try:
        return cause_of(FilterForm(request.POST).filters())
    except overview.BadFilter:
        return None


def _read(scope: overview.Scope) -> _Read:
    seen = overview.overview(scope)
    tenants = None if scope.sees_all else list(scope.tenants)
    with in_parts() as parts:
        wrong = parts.read("which work is late", lambda: health_problems(scope))
        both = parts.read("outcomes that were not sent", lambda: with_open_doubles(tenants))
        late, doubles = both or (
            None,
            parts.read("what happened twice", lambda: open_doubles(tenants, using=DASHBOARD)),
        )
        warnings: dict[str, Any] = {
            "database": shards.shown_name(),
            "problems": parts.read("whether workers run", problems_outside_work_table) if wrong is None else wrong,
            "doubles": doubles or (),
            "silent": parts.read("failing notifications", _failing_channels) or [],
            "late": late,
            "ending_keys": parts.read("key records", lambda: ending_keys(scope, at=seen.at)) or (),
            "statements": parts.read("expiring attestations", lambda: expiring(at=seen.at)),
            "left_out": seen.left_out + parts.left_out,
        }
    if is_suspended(warnings["problems"] or ()):  # a banner reports it; other warnings would mislead
        warnings |= {"is_suspended": True, "problems": (), "silent": [], "late": None}
        seen = replace(seen, causes=())  # nobody can act on them now; the tiles still count their items
    names = names_of(person for cause in seen.causes for person in cause.people)
    stamp = stamp_of(seen.at, seen.stamp, warnings, bucket_seconds=60)
    return _Read(overview=seen, warnings=[warnings], names=dict(names), stamp=stamp)


def _merged(parts: Sequence[_Read]) -> _Read:
    if len(parts) == 1:
        return parts[0]
    seen = merging.overviews([part.overview for part in parts])
    return _Read(
        overview=seen,
        warnings=[*parts[0].warnings, *(_shard_specific(one) for part in parts[1:] for one in part.warnings)],
        names={number: name for part in parts for number, name in part.names.items()},
        stamp=stamp_of(seen.at, [part.stamp for part in parts], bucket_seconds=60),
    )


def _shard_specific(warnings: dict[str, Any]) -> dict[str, Any]:
    """Return a shard's warnings without those about job types, which are the same on every shard."""
    return warnings | {"statements": None, "ending_keys": [key for key in warnings["ending_keys"] if key.is_over]}


def _failing_channels() -> list[Any]:
    return list(NoticeChannel.objects.failing().values("channel", "failing_since", "failure"))


def _context(request: PersonRequest, found: _Read) -> dict[str, Any]:
    """Build the overview's template context. Users share its cached HTML, except a user whom the page mentions."""
    user_id = request.person.user_id
    causes = for_person(found.overview.causes)[:SHOWN]
    reader = user_id if any(user_id in cause.people for cause in causes) else None
    sharding = shard_state_of(request)
    shows = {
        "scope": request.person.scope,
        "only": sharding and sharding.only,
        "lacks": sharding and sharding.is_partial,
    }
    kind = (reader, *shows.values(), *((cause.query, cause.is_mine) for cause in causes))
    if kind not in found.drawn:
        found.drawn[kind] = _draw(found, causes, shows | {"reader": reader})

    def token(place: re.Match[str]) -> str:
        value = token_for(user_id, place[1], html.unescape(place[2]))
        return f'<input type="hidden" name="token" value="{value}">'

    own = _TOKEN.sub(token, found.drawn[kind]).replace(_CSRF, csrf_input(request))
    return {"at": found.overview.at, "figures": SafeString(own)}


def _draw(found: _Read, causes: Sequence[Waiting], shows: dict[str, Any]) -> str:
    context = {
        "overview": found.overview,
        "at": found.overview.at,
        "names": found.names,
        "warnings": [
            render_to_string("dashboard/_warnings.html", one | {"at": found.overview.at}) for one in found.warnings
        ],
        "is_partial": shows["lacks"] or any(one["left_out"] or one.get("is_suspended") for one in found.warnings),
        "has_problems": any(one["problems"] for one in found.warnings),
        "has_doubles": any(one["doubles"] for one in found.warnings),
        "has_ended_key": any(key.is_over for one in found.warnings for key in one["ending_keys"]),
        "take": VERBS["take"],
        "mine": [cause for cause in causes if cause.is_mine and not cause.is_later],
        "others": [cause for cause in causes if not cause.is_mine and not cause.is_later],
        "later": [cause for cause in causes if cause.is_later],
        "more": len(found.overview.causes) - len(causes),
    }
    return render_to_string("dashboard/_figures.html", shows | context)
