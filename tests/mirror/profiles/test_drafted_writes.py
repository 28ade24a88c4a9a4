"""An uncommented draft has no write that passes Fencewatch's check and fails the workers' own claim."""

import re
from pathlib import Path

import pytest

from fencewatch.workitems.mirror.profiles.drafting.draft import draft_of
from fencewatch.workitems.mirror.profiles.drafting.draft_file import as_toml
from fencewatch.workitems.mirror.profiles.drafting.set_lists import ASK
from fencewatch.workitems.mirror.table.catalog import find
from fencewatch.workitems.mirror.table.connection import Source
from fencewatch.workitems.mirror.table.rows import look_up
from tests.mirror.profiles.drafts import uncommented, with_writes
from tests.mirror.profiles.home_grown import (
    AGO,
    ALL,
    FAILURE_TIME,
    LOCK_TIME,
    OWN_LEASE,
    RETRIED_FOR_EVER,
    TABLES,
    HomeGrown,
)
from tests.mirror.starting import refusal, start
from tests.mirror.team import Team


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def profile_of(source: Source, queue: HomeGrown) -> str:
    return with_writes(as_toml(draft_of(source, find(source, queue.name))))


@pytest.mark.parametrize("kind", TABLES)
def test_the_workers_claim_agrees_with_each_drafted_write(
    team: Team, source: Source, tmp_path: Path, kind: str
) -> None:
    queue = TABLES[kind]
    queue.create(team)
    table = uncommented(source, draft_of(source, find(source, queue.name)), tmp_path)
    write, claimed = table.profile.write, queue.claimed(team)
    assert claimed
    rows = {int(one.operation_id): one for one in look_up(source, table, [[str(row)] for row in range(8)]) if one}
    # Cancelling a parked row writes nothing, so no worker may claim it.
    assert not claimed & {row for row in rows if rows[row].is_parked}

    unfinished = set(rows) - {5}
    for names in (["park"], ["requeue"], ["succeed"], ["park", "requeue"], ["park", "succeed"]):
        if write.keys() >= set(names):
            with team.superuser.transaction(force_rollback=True):
                for name in names:
                    team.run(f"UPDATE {queue.name} t SET {write[name]} WHERE id <> 5")
                assert (names, queue.claimed(team)) == (names, unfinished if "requeue" in names else set())
    assert list(write) == queue.writes.split()


def test_an_empty_write_asks_for_the_claim_and_is_refused_if_it_is_uncommented(team: Team) -> None:
    RETRIED_FOR_EVER.create(team)
    said, file = refusal(team), Path("profile.toml")
    for text in (said, file.read_text().replace("\n# ", " ")):
        assert (ASK in text, "No row shows that workers leave a failed row alone" in text) == (True, True)
    assert start(team, "--profile", "profile.toml").table.profile.write == {}
    file.write_text(re.sub(r"(?m)^# (\w+ = )", r"\1", file.read_text()))
    assert "write.park: is empty" in refusal(team, "--profile", "profile.toml")


def test_a_row_older_than_any_that_workers_took_is_not_redriven(team: Team, source: Source, attach) -> None:
    queue = HomeGrown(
        name="outbox",
        columns="status text NOT NULL DEFAULT 'pending', sent_at timestamptz, created_at timestamptz NOT NULL",
        rows=f"(1, 'pending', NULL, now()), (4, 'dead', NULL, {AGO}), (5, 'sent', now(), now() - interval '5 hours'),"
        " (6, 'dead', NULL, now() - interval '3 days')",
        claims="status = 'pending' AND created_at > now() - interval '2 days'",
        writes=ALL,
    )
    queue.create(team)
    attached = attach(profile=profile_of(source, queue))
    attached.redrive("4")
    attached.deny("6")
    assert (attached.form("6", "redrive"), "some claims skip old rows" in attached.text(attached.page("6"))) == (
        None,
        True,
    )
    assert queue.claimed(team) == {1, 4}


def test_a_waiting_row_that_a_broker_may_have_is_not_cancelled(team: Team, source: Source, attach) -> None:
    queue = HomeGrown(
        columns="status text NOT NULL DEFAULT 'new', run_at timestamptz NOT NULL DEFAULT now()",
        rows="(1, 'new'), (3, 'scheduled'), (4, 'dead'), (5, 'done')",
        more="CREATE INDEX ON jobs (run_at) WHERE status = 'new'",
        claims="status = 'new' AND run_at <= now()",
        writes=ALL,
    )
    queue.create(team)
    attached = attach(profile=profile_of(source, queue))
    attached.act("1", "abandon")
    assert (attached.form("3", "abandon"), "a broker may already" in attached.text(attached.page("3"))) == (None, True)


def test_no_page_cancels_a_failed_row_that_workers_may_retry_without_stopping_it(
    team: Team, source: Source, attach
) -> None:
    queue = TABLES["failed rows are retried up to a constant"]
    queue.create(team)
    profile = profile_of(source, queue)
    attached = attach(profile=profile.partition("[write]  #")[0])
    attached.let_settle()
    attached.deny("7")
    assert (attached.form("7", "abandon"), "write.park" in attached.text(attached.page("7"))) == (None, True)

    attached.map(profile=profile)
    attached.scan()
    attached.let_settle()
    attached.deny("7")
    attached.act("7", "abandon")
    attached.redrive("4")
    assert queue.claimed(team) == {1, 4}


@pytest.mark.parametrize(
    ("queue", "failure"),
    [(LOCK_TIME, "status = 'failed'"), (OWN_LEASE, "status = 'error'"), (FAILURE_TIME, "failed_at = now()")],
    ids=["a lock time", "a lease column", "no status"],
)
def test_a_job_that_has_just_failed_gets_a_verdict_once_the_settle_time_is_over(
    team: Team, source: Source, attach, queue: HomeGrown, failure: str
) -> None:
    queue.create(team)
    attached = attach(profile=profile_of(source, queue))
    assert attached.items()["2"] == "claimed"
    team.run(f"UPDATE jobs SET {failure} WHERE id = 2")  # the worker leaves its lock in the row
    attached.scan()
    attached.let_settle(by="6 minutes")
    attached.deny("2")
    attached.act("2", "redrive")
    assert 2 in queue.claimed(team)
