"""Decisions, alarms and doubts under a profile, after the team's own writes."""

import json

from fencewatch.dashboard.embedded.table_notes import notes_on
from fencewatch.workitems.mirror.scanning import reader
from fencewatch.workitems.mirror.store import conversion as read_rows
from fencewatch.workitems.mirror.table import hidden_rows
from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.mirror.queues import MAILS, RUNS
from tests.mirror.team import Team

HAPPENED = {"verdict": "happened", "evidence": "on the statement"}
NO_SUCCEED = MAILS.profile.partition("succeed =")[0]


def test_a_success_after_the_verdict_happened_is_an_alarm_if_the_row_was_claimed_again(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, "UPDATE mails SET status = 'failed'", profile=NO_SUCCEED)
    attached.let_settle()
    for row in "34":
        attached.act(row, "verdict", **HAPPENED)
    team.run("UPDATE mails SET status = CASE id WHEN 3 THEN 'done' ELSE 'queued' END WHERE id IN (3, 4)")
    assert MAILS.complete(team, MAILS.claim(team, 4))
    attached.scan()
    assert attached.alarms() == {"4": "contradicted"}


def test_a_decision_stands_if_a_clean_up_removes_the_error_that_quarantined_its_row(team: Team, attach) -> None:
    profile = NO_SUCCEED.replace("CASE status WHEN", "CASE WHEN").replace("WHEN '", "WHEN status = '")
    attached = MAILS.attached(team, attach, "UPDATE mails SET last_error = 'Invalid address'", profile=profile)
    attached.act("4", "reject")
    attached.let_settle()
    attached.act("4", "verdict", **HAPPENED)
    team.run("UPDATE mails SET last_error = NULL")
    attached.scan()
    assert (attached.items()["4"], attached.alarms()) == ("succeeded", {})


def test_a_due_time_that_passes_ends_no_decision_but_a_new_one_does(team: Team, attach) -> None:
    last_change = 'updated_at = "greatest(locked_at, CASE WHEN run_at <= now() THEN run_at END)"'
    attached = MAILS.attached(team, attach, "UPDATE mails SET status = 'queued'", profile=MAILS.reading(last_change))
    team.run("UPDATE mails SET run_at = now() + interval '1 day'")
    attached.scan()
    attached.act("2", "abandon")
    attached.act("3", "abandon")
    team.run("UPDATE mails SET run_at = now() + interval '1 second' WHERE id = 1")
    attached.scan()
    attached.act("1", "abandon")
    wait_until(lambda: team.run("SELECT FROM mails WHERE run_at < now()").rowcount, what="it is due")
    team.run(
        "UPDATE mails SET run_at = run_at + (id = 2)::int * interval '1 day', locked_at = CASE id WHEN 3 THEN now() END"
    )
    attached.scan()
    assert attached.alarms() == dict.fromkeys("23", "contradicted")
    assert "and how often, and acknowledge the alarm" in attached.text(attached.page("2"))


def test_after_a_change_of_the_profile_items_keep_their_age_and_pages_stay_true(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, "UPDATE mails SET status = 'failed'", profile=NO_SUCCEED)
    attached.let_settle()
    attached.deny("2")
    attached.act("3", "verdict", **HAPPENED)
    attached.map(profile=MAILS.profile)
    team.run("UPDATE mails SET attempts = 9 WHERE id = 5")
    attached.scan()
    old = "SELECT operation_id FROM work_item WHERE updated_at < now() - interval '1 hour' AND operation_id > '3'"
    assert (attached.ours.execute(old).fetchall(), attached.form("4", "verdict")) == ([("4",)], None)
    assert "does not count: the row or the profile has changed" in attached.text(attached.page("2"))
    attached.let_settle()
    attached.act("4", "verdict", **HAPPENED)
    assert [row for row in "34" if "its row stays as it is" in attached.text(attached.page(row))] == ["3"]


def test_another_job_with_the_key_of_a_vanished_row_does_not_end_its_alarm(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, "UPDATE mails SET status = 'failed'")
    team.run("ALTER TABLE mails DROP CONSTRAINT mails_status_check")
    team.run("DELETE FROM mails WHERE id < 4; UPDATE mails SET status = 'odd' WHERE id = 4")
    attached.scan()
    assert attached.alarms() == dict.fromkeys("1234", "vanished")
    team.run("""INSERT INTO mails (id, status, payload) VALUES (1, 'queued', '{}'), (2, 'failed', '[]'), (3, 'failed', '{}');
                UPDATE mails SET status = 'queued' WHERE id = 4""")
    for status in ("failed", "done", "done"):
        attached.scan()
        assert attached.alarms() == dict.fromkeys("12", "vanished")
        team.run(f"UPDATE mails SET status = '{status}'")
    assert "2 unresolved rows have vanished" in attached.text()
    assert "may be another job" in attached.text(attached.page("1"))


def test_a_batch_fails_a_redriven_row_that_is_no_longer_understood(team: Team, attach) -> None:
    attached = RUNS.attached(team, attach)
    attached.let_settle()
    attached.deny("4")
    batch = attached.start_batch("redrive", ["4"])
    assert attached.ben
    batches.decide(attached.people["ben"], "agree_to_batch", batch)
    attached.run_batches()
    team.run("UPDATE runs SET status = 'timed_out' WHERE id = 4")
    attached.scan()
    attached.run_batches()
    assert batches.results(attached.ours, batch) == [("failed", "gone")]


def test_the_settle_time_does_not_wait_for_a_time_in_the_future(team: Team, attach) -> None:
    later = "UPDATE mails SET run_at = 'infinity', status = 'failed' WHERE id = "
    attached = MAILS.attached(team, attach, f"{later} 4", profile=MAILS.reading("updated_at = 'run_at'"))
    team.run(f"{later} 1")
    attached.scan()
    assert not any(attached.form(row, "verdict") for row in "14")
    attached.let_settle()
    assert all(attached.form(row, "verdict") for row in "14")


def test_a_row_stays_overdue_until_it_is_claimed_or_postponed(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, "UPDATE mails SET status = 'queued'")
    team.run("UPDATE mails SET attempts = attempts + (id = 1)::int, run_at = run_at + (id / 5) * interval '1 day'")
    attached.scan()
    assert "3 queued rows are due" in attached.text()


def test_scans_find_a_row_that_the_profiles_unfinished_filter_hides(team: Team, attach, monkeypatch) -> None:
    monkeypatch.setattr(hidden_rows, "MOST_PAGES", 32)
    monkeypatch.setattr(hidden_rows, "STEP_SECONDS", 60)
    rows = """TRUNCATE mails; ALTER TABLE mails SET (fillfactor = 10);
              INSERT INTO mails (id, status) SELECT generate_series(1, 800), 'done'"""
    profile = MAILS.reading("unfinished = \"status IN ('queued', 'running')\"")
    attached = MAILS.attached(team, attach, rows, profile=profile)
    for status, shown in (("failed", "The profile hides rows"), ("done", "All clear")) * 2:
        team.run(f"UPDATE mails SET status = '{status}' WHERE id = 1")
        for _ in range(4):
            attached.scan()
        text = attached.text()
        assert [words for words in ("The profile hides rows", "All clear") if words in text] == [shown]

    team.run("INSERT INTO mails (id, status) SELECT generate_series(801, 3000), 'done' UNION ALL SELECT 0, 'failed'")
    attached.map(profile=profile)
    assert "is not true for rows that are dead" in " ".join(notes_on(attached.source, attached.table, acts=False))


def test_the_search_for_hidden_rows_gets_past_a_finished_row_that_cannot_be_read(
    team: Team, attach, monkeypatch
) -> None:
    monkeypatch.setattr(hidden_rows, "STEP_SECONDS", 60)
    profile = MAILS.reading("unfinished = \"status = 'queued'\"").replace(
        "'succeeded'", "repeat('succeeded', (id / id)::int)"
    )
    attached = MAILS.attached(team, attach, "TRUNCATE mails", profile=profile)
    team.run("INSERT INTO mails (id, status) SELECT 301, 'failed' UNION ALL SELECT generate_series(300, 0, -1), 'done'")
    for _ in range(8):
        attached.scan()
    assert ("The profile hides rows" in attached.text(), attached.said) == (True, [])


def test_rows_that_die_without_a_write_are_listed_among_many_old_ones(team: Team, attach, monkeypatch) -> None:
    monkeypatch.setattr(reader, "MANY", 10)
    dies = "THEN CASE WHEN t.id IN (TABLE failures) THEN 'dead' ELSE 'queued' END"
    rows = """TRUNCATE mails; CREATE TABLE failures (id int);
        INSERT INTO mails (id, status, run_at) SELECT generate_series(1001, 1050), 'failed', '2020-01-01';
        INSERT INTO mails (id, status) SELECT generate_series(1, 300), 'queued'"""
    profile = MAILS.reading("updated_at = 'run_at'").replace("THEN 'queued'", dies)
    attached = MAILS.attached(team, attach, rows, profile=profile)
    team.run("INSERT INTO failures SELECT generate_series(1, 300)")
    attached.scan()
    attached.scan()
    assert list(attached.items().values()) == ["unknown"] * 300


def test_the_hashes_of_a_rows_values_equal_those_stored_by_schema_20(team: Team, attach) -> None:
    """A row's `marks` are hashes of the values that reveal a new run, and must survive an upgrade.

    If their keys changed, the first run after the upgrade would go unseen. If their values changed, a backfill would
    look like a run.
    """
    rows = "UPDATE mails SET run_at = '2100-01-01Z', last_error = 'timeout'"
    attached = MAILS.attached(team, attach, rows, profile=MAILS.reading("updated_at = 'run_at'"), time_zone="UTC")
    ((marks,),) = attached.ours.execute("SELECT facts -> 'marks' FROM mirrored_row WHERE operation_id = '4'")
    assert marks == {
        "19981f1fc8b6": "3912a1d67a34",
        "496e07c21902": "0a6854c29fba",
        "6be6e5c319b0": "133044a81076",
        "7e6ef63fb953": "a76529fe8b03",
        "bfe4e58435d4": "b0b2796024c2",
    }


def test_times_stored_by_schema_20_still_reveal_a_new_run_and_let_items_settle(team: Team, attach) -> None:
    profile = NO_SUCCEED.replace("[write]", 'updated_at = "CASE WHEN run_at <= now() THEN run_at END"\n[write]')
    rows = "UPDATE mails SET status = 'failed', run_at = date_trunc('second', now())"
    attached = MAILS.attached(team, attach, rows, profile=profile)
    attached.let_settle()
    for row in "12":
        attached.act(row, "verdict", **HAPPENED)
    sql = attached.table.values["updated_at"]
    marks = {read_rows._short(sql, ""): read_rows._short(*team.run(f"SELECT {sql} FROM mails").fetchone())}
    attached.ours.execute("UPDATE mirrored_row SET facts = jsonb_set(facts, '{marks}', %s)", [json.dumps(marks)])
    with attached.ours.transaction():
        attached.ours.execute("SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.syncs = 'on'")
        attached.ours.execute("UPDATE work_item SET updated_at = '2100-01-01Z' WHERE operation_id = '3'")
    team.run("UPDATE mails SET run_at = CASE id WHEN 2 THEN now() ELSE run_at END")
    attached.scan()
    attached.let_settle()
    assert (attached.alarms(), bool(attached.form("3", "verdict"))) == ({"2": "contradicted"}, True)
    assert "This is about an earlier run" in attached.text(attached.page("2"))


def test_a_row_that_is_deleted_after_it_was_closed_as_unresolved_stops_no_scan(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    attached.let_settle()
    attached.act("4", "verdict", verdict="cannot_tell")
    team.run("DELETE FROM mails WHERE id = 4; UPDATE mails SET status = 'failed' WHERE id = 2")
    attached.scan()
    assert (attached.items()["4"], attached.items()["2"], attached.alarms()) == ("gone", "unknown", {})
