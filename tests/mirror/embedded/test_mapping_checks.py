"""A start drafts a profile for a table with other names, and checks a given mapping for the names that it leaves out."""

import re
import shlex
from dataclasses import replace
from pathlib import Path

import pytest

from fencewatch.workitems.states import State
from tests.mirror.kinds import ROWS
from tests.mirror.starting import refusal, start

pytestmark = pytest.mark.usefixtures("source_at")

STATUS = ("--column", "state=status")
CHECKED = "ALTER TABLE work_item ALTER state DROP DEFAULT, ADD CHECK (state IN ({}))"


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def renamed(**names):
    return ";".join(f'ALTER TABLE work_item RENAME {usual} TO "{yours}"' for usual, yours in names.items())


def advised(text):
    return shlex.split(re.findall("add `(.*?)`", text)[0])


@pytest.mark.parametrize(
    "change",
    [
        renamed(state="status", lease_expires_at="locked_until"),
        renamed(tenant_id="org_id"),
        renamed(max_attempts="max_tries"),
        "ALTER TABLE work_item RENAME TO jobs",
        CHECKED.format("'pending', 'running', 'done'"),
        CHECKED.format("'queued', 'claimed', 'succeeded', 'unknown', 'failed'"),
    ],
)
def test_the_url_alone_gives_a_draft_of_a_table_with_other_names(team, change):
    team.run(change)
    assert "A draft is in profile.toml" in refusal(team)
    assert start(team, "--profile", "profile.toml").table.mapped is None


def test_a_failed_row_is_never_guessed_to_be_final(team):
    team.run(CHECKED.format("'queued', 'done', 'failed', 'in_doubt'"))
    said = refusal(team)
    assert advised(said) == ["--state", "succeeded=done", "--state", "unknown=in_doubt"]
    assert "WHEN 'failed' THEN 'dead'" in Path("profile.toml").read_text()
    choices = re.findall(r"--state (\w+=failed)", said)
    assert choices == ["unknown=failed", "failed_terminal=failed"]
    for choice in choices:
        assert "not mapped" not in str(start(team, *advised(said), "--state", choice).notes)


def test_the_usual_table_starts_although_it_has_further_columns_and_states(team):
    team.run(f"{ROWS}; ALTER TABLE work_item ADD retry_count int, ADD kind text, ADD org_id int")
    team.add("cancelled")
    table, notes = start(team)
    assert (table.mapped.names.columns, "not mapped" in str(notes)) == ({}, False)


@pytest.mark.parametrize(
    ("change", "options", "refuses_watch"),
    [
        (renamed(max_attempts="maxAttempts"), "--column max_attempts=maxAttempts", False),
        (CHECKED.format("'pending', 'succeeded'"), "--state queued=pending", False),
        (CHECKED.format("'queued', 'Done'"), "--state succeeded=Done", True),
        (renamed(lease_owner="locked_by"), "--column lease_owner=locked_by", False),
        (
            f"{ROWS}; UPDATE work_item SET state = upper(state); ALTER TABLE work_item ALTER state SET DEFAULT 'QUEUED'",
            " ".join(f"--state {one}={one.upper()}" for one in State if one != State.FAILED_TERMINAL),
            True,
        ),
    ],
    ids=["camel case", "queued", "succeeded", "owner", "upper case"],
)
def test_a_mapping_that_would_do_harm_is_refused_until_the_advice_is_followed(team, change, options, refuses_watch):
    team.run(f"{change}; {renamed(state='status')}")
    words = advised(refusal(team, *STATUS))
    assert (words, list(Path().glob("*.toml"))) == (options.split(), [])
    assert "not mapped" not in str(start(team, *STATUS, *words).notes)
    said = refusal(team, *STATUS, acts=False) if refuses_watch else start(team, *STATUS, acts=False).notes[0]
    assert advised(said) == words


@pytest.mark.parametrize("words", [(), ("--column", "fence=fence")], ids=["the URL alone", "a given mapping"])
@pytest.mark.parametrize(
    ("change", "option", "dismissal"),
    [
        (renamed(attempts="retry_count"), "--column attempts=retry_count", "--column=attempts="),
        (CHECKED.format("'scheduled', 'succeeded'"), "--state queued=scheduled", "--state=queued=queued"),
        (CHECKED.format("'queued', 'sent'"), "--state succeeded=sent", "--state=succeeded=succeeded"),
    ],
)
def test_a_name_that_leaves_doubt_gets_only_a_warning(team, words, change, option, dismissal):
    team.run(change)
    assert advised(start(team, *words).notes[0]) == option.split()
    assert "not mapped" not in str(start(team, *words, dismissal).notes)


def test_a_stored_mapping_starts_whatever_its_table_has_gained_since(team):
    stored = start(team).table.resolved
    team.run("ALTER TABLE work_item ALTER state SET DEFAULT 'pending'")
    team.add("done")
    assert "not mapped: pending, done" in refusal(team)
    assert start(team, stored=stored).table.resolved == stored


def test_a_mapping_with_a_wrong_column_is_refused_without_a_draft(team):
    team.run(renamed(state="status", lease_expires_at="locked_until"))
    said = refusal(team, *STATUS)
    assert ("has no column lease_expires_at" in said, "drafts a profile" in said) == (True, True)
    assert list(Path().glob("*.toml")) == []


def test_acting_needs_the_zone_of_plain_timestamps_if_the_session_has_no_utc(team):
    team.run("ALTER TABLE work_item ALTER lease_expires_at TYPE timestamp")
    team = replace(team, url=f"{team.url}?options=-cTimeZone%3DAsia/Tokyo")
    assert re.search("lease_expires_at has no time zone.*--time-zone UTC.*--time-zone Asia/Tokyo", refusal(team))
    assert start(team, "--time-zone", "UTC").table.settings == {"TimeZone": "UTC"}
    assert "is read as Asia/Tokyo" in start(team, acts=False).notes[0]
