"""What `attach` and `watch` make of their options and of what is stored, before anything starts."""

from argparse import ArgumentParser
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fencewatch.dashboard.embedded.their_table import Checked, Given, add_mapping_options
from fencewatch.workitems.features.mirror.source import CannotWatch, parse_url
from tests.features.mirror.queues import RUNS
from tests.features.mirror.team import Team

pytestmark = pytest.mark.usefixtures("source_at")


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def given(*words: str) -> Given:
    parser = ArgumentParser()
    parser.add_argument("--url")
    add_mapping_options(parser)
    return Given.parse("attach", vars(parser.parse_args(words)), others=["url"])


def start(team: Team, *words: str, **more: Any) -> Checked:
    return given("--url", team.url, *words).check(parse_url(team.url), **{"acts": True, **more})


def refusal(team: Team, *words: str, **more: Any) -> str:
    with pytest.raises(CannotWatch) as refused:
        start(team, *words, **more)
    return str(refused.value)


def test_a_later_start_reads_the_file_again_and_keeps_table_and_zone(team: Team, tmp_path: Path) -> None:
    team.run(f"{RUNS.schema}; CREATE TABLE others (LIKE runs INCLUDING ALL)")
    Path("runs.toml").write_text(RUNS.profile)
    table, notes = start(team, "--profile", "runs.toml", "--table", "others", "--time-zone", "Asia/Tokyo")
    stored = table.resolved
    assert (stored.table, stored.time_zone, given().claim_seconds(table)) == ("public.others", "Asia/Tokyo", 21600)
    assert notes[-2].endswith(f"ON public.others TO {team.role};  -- write.park, write.requeue")
    assert ("Without write.succeed" in notes[-1], "Without write.park" in notes[-1]) == (True, False)

    (moved := tmp_path / "moved").mkdir()
    file = Path("runs.toml").rename(moved / "runs.toml")
    assert not given().changes(stored, folder=moved)
    file.write_text(RUNS.profile.replace("rejected while parked", "accepted"))
    assert given().changes(stored, folder=moved)
    assert start(team, stored=stored, folder=moved).table.resolved == replace(stored, late_writes="accepted")

    table, notes = start(team, stored=stored)
    assert (table.resolved, "runs.toml is missing" in notes[0]) == (stored, True)
    assert "runs.toml" in refusal(team, "--profile", "runs.toml", stored=stored)
    assert "do not apply" in refusal(team, "--column", "fence=id", stored=stored)
    assert "do not apply" in refusal(team, "--state", "queued=new", "--profile", str(file))


def test_a_mapping_starts_without_a_zone_on_a_utc_server_but_warns(team: Team) -> None:
    team.run("ALTER TABLE work_item ALTER lease_expires_at TYPE timestamp")
    team = replace(team, url=f"{team.url}?options=-cTimeZone%3DUTC")
    assert "lease_expires_at has no time zone" in start(team).notes[0]
    assert "time zone" not in str(start(team, "--time-zone", "UTC").notes)
