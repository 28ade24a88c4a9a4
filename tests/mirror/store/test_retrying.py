"""An attached table's rows that keep failing are a cause, and those that their queue holds back are counted."""

import re
from importlib import import_module

import pytest

from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.mirror import sync
from fencewatch.workitems.mirror.scanning import limits, reader
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.store import mirror
from fencewatch.workitems.mirror.store.conversion import as_read_row
from tests.factories.api_client import api_of
from tests.mirror.attached import Attached
from tests.mirror.shop import SHOP, TIMEOUT, add, after_first_slice, counts, left_out, told
from tests.mirror.team import Team

RETRYING = ("retrying", "email", "connection refused")


def is_clear(attached: Attached) -> bool:
    attached.scan()
    return "All clear" in attached.text()


def test_one_failure_and_a_success_leave_nothing_behind(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    add(team, "waits")
    assert (is_clear(attached), counts(attached), told("retrying")) == (True, {RETRYING: 1}, "")
    team.run("UPDATE jobs SET status = 'done', attempts = 2")
    assert (is_clear(attached), counts(attached)) == (True, {})
    left = "SELECT (SELECT count(*) FROM work_event), is_kept, failing_since FROM mirrored_row JOIN work_item USING (item_id)"
    assert attached.ours.execute(left).fetchall() == [(0, False, None)]


@pytest.mark.parametrize(("attempts", "ago"), [(3, "1 minute"), (1, "15 minutes")])
def test_three_failures_or_a_quarter_of_an_hour_withhold_all_clear(team: Team, attach, attempts: int, ago: str) -> None:
    attached = SHOP.attached(team, attach)
    add(team, "waits", attempts=2, ago="14 minutes")
    assert is_clear(attached)
    add(team, "waits", attempts=attempts, ago=ago)
    assert not is_clear(attached)
    assert "retrying, email: 1 failing again and again" in told("retrying")
    metric = 'fencewatch_retrying_items{{job_type="email",failure="{}"}} 1.0'
    assert [metric.format(failure) in exposition() for failure in ("brief", "lasting")] == [True, True]


def test_a_retrying_cause_has_its_attempts_its_next_time_and_a_list(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    (job, _), _ = add(team, "waits", 2, attempts=26), add(team, "waits", attempts=4, due_in="2 hours")
    add(team, "waits", error=TIMEOUT)
    add(team, "waits", attempts=0, error=None)
    attached.scan()
    assert counts(attached) == {RETRYING: 3, ("retrying", "email", "timeout"): 1}
    ((due,),) = team.run("SELECT to_char(min(run_at) AT TIME ZONE 'UTC', 'HH24:MI') FROM jobs WHERE attempts > 1")
    cause = "/causes/?retrying=yes&type=email&fault=connection+refused"
    assert re.search(f"4 to 26 failed attempts, next at .{{0,12}}{due}", attached.text())
    assert re.search(f"Failed attempts ?4 to 26 ?next at .{{0,12}}{due}", attached.text(cause))
    assert "3 items" in attached.text(cause.replace("causes", "work"))
    assert "Its last attempt failed: connection refused" in attached.text(attached.page(job))
    listed = api_of(attached.people["ada"]).get("items?retrying=yes").json()["items"]
    assert sorted((one["state"], one["error_kind"]) for one in listed) == [
        *[("queued", "connection refused")] * 3,
        ("queued", "timeout"),
    ]


def test_a_row_keeps_its_first_failure_while_it_runs_and_fails_again(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    add(team, "waits", ago="20 minutes")
    attached.scan()
    team.run("UPDATE jobs SET status = 'runs', attempts = 2, error = NULL, changed_at = now()")
    assert (is_clear(attached), counts(attached)) == (False, {RETRYING: 1})
    team.run(f"UPDATE jobs SET status = 'waits', error = '{TIMEOUT}', changed_at = now()")
    assert (is_clear(attached), counts(attached)) == (False, {("retrying", "email", "timeout"): 1})
    team.run("UPDATE jobs SET status = 'failed'")
    attached.scan()
    assert counts(attached) == {("unknown", "email", "timeout"): 1}


def test_a_redriven_row_is_retrying_only_after_it_has_failed_again(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    (job,) = add(team, "waits", attempts=5)
    attached.scan()
    attached.act(job, "abandon")
    assert RETRYING not in counts(attached)
    attached.redrive(job)
    for change in ("is_blocked = false", "status = 'runs', attempts = 6"):
        team.run(f"UPDATE jobs SET {change}")
        assert (is_clear(attached), counts(attached)) == (True, {})
    team.run("UPDATE jobs SET status = 'waits'")
    assert (is_clear(attached), counts(attached)) == (False, {RETRYING: 1})


def test_a_row_that_the_team_has_queued_again_is_retrying_if_it_has_failed_between_two_scans(
    team: Team, attach
) -> None:
    attached = SHOP.attached(team, attach)
    add(team, "failed", attempts=9)
    attached.scan()
    team.run("UPDATE jobs SET status = 'waits', attempts = 13")
    assert (is_clear(attached), counts(attached)) == (False, {RETRYING: 1})


def test_rows_that_spent_attempts_without_failing_are_plain_queued_rows(team: Team, attach) -> None:
    profile = SHOP.reading('failing_since = "CASE WHEN error IS NOT NULL THEN changed_at END"')
    attached = SHOP.attached(team, attach, profile=profile, limits=LIMITS | {"retrying": 30, "queued": 10})
    add(team, "waits", 100, error=None)
    assert (is_clear(attached), len(attached.items()), left_out(attached)) == (True, 10, {})


def test_retrying_rows_keep_their_first_failure_when_more_change_than_a_scan_lists(
    team: Team, attach, monkeypatch
) -> None:
    attached = SHOP.attached(team, attach)
    add(team, "waits", 100, ago="20 minutes")
    attached.scan()
    monkeypatch.setattr(limits, "OF_ONE_SCAN", 40)
    monkeypatch.setattr(sync, "MOST_PASSING", 2)
    team.run("UPDATE jobs SET attempts = 2, changed_at = now()")
    attached.scan()
    lasting = "SELECT count(*) FROM work_item WHERE attempts = 2 AND failing_since < now() - interval '20 minutes'"
    assert (attached.ours.execute(lasting).fetchall(), left_out(attached)) == ([(100,)], {})


def test_retrying_rows_keep_their_first_failure_when_an_update_moves_them_past_the_scan(
    team: Team, attach, monkeypatch
) -> None:
    monkeypatch.setattr(reader, "FIRST", 1)
    monkeypatch.setattr(reader, "LARGEST", 1)
    monkeypatch.setattr(sync, "MOST_PASSING", 2)
    attached = SHOP.attached(team, attach)
    add(team, "waits", 200, ago="20 minutes")
    attached.scan()
    after_first_slice(monkeypatch, lambda: team.run("UPDATE jobs SET attempts = 2, changed_at = now()"))
    attached.scan()
    lasting = "SELECT count(*) FROM work_item WHERE failing_since < now() - interval '20 minutes'"
    assert attached.ours.execute(lasting).fetchall() == [(200,)]


def test_a_row_that_an_earlier_keeper_has_stored_becomes_retrying(team: Team, attach, monkeypatch) -> None:
    attached = SHOP.attached(team, attach)
    add(team, "waits", attempts=9)
    with monkeypatch.context() as earlier:
        lacking = dict.fromkeys(("due_at", "failing_since", "failed_with"))
        earlier.setattr(mirror, "as_read_row", lambda *row, **skew: as_read_row(*row, **skew) | lacking)
        assert is_clear(attached)
    assert (is_clear(attached), counts(attached)) == (False, {RETRYING: 1})
    assert attached.ours.execute("SELECT fence, relabel_at FROM mirrored_row").fetchall() == [(1, None)]


def test_a_mapping_shows_retrying_rows_also_if_an_earlier_release_has_listed_them(team: Team, attach) -> None:
    team.add("queued", 2)
    team.run("UPDATE work_item SET attempts = 3, outcome_code = 'gateway_down' WHERE operation_id = 'queued-1'")
    attached = attach()
    with attached.ours.transaction():
        attached.ours.execute("SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.syncs = 'on'")
        attached.ours.execute("UPDATE work_item SET failing_since = NULL, failed_with = NULL")
        attached.ours.execute(import_module("fencewatch.workitems.migrations.0050_retrying_and_old_rows").REREAD)
    assert (is_clear(attached), counts(attached)) == (False, {("retrying", "legacy", "gateway_down"): 1})
    assert ("3 failed attempts" in attached.text(), "next " in attached.text()) == (True, False)


def test_due_work_that_its_queue_holds_back_counts_after_a_quarter_of_an_hour(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    add(team, "waits", attempts=0, ago="3 hours", due_in="1 day")
    add(team, "waits", attempts=0, ago="3 hours", due_in="-14 minutes")
    team.run("UPDATE jobs SET is_blocked = true")
    assert is_clear(attached)
    add(team, "waits", 3, of="report", attempts=0, ago="3 hours", due_in="-16 minutes")
    team.run("UPDATE jobs SET is_blocked = true")
    assert not is_clear(attached)
    assert re.search("3 jobs are due, the first since .*, but held back by their queue: report", attached.text())
