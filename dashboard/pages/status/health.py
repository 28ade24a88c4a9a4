"""The health and liveness checks. Neither requires authentication."""

from django.db import DatabaseError, InterfaceError
from django.http import HttpRequest, HttpResponse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.people import high_water
from fencewatch.dashboard.people.access import STATEMENT_MILLISECONDS
from fencewatch.dashboard.services.database_errors import DOWN, UNKNOWN_PROBLEM, database_problem, has_accounts_server
from fencewatch.dashboard.services.fan_out import shard_state_of, verified_state
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.free_space import require_free_space
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.alerting.notifications.health import HealthProblem, common_problems
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.text.access_faults import REASONS


@require_safe
def health(request: HttpRequest) -> HttpResponse:
    """Respond with 200 if the installation is healthy, otherwise with 503 and one line per problem."""
    try:
        lines = _problems(request)
    except (DatabaseError, InterfaceError) as error:
        lines = [(database_problem(error) or UNKNOWN_PROBLEM).title]
    body = "\n".join(lines or ["OK"]) + "\n"
    return HttpResponse(body, status=503 if lines else 200, content_type="text/plain; charset=utf-8")


def _problems(request: HttpRequest) -> list[str]:
    if has_accounts_server():
        require_free_space(using="accounts")
    sharding = shard_state_of(request)
    if sharding is None or sharding.only:
        return _shard_problems()

    def ask() -> list[str]:
        verified_state(sharding)
        return _shard_problems()

    answers = shards.query_each(ask, seconds=STATEMENT_MILLISECONDS / 1000)
    found = [f"{name}: {line}" for name, lines in answers.found.items() for line in lines]
    return [f"{name}: {DOWN.title}" for name in answers.missing] + found


def _shard_problems() -> list[str]:
    high_water.compare()
    require_free_space(using=DASHBOARD)
    lines = [_line(problem) for problem in common_problems()]
    if shards.is_sharded() and fetch_value("SELECT fencewatch.rights_expired()", using=DASHBOARD):
        lines.append("All users are refused, because main has not confirmed their permissions in time")
    return lines


def _line(problem: HealthProblem) -> str:
    if problem.because in REASONS:
        return f"{problem.title}. {problem.cause} {problem.next_step}"
    return f"{problem.title}. {problem.cause}" if problem.cause else problem.title


@require_safe
def alive(request: HttpRequest) -> HttpResponse:
    """Respond with 200 to a load balancer's liveness check. No database is queried, since all web hosts share them."""
    return HttpResponse("OK\n", content_type="text/plain; charset=utf-8")
