"""Dead and retrying rows are listed up to a limit. Beyond it, totals stay true, and a flood hides nothing else."""

from importlib import import_module

import pytest

from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.mirror.scanning import limits, reader
from fencewatch.workitems.mirror.scanning.limits import LIMITS, Room
from tests.fixtures.processes import wait_until
from tests.mirror.shop import SHOP, TIMEOUT, add, causes, counts, flow, left_out, told
from tests.mirror.team import Team

EMAILS, CHARGES = ("unknown", "email", "connection refused"), ("unknown", "charge", "timeout")
SMALL = LIMITS | {"dead": 30, "retrying": 30}


def test_all_dead_rows_of_an_outage_are_listed_under_their_error(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach, scans=False)
    add(team, "failed", 1_500)
    add(team, "failed", 30, of="charge", error=TIMEOUT, ago="3 hours")
    attached.scan()
    assert (counts(attached), left_out(attached)) == ({EMAILS: 1_500, CHARGES: 30}, {})
    assert flow(attached.ada)["Failed"] == "1,530"
    assert "1,530 items" in attached.text("/work/?dead=yes")
    assert "gave up" not in attached.text() + attached.text("/work/?dead=yes&type=email")


@pytest.mark.parametrize(("status", "word"), [("failed", "Failed"), ("waits", "Retrying")])
@pytest.mark.parametrize("passes", [False, True], ids=["each row is read", "unchanged rows are passed over"])
def test_a_flood_hides_no_other_job_type_or_tenant_and_totals_stay_true(
    team: Team, attach, monkeypatch, status: str, word: str, passes: bool
) -> None:
    monkeypatch.setattr(reader, "MANY", 10 if passes else reader.MANY)
    attached = SHOP.attached(team, attach, limits=SMALL, scans=False)
    add(team, status, 200)
    add(team, status, 7, of="charge")
    add(team, status, 9, shop="south")
    for _ in range(3):
        attached.scan()
        assert left_out(attached) == {("unlisted", "north", "email"): 170}
    found = attached.ada and {key[1]: one for key, one in causes(attached.people["ada"]).items()}
    assert {name: (one["count"], one["count_capped"]) for name, one in found.items()} == {
        "email": (39, True),
        "charge": (7, False),
    }
    assert flow(attached.ada)[word] == "216"
    assert f"170 more {word.lower()} jobs are counted, but not listed yet: email." in attached.text().replace(" :", ":")
    assert flow(attached.person("sue", "south"))[word] == "9"
    assert "All clear" not in attached.text()

    team.run(f"UPDATE jobs SET status = 'done' WHERE id IN ({', '.join(attached.items())})")
    for _ in range(2):
        attached.scan()
    assert left_out(attached) == {("unlisted", "north", "email"): 140}, "the next ones follow"


def test_each_flood_takes_at_most_half_of_the_reserve_that_is_left() -> None:
    room, taken = Room(10_000, {}), dict.fromkeys("abcd", 0)
    for name in taken:
        while room.has_place(("north", name)):
            room.take(("north", name))
            taken[name] += 1
    assert taken == {"a": 10_000, "b": 1_000, "c": 500, "d": 250}


def test_a_scan_postpones_a_flood_and_lists_the_rows_behind_it(team: Team, attach, monkeypatch) -> None:
    monkeypatch.setattr(limits, "OF_ONE_SCAN", 40)
    monkeypatch.setattr(reader, "MANY", 10)
    attached = SHOP.attached(team, attach, scans=False)
    add(team, "failed", 100)
    add(team, "failed", 5, of="charge", error=TIMEOUT)
    seen = []
    for _ in range(3):
        attached.scan()
        seen.append((counts(attached), sum(left_out(attached).values())))
    assert seen == [({EMAILS: rows, CHARGES: 5}, 100 - rows) for rows in (40, 80, 100)]


@pytest.mark.parametrize("status", ["failed", "waits"])
def test_a_scan_reads_only_those_postponed_rows_that_it_lists(team: Team, attach, monkeypatch, status: str) -> None:
    monkeypatch.setattr(limits, "OF_ONE_SCAN", 40)
    monkeypatch.setattr(reader, "MANY", 10)
    attached = SHOP.attached(team, attach, scans=False)
    add(team, status, 100)
    team.await_older_transactions()
    attached.scan()
    read, passed, seen = reader.Reader.read, [], []
    monkeypatch.setattr(
        reader.Reader, "read", lambda *given: (passed.extend(one.passed) or one for one in read(*given))
    )
    for _ in range(3):
        passed.clear()
        attached.scan()
        seen.append((100 - len(passed), len(attached.items()), sum(left_out(attached).values())))
    assert seen == [(40, 80, 20), (20, 100, 0), (0, 100, 0)]


def test_listed_rows_that_change_at_the_limit_are_not_counted_twice(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach, limits=SMALL, scans=False)
    add(team, "failed", 50)
    attached.scan()
    team.run("UPDATE jobs SET is_blocked = false")
    attached.scan()
    assert (counts(attached), left_out(attached)) == ({EMAILS: 30}, {("unlisted", "north", "email"): 20})
    assert 'fencewatch_unknown_items{job_type="email"} 50.0' in exposition()


def test_job_types_that_prefixes_choose_share_the_limit_fairly(team: Team, attach) -> None:
    profile = SHOP.profile.replace('job_type = "type"', "operation_id = \"type || '-' || id\"")
    attached = SHOP.attached(team, attach, profile=profile, limits=SMALL, scans=False)
    attached.declare('[job_types.charge]\noperation_prefix = "charge-"')
    add(team, "failed", 50)
    add(team, "failed", 5, of="charge", error=TIMEOUT)
    attached.scan()
    assert (counts(attached)[CHARGES], left_out(attached)) == (5, {("unlisted", "north", "legacy"): 20})


def test_dead_rows_without_a_time_are_listed(team: Team, attach) -> None:
    SHOP.create(team)
    add(team, "failed", 1_100, ago="1 year")
    assert counts(attach(profile=SHOP.profile.replace('updated_at = "changed_at"', ""))) == {EMAILS: 1_100}


def test_pages_say_that_the_table_has_more_job_types_than_the_limit(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach, scans=False)
    add(team, "failed", 499)
    team.run("UPDATE jobs SET type = 'type-' || id")
    attached.scan()
    assert "more than 500 job types" not in attached.text("/work/")
    add(team, "failed", 2, of="one too many")
    attached.scan()
    assert "more than 500 job types" in attached.text("/work/")
    assert "2 items" in attached.text("/work/?type=legacy")
    attached.declare("[job_types.payout]")  # as the pages advise
    add(team, "failed", 3, of="payout")
    attached.scan()
    assert "3 items" in attached.text("/work/?type=payout")


def test_an_upgrade_notifies_nobody_of_rows_that_were_only_counted(team: Team, attach, monkeypatch) -> None:
    monkeypatch.setattr(limits, "FEW", 0)
    SHOP.create(team)
    add(team, "failed", 5, ago="1 hour")
    add(team, "failed", 60, of="charge", error=TIMEOUT, ago="2 hours")
    attached = attach(profile=SHOP.profile, limits=LIMITS | {"dead": 5}, scans=False)
    monkeypatch.setattr(limits, "RESERVE", 0)
    attached.scan()
    assert "email: 5 waiting" in told("unknown")
    migration = import_module("fencewatch.workitems.migrations.0050_retrying_and_old_rows")
    attached.ours.execute(f"UPDATE mirror_count SET job_type = NULL; {migration.QUIET}")
    add(team, "failed", of="refund", ago="3 hours")  # it fails during the upgrade, and its `updated_at` is its creation

    monkeypatch.setattr(limits, "OF_ONE_SCAN", 25)
    attached.map(profile=SHOP.profile)
    messages = ""
    for _ in range(3):
        attached.scan()
        messages += told("unknown")
    assert ("refund: 1 waiting" in messages, "charge" in messages, counts(attached)[CHARGES]) == (True, False, 60)
    add(team, "failed", of="charge", error=TIMEOUT)
    attached.scan()
    assert "charge: 1 waiting" in told("unknown")


@pytest.mark.long
def test_a_million_old_rows_are_counted_and_a_new_one_is_listed(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach, scans=False)
    add(team, "failed", 1_000_000, ago="8 days")
    attached.scan()
    add(team, "failed")
    wait_until(lambda: (attached.scan(), counts(attached))[1] == {EMAILS: 1}, what="it is listed")
    assert left_out(attached) == {("old", "north", "email"): 1_000_000}
