"""The health and liveness checks. Neither requires authentication."""

from django.db import DatabaseError, InterfaceError
from django.http import HttpRequest, HttpResponse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.database_errors import DOWN, UNKNOWN_FAULT, database_fault
from fencewatch.dashboard.people import high_water
from fencewatch.dashboard.people.access import STATEMENT_MILLISECONDS
from fencewatch.dashboard.sharding.fan_out import state_here
from fencewatch.dashboard.sharding.request_state import shard_state_of
from fencewatch.workitems.alerting.notifications.health import HealthProblem, common_problems
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.statements import fetch_value


@require_safe
def health(request: HttpRequest) -> HttpResponse:
    """The health check for monitors, without a sign-in. 503, with a line for each trouble, if something is wrong."""
    try:
        lines = _troubles(request)
    except (DatabaseError, InterfaceError) as error:
        lines = [(database_fault(error) or UNKNOWN_FAULT).title]
    body = "\n".join(lines or ["OK"]) + "\n"
    return HttpResponse(body, status=503 if lines else 200, content_type="text/plain; charset=utf-8")


def _troubles(request: HttpRequest) -> list[str]:
    visit = shard_state_of(request)
    if visit is None or visit.only:
        return _troubles_here()

    def ask() -> list[str]:
        state_here(visit)
        return _troubles_here()

    answers = shards.query_each(ask, seconds=STATEMENT_MILLISECONDS / 1000)
    found = [f"{name}: {line}" for name, lines in answers.found.items() for line in lines]
    return [f"{name}: {DOWN.title}" for name in answers.missing] + found


def _troubles_here() -> list[str]:
    high_water.compare()
    lines = [_line(trouble) for trouble in common_problems()]
    if shards.is_sharded() and fetch_value("SELECT fencewatch.rights_expired()", using=DASHBOARD):
        lines.append("All people are refused, since main has not confirmed their rights in time")
    return lines


def _line(trouble: HealthProblem) -> str:
    return f"{trouble.title}. {trouble.cause}" if trouble.cause else trouble.title


@require_safe
def alive(request: HttpRequest) -> HttpResponse:
    """For a proxy: this process answers. It asks no database, since another host would have the same ones."""
    return HttpResponse("OK\n", content_type="text/plain; charset=utf-8")
