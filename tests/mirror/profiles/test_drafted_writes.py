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
