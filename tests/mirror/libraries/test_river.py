"""Tests that apply only to River: its rescuer, cleaner, unique keys, pauses and migrations."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mirror.libraries.bank import FAILS, IS_INVALID
from tests.mirror.libraries.river import River
from tests.mirror.starting import grant_as_printed, refusal, start
from tests.mirror.team import Team

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]


@pytest.fixture
def queue(team: Team, tmp_path: Path) -> Iterator[River]:
    with River.installed(team, tmp_path) as made:
        yield made


def test_river_is_read_by_the_url_alone_and_acts_only_when_its_profile_is_named(queue: River) -> None:
    grant_as_printed(queue.team, queue.schema, *queue.options)
    found, named = start(queue.team).table, start(queue.team, *queue.options).table
    assert (found.profile.source, found.is_known) == ("river", True)
    assert "--profile river" in found.read_only
    assert (named.read_only, named.profile.late_writes) == ("", "rejected while parked")


def test_the_migrations_6_to_8_of_the_main_line_are_known(queue: River) -> None:
    queue.team.run("INSERT INTO river_migration VALUES ('main', 9), ('pro', 20)")
    known = []
    for version in range(9, 4, -1):
        queue.team.run(f"DELETE FROM river_migration WHERE line = 'main' AND version > {version}")
        if start(queue.team).table.is_known:
            known.append(version)
    assert known == [8, 7, 6]


def test_a_table_without_rivers_record_of_migrations_acts_when_its_profile_is_named(queue: River) -> None:
    grant_as_printed(queue.team, queue.schema, *queue.options)
    queue.team.run("DROP TABLE river_migration")
    assert "--profile river" in start(queue.team).table.read_only
    assert start(queue.team, *queue.options).table.read_only == ""


def test_the_rescuer_and_the_cleaner_spare_a_taken_job(queue: River, attach) -> None:
    taken, rerun = queue.enqueue(retries=True), queue.enqueue(retries=True)
    queue.freeze_worker(taken, rerun).kill()
    queue.let_pass("20 minutes")
    attached = attach(profile=queue.profile)
    assert queue.row(attached, rerun).lease_expires_at < queue.now(), "it is listed before the rescuer reruns it"
    attached.act(taken, "revoke")
    queue.let_pass("1 hour")
    queue.rescue()
    queue.work_off(rerun)
    queue.let_pass("8 days")
    queue.clean()
    assert (queue.bank.payments, queue.of(rerun, "state"), queue.of(taken, "state")) == ([rerun], None, "discarded")


@pytest.mark.long
def test_a_job_is_quarantined_only_if_each_attempt_has_reported_an_invalid_payload(queue: River, attach) -> None:
    queue.freeze_worker(rescued := queue.enqueue({"later_runs": "is invalid"}, retries=True)).kill()
    queue.let_pass("61 minutes")
    queue.rescue()
    failed = queue.enqueue(FAILS | {"later_runs": "is invalid"}, retries=True)
    invalid = queue.enqueue(IS_INVALID | {"later_runs": "is invalid"}, retries=True)
    queue.team.run("UPDATE river_job SET max_attempts = 2")
    queue.work_off(rescued, failed, invalid)
    queue.let_pass("1 day")
    queue.work_off(failed, invalid)
    attached = attach(profile=f'{queue.profile}read.invalid_payload = "{queue.invalid_payload}"')
    assert attached.items() == {rescued: "unknown", failed: "unknown", invalid: "quarantined"}
    assert [queue.row(attached, job).outcome_code for job in (rescued, failed)] == ["attempt_lost", None]


@pytest.mark.long
def test_a_snoozed_a_pending_and_a_cancelled_job_need_no_operator(queue: River, attach) -> None:
    queue.work_off(snoozed := queue.enqueue({"snoozes": True}))
    pending, cancelled = queue.enqueue(), queue.enqueue()
    queue.team.run(f"UPDATE river_job SET state = 'pending' WHERE id = {pending}")
    queue.team.run(f"UPDATE river_job SET state = 'cancelled', finalized_at = now() WHERE id = {cancelled}")
    attached = attach(profile=queue.profile)
    assert attached.items() == {snoozed: "queued", pending: "queued", cancelled: "failed_terminal"}
    assert (queue.row(attached, snoozed).failing_since, queue.row(attached, pending).is_claimable) == (None, False)


@pytest.mark.long
def test_a_job_that_is_redriven_in_a_paused_queue_runs_when_the_queue_resumes(queue: River, attach) -> None:
    queue.work_off(job := queue.enqueue(FAILS))
    queue.team.run("INSERT INTO river_queue VALUES ('default', now())")
    attached = attach(profile=queue.profile)
    attached.redrive(job)
    queue.let_pass("2 minutes")
    assert (queue.row(attached, job).state, queue.row(attached, job).is_claimable) == ("queued", False)
    queue.team.run("UPDATE river_queue SET paused_at = NULL")
    queue.work_off(job)
    assert queue.bank.payments == [job]


@pytest.mark.long
def test_a_later_job_that_has_freed_the_unique_key_again_still_bars_a_redrive(queue: River, attach) -> None:
    queue.work_off(first := queue.enqueue(FAILS, key="invoice"))
    queue.work_off(second := queue.enqueue(FAILS, key="invoice"))
    attached = attach(profile=queue.profile)
    assert [set(queue.row(attached, job, searches=True).why_not) for job in (first, second)] == [{"requeue"}, set()]


@pytest.mark.long
def test_a_job_that_happened_takes_its_unique_key_back_unless_another_job_holds_it(queue: River, attach) -> None:
    queue.work_off(alone := queue.enqueue(FAILS, key="refund"), replaced := queue.enqueue(FAILS, key="invoice"))
    queue.enqueue(later=True, key="invoice")
    (attached := attach(profile=queue.profile)).let_settle()
    for job in (alone, replaced):
        attached.act(job, "verdict", verdict="happened", evidence="it is on the statement")
    assert [queue.of(job, "state") for job in (alone, replaced)] == ["completed"] * 2
    assert [queue.of(job, "unique_states IS NOT NULL") for job in (alone, replaced)] == [True, False]


def test_an_index_of_rivers_own_finds_the_unfinished_jobs(queue: River) -> None:
    queue.team.run(
        "INSERT INTO river_job (kind, args, max_attempts, state, finalized_at)"
        " SELECT 'pay', '{}', 1, 'completed', now() FROM generate_series(1, 5000); ANALYZE river_job"
    )
    plan = str(queue.team.run(f"EXPLAIN SELECT * FROM river_job t WHERE {queue.read['unfinished']}").fetchall())
    assert ("Index Cond" in plan, "Seq Scan" in plan) == (True, False)


def test_a_schema_before_unique_states_is_refused_with_its_version(queue: River, monkeypatch) -> None:
    monkeypatch.chdir(queue.folder)  # the refusal comes with a draft
    queue.team.run("DELETE FROM river_migration WHERE version > 4; ALTER TABLE river_migration DROP line")
    queue.team.run("ALTER TABLE river_job DROP unique_key, DROP unique_states")
    assert "it has the migration 4, and the profile knows 6 to 8" in refusal(queue.team, *queue.options)
