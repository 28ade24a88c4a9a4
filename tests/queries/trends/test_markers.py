"""Releases, holds, failovers and restores on the charts."""

import datetime
import secrets
from typing import Any

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.test import override_settings
from django.utils import timezone

from fencewatch.workitems.conf import environment
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.jobs.registration.job_type_table import hold, release_hold
from fencewatch.workitems.queries.common.reading import database_clock
from fencewatch.workitems.queries.status.workers import workers
from fencewatch.workitems.queries.trends.trends import DAY, Marker, trends
from fencewatch.workitems.worker.presence import Presence, report_end
from tests.factories.items import JOB_TYPE, add_job_type
from tests.factories.readers import EVERYBODY, NOBODY, NORTH, SOUTH, reading_as
from tests.factories.rollups import end_minute
from tests.factories.worker_reports import report_work


def markers(user_id: int = EVERYBODY, job_type: str = "") -> tuple[Marker, ...]:
    with reading_as(user_id) as person:
        return trends(person.scope, DAY, at=database_clock(), job_type=job_type).markers


def labels(user_id: int = EVERYBODY, job_type: str = "") -> list[str]:
    return [marker.label for marker in markers(user_id, job_type)]


def releases(user_id: int) -> list[str]:
    with reading_as(user_id) as person:
        return [worker.release for worker in workers(person.scope).listed]


def start(release: str) -> str:
    """Start a worker of this release, and let the keeper see it."""
    worker = f"host/1/{secrets.token_hex(4)}"
    report_work(worker)
    execute("SELECT fencewatch.report_release(%s, %s)", [worker, release], using="worker")
    count()
    return worker


def stop(*names: str) -> None:
    for worker in names:
        report_end(worker, using="worker")
    count()


def test_a_rolling_deploy_is_one_marker_and_its_rollback_another(people: tuple[str, str]) -> None:
    stop(start("1.0"))
    old = start("1.0")
    new = start("1.1")
    stop(old)
    old = start("1.0")  # a restart in the middle of the deploy
    newer = start("1.1")
    stop(old)
    assert labels() == ["Release 1.0", "Release 1.1"]
    start("1.0")
    stop(new, newer)
    assert labels() == ["Release 1.0", "Release 1.1", "Rollback to 1.0"]
    assert (labels(NORTH, JOB_TYPE), labels(NORTH, "other.job"), labels(NOBODY)) == (labels(), [], [])


def test_a_worker_reports_the_release_of_its_settings(people: tuple[str, str]) -> None:
    for worker, release in (("a/1/aaaa", ""), ("b/1/bbbb", "<shop> 4.2")):
        with override_settings(RELEASE=release):
            Presence(worker, [], slots=1).report(held=0, rate=0, sleeps=True)
    assert releases(NORTH) == ["", "<shop> 4.2"]


def test_a_scoped_workers_release_is_shown_only_for_its_tenants(people: tuple[str, str], superuser: Any) -> None:
    role = f"group_{secrets.token_hex(4)}"
    with superuser.transaction(force_rollback=True):
        superuser.execute(f"CREATE ROLE {role} IN ROLE fencewatch_worker")
        superuser.execute("SET LOCAL session_replication_role = replica")
        superuser.execute("INSERT INTO worker_scope (role, tenant_id) VALUES (%s, %s)", [role, people[0]])
        superuser.execute(f"SET LOCAL SESSION AUTHORIZATION {role}")
        superuser.execute("""SELECT report_work('own/1/aaaa', '{"test.job": "test"}', 1, 0, 0, false)""")
        superuser.execute("SELECT report_release('own/1/aaaa', 'north-hotfix')")
        superuser.execute("RESET SESSION AUTHORIZATION")
        reported = superuser.execute("SELECT worker, release, tenants FROM worker_release").fetchone()
    report_work("own/1/aaaa")
    superuser.execute("INSERT INTO worker_release VALUES (%s, %s, %s)", reported)
    count()
    for user_id in (NORTH, EVERYBODY):
        assert (labels(user_id), releases(user_id)) == (["Release north-hotfix"], ["north-hotfix"])
    assert (labels(SOUTH), releases(SOUTH)) == ([], [""])
    with reading_as(SOUTH):
        assert fetch_value("SELECT count(*) FROM fencewatch.marker", using="default") == 0


def test_a_hold_is_one_marker_from_its_start_to_its_end(people: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    for hours in (1, 2):
        hold(JOB_TYPE, until=timezone.now() + datetime.timedelta(hours=hours), reason="canary")
    assert [(marker.label, marker.until) for marker in markers(SOUTH)] == [("Pause of test.job", None)]
    release_hold(JOB_TYPE)
    hold(JOB_TYPE, until=timezone.now() + datetime.timedelta(hours=1), reason="canary")
    first, second = markers(SOUTH, JOB_TYPE)
    assert first.at < (first.until or first.at) <= second.at
    assert markers(SOUTH, "other.job") == ()
    assert superuser.execute("SELECT count(*) FROM marker m WHERE m::text ~ 'canary'").fetchone() == (0,)


def test_a_new_timeline_is_a_failover_unless_an_epoch_began(people: tuple[str, str], superuser: Any) -> None:
    at = end_minute(superuser)
    superuser.execute("UPDATE rolled_up SET timeline = timeline - 1")
    superuser.execute("SELECT roll_up(%s + interval '1 minute')", [at])
    assert labels(NORTH) == ["Failover"]
    superuser.execute("SELECT start_epoch(1, 'proved', NULL, NULL)")
    superuser.execute("SELECT roll_up(%s + interval '1 hour')", [at])
    assert sorted(labels(NORTH)) == ["Failover", "Restore"]


def test_the_release_falls_back_on_the_variables_of_other_tools(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("FENCEWATCH_RELEASE", *environment.OTHER_RELEASES):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("SENTRY_RELEASE", "x" * 201)
    assert environment.release("FENCEWATCH_RELEASE", "") == ""
    monkeypatch.setenv("SENTRY_RELEASE", "shop@1")
    assert environment.release("FENCEWATCH_RELEASE", "") == "shop@1"
    with override_settings(FENCEWATCH={"RELEASE": "2.0"}):
        assert environment.release("FENCEWATCH_RELEASE", "") == "2.0"
    monkeypatch.setenv("FENCEWATCH_RELEASE", "two\nlines")
    with pytest.raises(ImproperlyConfigured, match="FENCEWATCH_RELEASE must be one line"):
        environment.release("FENCEWATCH_RELEASE", "")
