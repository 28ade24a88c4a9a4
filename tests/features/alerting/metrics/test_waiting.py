"""The database keeps how many items wait for a person. These numbers are always those of the work table."""

from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.models import WorkItem
from fencewatch.workitems.queries.common.scope import WAITING
from fencewatch.workitems.queries.common.waiting import tallies
from fencewatch.workitems.states import State
from tests.factories.actions import act, seen
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.many_items import fill
from tests.factories.people import add_person
from tests.factories.readers import EVERYBODY, NOBODY, NORTH, SOUTH, reading_as


def kept(superuser: Any) -> list[tuple[str, int]]:
    return superuser.execute("SELECT state, items FROM waiting_count ORDER BY 1, 2").fetchall()


def test_work_that_succeeds_writes_no_count(people: tuple[str, str], superuser: Any) -> None:
    make_item(State.SUCCEEDED, people[0])
    assert kept(superuser) == []


def test_each_change_adds_a_row_and_the_keeper_folds_them(people: tuple[str, str], superuser: Any) -> None:
    count()
    north = people[0]
    asked, _ = (make_item(State.UNKNOWN, north, name) for name in ("asked", "other"))
    rejected = make_item(State.QUARANTINED, north, "rejected")
    ada, pia = add_person("ada", north), add_person("pia", north, role="approver")
    assert act(ada, "reconcile", asked.op_digest, seen(north, "asked")).outcome == "applied"
    assert act(pia, "reject", rejected.op_digest, seen(north, "rejected")).outcome == "applied"
    superuser.execute("CREATE PUBLICATION of_the_dba FOR ALL TABLES")
    assert kept(superuser) == [("quarantined", -1), ("quarantined", 1), ("unknown", 1), ("unknown", 1)]
    count()
    assert kept(superuser) == [("unknown", 2)]


def test_nobody_waits_for_a_keeper_that_folds_and_nothing_is_counted_twice(
    people: tuple[str, str], superuser: Any
) -> None:
    count()
    for name in ("first", "second"):
        make_item(State.UNKNOWN, people[0], name)
    for alias in ("worker", "keeper"):
        connections[alias].cursor().execute("SET lock_timeout = '1ms'")
    with superuser.transaction():
        superuser.execute("SELECT fencewatch.recount_waiting(), fencewatch.fold_waiting()")
        make_item(State.UNKNOWN, people[0], "third")
        connections["keeper"].cursor().execute("SELECT fencewatch.fold_waiting()")
    assert kept(superuser) == [("unknown", 1), ("unknown", 2)]


@pytest.mark.parametrize("by", ["-61 minutes", "1 year"])
def test_the_keeper_mends_wrong_counts_once_in_an_hour(people: tuple[str, str], superuser: Any, by: str) -> None:
    make_item(State.UNKNOWN, people[0])
    count()
    superuser.execute("UPDATE waiting_count SET state = 'quarantined', items = 7")
    count()
    assert kept(superuser) == [("quarantined", 7)]
    superuser.execute("UPDATE counted SET recounted_at = recounted_at + %s::interval", [by])
    count()
    assert kept(superuser) == [("unknown", 1)]


def test_the_counts_say_what_the_items_say_also_after_a_failover(people: tuple[str, str], superuser: Any) -> None:
    fill(superuser, rows=2_000, types=(JOB_TYPE, add_job_type("own.job", target="A"), "strange.job"))
    for user_id in (EVERYBODY, NORTH):
        with reading_as(user_id) as person:
            found, _ = tallies(person.scope, WAITING)
            assert len(found) == 9
            for tally in found:
                items = WorkItem.objects.in_state(State(tally.condition)).of_type(tally.job_type)
                times = sorted(items.values_list("updated_at", flat=True))
                assert (tally.count, tally.since, tally.latest) == (len(times), times[0], times[-1])
                assert tally.begun == items.begun().count()


def test_pages_read_only_the_counts_of_their_tenants(people: tuple[str, str]) -> None:
    make_item(State.UNKNOWN, people[0])
    count()
    sql = "SELECT (SELECT sum(items) FROM waiting_count), (SELECT sum(claims) FROM minute_total)"
    for user_id, sums in {NORTH: (1, 1), EVERYBODY: (1, 2), SOUTH: (None, None), NOBODY: (None, None)}.items():
        with reading_as(user_id):
            assert fetch_all(sql, using=DASHBOARD) == [sums]


def test_sums_by_minute_go_after_a_day(people: tuple[str, str], superuser: Any) -> None:
    make_item(State.SUCCEEDED, people[0])
    for hours, are_there in ((0, True), (23, True), (2, False)):
        superuser.execute("UPDATE minute_total SET minute = minute - make_interval(hours => %s)", [hours])
        count()
        assert superuser.execute("SELECT EXISTS (SELECT FROM minute_total)").fetchone() == (are_there,)
