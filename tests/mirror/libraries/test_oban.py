"""Tests that apply only to Oban: its retry, rescue, pruner and schema versions."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mirror.libraries.bank import FAILS, HANGS, IS_INVALID
from tests.mirror.libraries.oban import ElixirOban, Oban
from tests.mirror.starting import start
from tests.mirror.team import Team

pytestmark = pytest.mark.programs


@pytest.fixture
def queue(team: Team, tmp_path: Path) -> Iterator[Oban]:
    with Oban.installed(team, tmp_path) as made:
        yield made


def test_a_redrive_equals_obans_own_retry_in_any_time_zone(queue: Oban, attach) -> None:
    job, twin = queue.enqueue(FAILS), queue.enqueue(FAILS)
    queue.work_off(job, twin)
    attached = attach(profile=queue.profile, url=f"{queue.team.url}?options=-c%20timezone%3DAsia/Tokyo")
    assert abs(queue.row(attached, job).updated_at - queue.now()) < 3600
    attached.redrive(job)
    queue.call("retry", twin)
    times = "id, errors, meta, inserted_at, attempted_at, scheduled_at"
    same = f"(to_jsonb(t) - '{{{times}}}'::text[], age(timezone('UTC', now()), scheduled_at) BETWEEN '0' AND '1 hour')"
    assert queue.of(job, same) == queue.of(twin, same)


def test_pages_hide_what_a_library_cannot_have_until_a_profile_adds_it(queue: Oban, attach, tmp_path: Path) -> None:
    queue.work_off(queue.enqueue(FAILS))

    def shown(attached) -> list[bool]:
        pages = "".join(attached.ada.get(path).text for path in ("/", "/work/", "/job-types/", "/trends/", "/audit/"))
        return [words in pages for words in ("Quarantined", "Inbox", "untyped jobs", 'name="target"')]

    attached = attach(profile=queue.profile)
    assert shown(attached) == [False] * 4
    attached.map(profile='extends = "oban"\nread.invalid_payload = "false"')
    assert shown(attached) == [True, True, False, False]


def test_a_job_that_reported_its_error_has_no_warning_of_a_lost_claim_after_it_is_cancelled(
    queue: Oban, attach
) -> None:
    queue.work_off(job := queue.enqueue(FAILS))
    (attached := attach(profile=queue.profile)).let_settle()
    attached.act(job, "verdict", verdict="did_not_happen+abandon")
    assert (attached.items()[job], "lost its claim" in attached.text(attached.page(job))) == ("failed_terminal", False)


def test_the_rescue_and_the_pruner_spare_a_taken_job(queue: Oban, attach) -> None:
    taken, rerun = queue.enqueue(retries=True), queue.enqueue(retries=True)
    queue.freeze_worker(taken, rerun).kill()
    queue.let_pass("270 seconds")
    attached = attach(profile=queue.profile)
    assert queue.row(attached, rerun).lease_expires_at < queue.now(), "it is listed before the rescue reruns it"
    attached.act(taken, "revoke")
    queue.let_pass("2 days")
    queue.call("rescue")
    queue.work_off(rerun)
    queue.let_pass("2 days")
    queue.call("prune")
    assert (queue.bank.payments, queue.of(rerun, "state"), queue.of(taken, "state")) == ([rerun], None, "discarded")
    assert queue.of(taken, "scheduled_at > now()"), "some of Elixir's pruners go by that column"


def test_a_job_that_oban_gave_up_while_it_ran_is_not_quarantined(queue: Oban, attach):
    queue.work_off(rescued := queue.enqueue(IS_INVALID))
    queue.call("retry", rescued)
    queue.freeze_worker(rescued)
    queue.let_pass("6 minutes")
    queue.call("rescue")
    timed_out, invalid = queue.enqueue(HANGS | {"timeout": 0.1}), queue.enqueue(IS_INVALID)
    queue.work_off(timed_out, invalid)
    attached = attach(profile=f'{queue.profile}read.invalid_payload = "true"')
    assert attached.items() == {rescued: "unknown", timed_out: "unknown", invalid: "quarantined"}


def test_a_job_that_others_cancelled_or_suspended_needs_no_operator(queue: Oban, attach) -> None:
    cancelled, suspended = queue.enqueue(), queue.enqueue()
    queue.call("cancel", cancelled)
    queue.team.run(f"UPDATE oban_jobs SET state = 'suspended' WHERE id = {suspended}")
    attached = attach(profile=queue.profile)
    assert attached.items() == {cancelled: "failed_terminal", suspended: "queued"}
    assert not queue.row(attached, suspended).is_claimable


@pytest.mark.usefixtures("source_at")
def test_elixirs_schemas_from_12_to_15_are_known(team: Team, tmp_path: Path) -> None:
    known = []
    with ElixirOban.installed(team, tmp_path):
        for version in (*range(11, 17), None):
            team.run(f"COMMENT ON TABLE oban_jobs IS {f"'{version}'" if version else 'NULL'}")
            if start(team).table.is_known:
                known.append(version)
    assert known == [12, 13, 14, 15]


@pytest.mark.usefixtures("source_at")
def test_a_teams_own_comment_on_pythons_table_is_no_version(queue: Oban) -> None:
    queue.team.run("COMMENT ON TABLE oban_jobs IS 'Background jobs'")
    assert start(queue.team).table.is_known


def test_a_taken_job_that_oban_retries_is_an_ordinary_job_again(queue: Oban, attach) -> None:
    queue.freeze_worker(job := queue.enqueue({"later_runs": "fails"})).kill()
    attached = attach(profile=queue.profile)
    attached.act(job, "revoke")
    assert queue.row(attached, job).state == "unknown"
    queue.call("retry", job)
    queue.work_off(job)
    attached.scan()
    assert (queue.row(attached, job).state, attached.alarms()) == ("dead", {job: "contradicted"})


def test_pythons_worker_runs_a_job_that_is_redriven_in_elixirs_table(team: Team, tmp_path: Path, attach) -> None:
    with ElixirOban.installed(team, tmp_path), Oban.installed(team, tmp_path) as queue:
        queue.work_off(job := queue.enqueue(FAILS))
        attached = attach(profile=queue.profile)
        assert (queue.of(job, "pg_typeof(errors)::text"), attached.table.is_known) == ("jsonb[]", True)
        attached.redrive(job)
        queue.work_off(job)
        assert (queue.bank.runs[job], queue.bank.payments) == (2, [job])
