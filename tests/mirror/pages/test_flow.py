"""The counts of an attached table's done, failed and waiting jobs: on the overview, in the trends, for Prometheus."""

import datetime
import re

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.mirror import counting
from fencewatch.workitems.mirror.scanning import finished
from fencewatch.workitems.mirror.table import connection, walk
from fencewatch.workitems.queries.common.reading import database_clock
from fencewatch.workitems.queries.trends import flow as flows
from fencewatch.workitems.queries.trends.periods import DAY, MONTH, WEEK
from tests.mirror.attached import Attached
from tests.mirror.flow_pages import by_type, chart_values, panel_words
from tests.mirror.shop import SHOP, add
from tests.mirror.team import Team

BY_MINUTE = """
SELECT date_trunc('minute', changed_at), count(*) FILTER (WHERE status = 'done'),
       count(*) FILTER (WHERE status = 'failed')
  FROM jobs WHERE status IN ('done', 'failed') AND changed_at > now() - interval '170 minutes' GROUP BY 1
"""


@pytest.fixture
def shop(team: Team, attach):
    """Attaches the shop's table, with the rows that the test has added by then, and counts them."""
    team.run(f"{SHOP.schema}; GRANT SELECT ON jobs TO {team.role}")

    def attached(profile: str = SHOP.profile) -> Attached:
        found = attach(profile=profile)
        found.count()
        return found

    return attached


def flow_of(attached: Attached, period=None, job_type: str = "") -> flows.Flow:
    assert attached.ada
    with operator_context(attached.people["ada"].pk) as person:
        if period is None:
            return flows.recent_flow(person.scope, at=database_clock())
        return flows.flow(person.scope, period, at=database_clock() + datetime.timedelta(minutes=1), job_type=job_type)


def totals(attached: Attached, period=DAY, job_type: str = "") -> tuple[int | None, int | None]:
    total = flow_of(attached, period, job_type).total
    return total.done, total.failed


def metrics(name: str) -> dict[str, float]:
    lines = re.findall(rf"^fencewatch_{name}(\S*) (\S+)$", exposition(), re.MULTILINE)
    return {labels: float(value) for labels, value in lines}


def test_the_first_count_has_the_last_day_and_each_minute_equals_sql(team, shop) -> None:
    add(team, "done", 5, ago="3 days")
    add(team, "done", 300, ago="20 hours")
    add(team, "done", 400, ago="2 hours")
    add(team, "failed", 600, ago="40 minutes")
    add(team, "done", 200, of="report", ago="5 minutes")
    attached = shop()
    steps = flow_of(attached).steps
    counted = {at: (one.done or 0, one.failed or 0) for at, one in steps.items() if one.done or one.failed}
    assert counted == {at: (done, failed) for at, done, failed in team.run(BY_MINUTE)}
    assert [totals(attached, period) for period in (DAY, WEEK, MONTH)] == [(900, 600)] * 3
    assert by_type(attached.ada) == {
        "email": ["400", "600", "60 %", "0", "–"],
        "report": ["200+", "0+", "0 %", "0", "–"],
    }
    ((first, last),) = team.run("SELECT min(changed_at), max(changed_at) FROM jobs WHERE status = 'failed'")
    burst = flow_of(attached).burst
    assert abs(burst.since - first) < datetime.timedelta(minutes=1) > abs(burst.until - last)
    assert f"jobs failed from {burst.since:%H:%M}" in panel_words(attached.ada).replace(f"{burst.since:%d %b} ", "")
    assert sum(filter(None, chart_values(attached.ada, "failed", "?type=email"))) == 600
    assert set(chart_values(attached.ada, "failed", "?type=report")) <= {None, 0}
    assert "counted" in panel_words(attached.ada)


def test_the_time_before_the_oldest_row_is_a_gap_and_an_idle_time_after_it_is_zero(team, shop) -> None:
    add(team, "done", 1, ago="61 minutes")
    done = [point.value for point in flow_of(shop()).series("done")]
    first = done.index(1)
    assert (set(done[:first]), set(done[first + 1 : -1])) == ({None}, {0})


def test_pruning_lowers_no_number_and_later_jobs_of_a_pruned_bucket_are_added(team, shop) -> None:
    add(team, "done", 50, ago="10 minutes")
    add(team, "failed", 20, ago="10 minutes")
    attached = shop()
    before = flow_of(attached).steps
    team.run("DELETE FROM jobs")
    add(team, "done", 7, ago="2 minutes")
    for _ in range(2):
        attached.count()
        assert [totals(attached, period) for period in (None, DAY, MONTH)] == [(57, 20)] * 3
    after = flow_of(attached).steps
    kept = [at for at, one in before.items() if one.failed]
    assert kept
    assert [after[at] for at in kept] == [before[at] for at in kept]
    assert metrics("finished_jobs_total") == {
        '{job_type="email",outcome="done"}': 57,
        '{job_type="email",outcome="failed"}': 20,
    }
    assert metrics("finished_until_timestamp_seconds")[""] == pytest.approx(flow_of(attached).counted_until.timestamp())


def test_a_minute_is_counted_whole_although_its_first_jobs_are_pruned_before_it_ends(team, shop) -> None:
    ((minute,),) = team.run("SELECT date_trunc('minute', now()) - interval '2 minutes'")
    move = "UPDATE jobs SET changed_at = timestamptz '{}' + interval '{} seconds'"
    add(team, "done", 4)
    team.run(move.format(minute, 5))
    attached = shop()
    team.run("DELETE FROM jobs")
    add(team, "done", 3)
    team.run(move.format(minute, 45))
    attached.count()
    assert flow_of(attached).steps[minute].done == 7


def test_a_job_that_commits_late_is_counted_at_its_own_time(team, shop) -> None:
    add(team, "done", 2, ago="5 hours")
    attached = shop()
    add(team, "done", 3, ago="4 hours")
    attached.count()
    assert totals(attached) == (5, 0)


def test_failures_without_a_success_in_the_table_give_no_zero_and_no_share(team, shop) -> None:
    add(team, "failed", 30, ago="10 minutes")
    attached = shop()
    assert by_type(attached.ada) == {"email": ["not known", "30+", "not known", "0", "–"]}
    assert "No success of email is in the table" in panel_words(attached.ada)
    for measure in ("done", "failure_share"):
        assert set(chart_values(attached.ada, measure)) == {None}
    assert metrics("finished_jobs_total") == {'{job_type="email",outcome="failed"}': 30}


def test_one_job_type_that_deletes_its_successes_does_not_raise_the_share_of_all(team, shop) -> None:
    add(team, "done", 1, ago="4 hours")
    add(team, "done", 90, ago="10 minutes")
    add(team, "failed", 10, ago="10 minutes")
    add(team, "failed", 500, of="sync", ago="10 minutes")
    total = flow_of(shop()).total
    assert (total.failed, total.failure_share, total.is_done_cut) == (510, 0.1, True)


def test_the_sum_of_all_successes_is_no_zero_while_those_of_one_job_type_are_not_seen(team, shop) -> None:
    add(team, "done", of="report", ago="5 hours")
    add(team, "failed", 30, ago="10 minutes")
    assert {point.value for point in flow_of(shop()).series("done")} == {None}


def test_a_count_goes_on_after_the_table_was_locked(team, shop, monkeypatch) -> None:
    add(team, "done", 3)
    attached, read_part = shop(), finished.Count.read_part
    add(team, "done", 2)

    def read_under_a_lock(count: finished.Count, source: connection.Source) -> None:
        with team.superuser.transaction():
            team.run("LOCK TABLE jobs")
            while not count.is_over:
                read_part(count, source)

    with monkeypatch.context() as patched:
        patched.setattr(finished.Count, "read_part", read_under_a_lock)
        attached.sync.counting.hasten()
        attached.sync.poll_if_due(attached.mirror)
    assert attached.sync.counting.is_under_way
    attached.count()
    assert totals(attached)[0] == 5


def test_a_leftover_success_proves_nothing_once_running_jobs_are_seen_to_vanish(team, shop) -> None:
    add(team, "done", 1, ago="2 hours")
    add(team, "failed", 10, ago="10 minutes")
    add(team, "runs", 3)
    attached = shop()
    assert flow_of(attached).total.failure_share == 1
    team.run("DELETE FROM jobs WHERE status = 'runs'")
    attached.count()
    found = flow_of(attached)
    assert (found.total.failure_share, {point.value for point in found.series("done")}) == (None, {None, 1})


def test_a_profile_without_a_time_says_not_known_and_reads_no_finished_row(team, shop) -> None:
    add(team, "done", 5)
    add(team, "waits", 2, due_in="-1 hour", attempts=0)
    attached = shop(re.sub(r"\n(updated_at|due_at) = .*", "", SHOP.profile))
    assert by_type(attached.ada) == {"email": ["not known", "not known", "not known", "2", "not known"]}
    assert "the profile gives a row no time" in panel_words(attached.ada)
    assert set(chart_values(attached.ada, "done")) == {None}
    assert metrics("finished_jobs_total") == {}


def test_a_cancelled_job_is_no_failure(team, shop) -> None:
    state = "WHEN 'done' THEN 'succeeded' WHEN 'cancelled' THEN 'failed_terminal' WHEN 'refused' THEN 'failed_terminal'"
    profile = SHOP.profile.replace("WHEN 'done' THEN 'succeeded'", state).replace(
        "[write]", """outcome_code = "CASE status WHEN 'cancelled' THEN 'job_cancelled' END"\n[write]"""
    )
    for status, rows in (("done", 1), ("cancelled", 2), ("refused", 4)):
        add(team, status, rows)
    assert totals(shop(profile)) == (1, 4)


def test_all_due_rows_wait_by_job_type_although_only_some_are_listed(team, shop) -> None:
    add(team, "waits", 1200, due_in="-2 hours", ago="3 hours", attempts=0, error=None)
    add(team, "waits", 3, of="report", due_in="-10 minutes", ago="1 hour", attempts=0, error=None)
    add(team, "waits", 9, of="report", due_in="1 hour", attempts=0, error=None)
    attached = shop()
    assert {name: row[3:] for name, row in by_type(attached.ada).items()} == {
        "email": ["1,200", "2 h"],
        "report": ["3", "10 min"],
    }
    assert metrics("queued_items") == {'{job_type="email"}': 1200, '{job_type="report"}': 3, '{job_type="legacy"}': 0}
    assert metrics("queue_age_seconds")['{job_type="report"}'] == pytest.approx(600, abs=59)
    attached.ours.execute("SELECT roll_up(clock_timestamp() - interval '1 minute'), roll_up(clock_timestamp())")
    assert max(filter(None, chart_values(attached.ada, "backlog"))) == 1203
    assert max(filter(None, chart_values(attached.ada, "longest_wait", "?type=report"))) == pytest.approx(600, abs=59)
    team.run("DELETE FROM jobs WHERE type = 'report'")
    attached.scan()
    assert by_type(attached.ada)["report"][3:] == ["0", "–"]


def test_a_tenants_pages_are_the_same_whatever_another_tenant_does(team, shop) -> None:
    add(team, "done", 40, ago="20 minutes")
    add(team, "failed", 10, ago="10 minutes")
    attached = shop()
    nora = attached.person("nora", "north")

    def seen() -> list:
        values = [chart_values(nora, measure, "?period=week") for measure in ("done", "failed", "failure_share")]
        return [by_type(nora), [[one for one in chart if one is not None] for chart in values]]

    before = seen()
    assert before[0]["email"][:2] == ["40+", "10+"]
    for status in ("done", "failed", "waits"):
        for job_type in ("email", "secret"):
            add(team, status, 30, of=job_type, shop="south", ago="9 hours", due_in="-1 hour")
    attached.count()
    assert seen() == before
    assert totals(attached) == (100, 70)
    with operator_context(attached.people["nora"].pk) as person:
        everybody = type(person.scope)(sees_all=True)
        assert flows.recent_flow(everybody, at=database_clock()).total.done is None


def test_a_count_stores_no_tenant_and_a_later_one_gives_a_new_tenant_its_last_day(team, shop) -> None:
    add(team, "done", 8, shop="west", ago="6 hours")
    attached = shop()
    assert (attached.ours.execute("SELECT count(*) FROM tenant").fetchone(), totals(attached)) == ((0,), (8, 0))
    add(team, "runs", shop="west")
    attached.count()
    assert sum(filter(None, chart_values(attached.person("will", "west"), "done"))) == 8


def test_a_profile_with_other_job_types_counts_the_last_day_anew_and_not_twice(team, shop) -> None:
    add(team, "done", 6)
    attached = shop()
    attached.map(profile=SHOP.profile.replace('job_type = "type"', 'job_type = "upper(type)"'))
    attached.count()
    assert (totals(attached), totals(attached, job_type="EMAIL")) == ((6, 0), (6, 0))


def test_jobs_that_were_counted_as_untyped_do_not_count_again_once_their_type_is_admitted(team, shop) -> None:
    add(team, "done", 400, ago="10 minutes")
    team.run("UPDATE jobs SET type = 'a' || id")
    add(team, "done", 9, of="webhook", ago="10 minutes")
    attached = shop()
    assert "webhook" not in "".join(metrics("finished_jobs_total"))
    add(team, "runs", of="webhook")
    attached.count()
    assert (totals(attached), totals(attached, job_type="webhook")) == ((409, 0), (9, 0))
    assert sum(metrics("finished_jobs_total").values()) == 409


def test_a_finished_row_that_cannot_be_read_is_skipped_and_not_tried_by_the_next_count(team, shop, monkeypatch) -> None:
    add(team, "done", 300)
    add(team, "done", 1, payload=r'{"shop": "\u0000"}')
    add(team, "done", 300)
    attached = shop()
    assert totals(attached) == (600, 0)
    monkeypatch.setattr(walk, "MOST_SKIPPED", 0)
    add(team, "done", 5, ago="1 hour")
    attached.count()
    assert (totals(attached), flow_of(attached).fault) == ((605, 0), "")


def test_the_page_says_why_nothing_is_counted_if_the_profile_fails_on_many_finished_rows(
    team, shop, monkeypatch
) -> None:
    add(team, "done", 200)
    add(team, "done", 3, payload=r'{"shop": "marker\u0000"}')
    monkeypatch.setattr(walk, "MOST_SKIPPED", 2)
    said = panel_words(shop().ada)
    assert "cannot be counted: the profile fails on finished rows" in said
    assert "marker" not in said


def test_a_row_that_moves_during_a_count_is_not_counted_twice(team, shop, monkeypatch) -> None:
    add(team, "done", 600)
    team.run("DELETE FROM jobs WHERE ctid < '(3,0)'; ALTER TABLE jobs SET (autovacuum_enabled = off)")
    team.run("VACUUM jobs")
    ((rows,),) = team.run("SELECT count(*) FROM jobs")
    advance = walk.Walk.advance

    def advance_and_move_rows(self: walk.Walk, **how) -> None:
        advance(self, **how)
        self.size = walk.PAGE
        team.run(f"UPDATE jobs SET attempts = 2 WHERE ctid >= '({self.end // walk.PAGE},0)' AND attempts = 1")

    with monkeypatch.context() as patch:
        patch.setattr(walk.Walk, "over", lambda extent: walk.Walk(end=extent.pages * walk.PAGE, size=walk.PAGE))
        patch.setattr(walk.Walk, "advance", advance_and_move_rows)
        attached = shop()
    assert totals(attached) == (rows, 0)


def test_a_step_stops_once_its_statements_have_earned_the_pause_after_a_scan(team, shop, monkeypatch) -> None:
    add(team, "done", 600)
    attached, parts = shop(), []
    read_part = finished.Count.read_part

    def read_slowly(count: finished.Count, source: connection.Source) -> None:
        count.walk.size = walk.PAGE
        read_part(count, source)
        parts.append(source.is_in_a_hurry)
        source.free_at = counting.time.monotonic() + counting.REST_SECONDS

    monkeypatch.setattr(finished.Count, "read_part", read_slowly)
    attached.sync.counting.hasten()
    attached.sync.poll_if_due(attached.mirror)
    assert (parts, attached.sync.counting.is_under_way) == ([False], True)


def test_tenants_with_a_user_keep_their_numbers_if_there_are_too_many_buckets(team, shop, monkeypatch) -> None:
    for number in range(8):
        add(team, "failed", 2, shop=f"shop-{number}", ago="5 hours")
    attached = shop()
    ida = attached.person("ida", "shop-5")
    monkeypatch.setattr(counting, "MOST_BUCKETS", 3)
    add(team, "failed", 3, shop="shop-5", ago="1 hour")
    for _ in range(4):
        attached.count()
    assert (totals(attached), sum(filter(None, chart_values(ida, "failed")))) == ((None, 19), 5)


def test_a_view_is_counted_in_one_statement(team, shop) -> None:
    add(team, "done", 12)
    team.run(f"CREATE VIEW all_jobs AS SELECT * FROM jobs; GRANT SELECT ON all_jobs TO {team.role}")
    assert totals(shop(SHOP.profile.replace('"jobs"', '"all_jobs"'))) == (12, 0)


def test_a_mapped_table_is_counted_too(team, attach) -> None:
    team.add("succeeded", 5)
    team.add("failed_terminal", 2)
    team.run("UPDATE work_item SET updated_at = now() - interval '1 hour'")
    attached = attach()
    attached.count()
    assert totals(attached) == (5, 2)
