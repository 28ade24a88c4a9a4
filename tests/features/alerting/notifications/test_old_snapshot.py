"""The overview names who holds an old snapshot. It wakes nobody."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.test import Client
from django.urls import reverse

from fencewatch.workitems.features.alerting.notifications.health import health_problems, problems_to_notify
from fencewatch.workitems.features.retention.tasks import forget
from fencewatch.workitems.queries.common.scope import Scope
from tests.factories.history import old_snapshot
from tests.factories.people import add_person, signed_in
from tests.factories.readers import EVERYBODY, NORTH, reading_as
from tests.factories.worker_reports import report
from tests.fixtures.cluster import Cluster, Database


@pytest.fixture
def session(people: tuple[str, str], cluster: Cluster, database: Database) -> Iterator[Any]:
    """A worker runs, and this session holds a snapshot."""
    report()
    with old_snapshot(cluster, database) as holder:
        yield holder


def hold_for(superuser: Any, *, minutes: int) -> None:
    forget()
    superuser.execute(
        "UPDATE held_snapshot SET since = since - make_interval(mins => %s) WHERE holder ~ 'monthly report'", [minutes]
    )


def titles(user_id: int = EVERYBODY) -> list[str]:
    with reading_as(user_id) as person:
        return [trouble.title for trouble in health_problems(person.scope)]


def test_the_holder_is_named_after_15_minutes_to_those_who_see_all_tenants(session: Any, superuser: Any) -> None:
    hold_for(superuser, minutes=13)
    assert titles() == []
    hold_for(superuser, minutes=3)
    holder = f'session {session.info.backend_pid} (role {session.info.user}, application "monthly report")'
    assert titles() == [f"An old snapshot of the database is held by {holder}"]
    assert titles(NORTH) == ["An old snapshot of the database is held by somebody"]
    (of_doctor,) = health_problems(Scope(sees_all=True), using="owner")
    assert (of_doctor.holder, of_doctor.stops_work) == (holder, False)


def test_the_message_ends_with_the_snapshot_though_the_session_takes_a_new_one(session: Any, superuser: Any) -> None:
    hold_for(superuser, minutes=16)
    session.execute("COMMIT; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    assert titles() == []
    forget()
    assert superuser.execute("SELECT count(*) FROM held_snapshot WHERE holder ~ 'monthly report'").fetchone() == (1,)


def test_an_open_write_is_named_also_in_another_database_and_not_those_whom_it_holds_back(
    session: Any, superuser: Any, cluster: Cluster
) -> None:
    with cluster.connect() as writer:
        writer.execute("SET application_name = 'monthly report'; BEGIN; SELECT pg_current_xact_id()")
        session.execute("COMMIT; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        hold_for(superuser, minutes=16)
        assert f"session {writer.info.backend_pid} " in titles()[0]


def test_the_overview_shows_it_but_the_health_check_and_notices_do_not(
    session: Any, people: tuple[str, str], superuser: Any
) -> None:
    hold_for(superuser, minutes=16)
    body = signed_in(add_person("ada", people[0])).get(reverse("overview")).content.decode()
    assert "An old snapshot of the database is held by somebody" in body
    assert "/runbooks/old-snapshot/" in body
    assert Client().get(reverse("health")).status_code == 200
    assert problems_to_notify([], using="keeper") == ()
