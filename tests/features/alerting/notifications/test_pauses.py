"""A pause that a provider asks for is no lack of workers. Only a long one is told."""

from typing import Any

import pytest

from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.notifications.health import (
    HealthProblem,
    health_problems,
    problems_to_notify,
)
from fencewatch.workitems.jobs.registration.job_type_table import hold
from tests.factories.items import add_job_type, enqueue, guard_off
from tests.factories.readers import EVERYBODY, NORTH, SOUTH, reading_as
from tests.factories.worker_reports import report, wait_minutes


@pytest.fixture(autouse=True)
def _late_work(people: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(people[0])
    wait_minutes(superuser, 20)
    report()


def look(user_id: int = NORTH) -> tuple[HealthProblem, ...]:
    with reading_as(user_id) as person:
        return health_problems(person.scope)


def kinds(user_id: int = NORTH) -> list[str]:
    return [one.kind for one in look(user_id)]


def gauge(name: str) -> float:
    return float(exposition().split(f'fencewatch_{name}{{job_type="test.job"}} ')[1].split()[0])


def pause(superuser: Any, since: float, until: float) -> None:
    """Both are minutes from now."""
    superuser.execute(
        "INSERT INTO rate_limit SELECT 'test.job', now() + %s * interval '1 min', now() + %s * interval '1 min'",
        [since, until],
    )


@pytest.mark.parametrize(
    ("since", "until", "shown", "told", "paused", "waited"),
    [
        (-25, 5, ["paused"], [], 25, 0),
        (-1, 5, ["paused"], [], 1, 19),
        (-25, -2, [], [], 0, 2),  # workers have had two minutes since
        (-25, -6, ["late"], ["late"], 0, 6),
        (-3, -2, ["late"], ["late"], 0, 19),  # it was late before
        (-40, 5, ["long_pause"], ["long_pause"], 40, 0),
        (-40.5, -0.25, ["long_pause"], ["long_pause"], 40, 0),  # between two pauses
    ],
)
def test_the_time_of_a_pause_does_not_make_work_late(
    superuser: Any, since: float, until: float, shown: list[str], told: list[str], paused: int, waited: int
) -> None:
    pause(superuser, since, until)
    assert kinds(NORTH) == kinds(EVERYBODY) == shown
    assert [one.kind for one in problems_to_notify((), using="keeper")] == told
    assert (gauge("paused_seconds") // 60, gauge("queue_age_seconds") // 60, gauge("held")) == (paused, waited, 0)


def test_everybody_sees_a_pause_with_the_due_work_of_their_own_tenants(superuser: Any) -> None:
    pause(superuser, -1, 5)
    assert [[one.waiting for one in look(user)] for user in (NORTH, SOUTH, EVERYBODY)] == [[1], [0], [1]]


def test_a_hold_comes_before_a_pause(superuser: Any) -> None:
    pause(superuser, -40, 5)
    hold("test.job", until=superuser.execute("SELECT now() + interval '1 hour'").fetchone()[0], reason="moving")
    assert [(one.kind, one.waiting) for one in look()] == [("held", 1)]


def test_pending_items_have_a_gauge_and_are_no_trouble(superuser: Any) -> None:
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET pending_since = now() - interval '2 days', available_at = now() + interval '1 hour'"
        )
    assert kinds() == []
    assert [gauge(name) for name in ("pending_items", "queued_items", "queue_age_seconds")] == [1, 0, 0]
