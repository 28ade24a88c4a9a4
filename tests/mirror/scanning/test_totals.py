"""A dead or retrying row is either listed or counted, and never both."""

import re

import pytest

from fencewatch.workitems.mirror import sync
from fencewatch.workitems.mirror.scanning import limits, reader
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.store.mirror import Mirror
from tests.fixtures.attach_folder import WHY
from tests.mirror.attached import Attached
from tests.mirror.shop import SHOP, add, after_first_slice, flow
from tests.mirror.team import Team

FULL = LIMITS | {"dead": 30, "retrying": 30}
with_and_without_room = pytest.mark.parametrize(
    "room", [LIMITS, FULL], ids=["rows are postponed", "the mirror is full"]
)


@pytest.fixture(autouse=True)
def _small_scans(monkeypatch) -> None:
    monkeypatch.setattr(limits, "OF_ONE_SCAN", 40)
    monkeypatch.setattr(reader, "MANY", 10)


def listed_row_behind_a_flood(team: Team, attached: Attached) -> str:
    """List a dead row, put 300 more in front of it, and return its id."""
    add(team, "done", 300)
    (listed,) = add(team, "failed")
    attached.scan()
    team.run("UPDATE jobs SET status = 'failed' WHERE status = 'done'")
    team.run("CLUSTER jobs USING jobs_pkey")
    team.await_older_transactions()
    attached.scan()
    return listed


@with_and_without_room
def test_a_row_that_changes_while_its_item_is_locked_is_counted_once(team: Team, attach, room) -> None:
    attached = SHOP.attached(team, attach, limits=room, scans=False)
    listed = listed_row_behind_a_flood(team, attached)
    team.run(f"UPDATE jobs SET attempts = 2 WHERE id = {listed}")
    team.await_older_transactions()
    with attached.ours.transaction():
        attached.ours.execute("SELECT FROM work_item WHERE operation_id = %s FOR UPDATE", [listed])
        attached.scan()
    attached.scan()
    assert flow(attached.ada)["Failed"] == "301"


@with_and_without_room
@pytest.mark.parametrize("is_updated", [False, True], ids=["row unchanged", "row updated before"])
def test_a_row_whose_attempts_change_in_another_table_is_counted_once(team: Team, attach, room, is_updated) -> None:
    SHOP.create(team)
    team.run("CREATE TABLE runs (job bigint)")
    profile = SHOP.profile.replace('"attempts"', '"attempts + (SELECT count(*)::int FROM runs WHERE job = t.id)"')
    attached = attach(profile=profile, limits=room, scans=False)
    listed = listed_row_behind_a_flood(team, attached)
    if is_updated:
        team.run(f"UPDATE jobs SET is_blocked = false WHERE id = {listed}")
        team.await_older_transactions()
        attached.scan()
    team.run(f"INSERT INTO runs VALUES ({listed})")
    attached.let_settle()
    attached.send(attached.form(listed, "verdict"), verdict="did_not_happen", evidence="not on the statement")
    assert attached.ours.execute("SELECT operation_id FROM work_item WHERE attempts = 2").fetchall() == [(listed,)]
    attached.scan()
    assert flow(attached.ada)["Failed"] == "301"


@with_and_without_room
@pytest.mark.parametrize(("status", "word"), [("failed", "Failed"), ("waits", "Retrying")])
def test_listed_rows_that_change_before_and_during_a_scan_are_counted_once(
    team: Team, attach, monkeypatch, room, status: str, word: str
) -> None:
    attached = SHOP.attached(team, attach, limits=room, scans=False)
    add(team, status, 100)
    for _ in range(3):
        attached.scan()
    missed, once_more = Mirror.missed, "UPDATE jobs SET attempts = attempts + 1"
    monkeypatch.setattr(Mirror, "missed", lambda *given, **named: team.run(once_more) and missed(*given, **named))
    team.run(once_more)
    attached.scan()
    assert flow(attached.ada)[word] == "100"


def test_a_listed_row_that_an_update_moves_to_a_later_slice_is_counted_once(team: Team, attach, monkeypatch) -> None:
    monkeypatch.setattr(reader, "FIRST", 1)
    monkeypatch.setattr(reader, "LARGEST", 1)
    attached = SHOP.attached(team, attach, limits=FULL, scans=False)
    add(team, "failed", 200)
    attached.scan()
    listed = ",".join(attached.items())
    after_first_slice(monkeypatch, lambda: team.run(f"UPDATE jobs SET attempts = 2 WHERE id IN ({listed})"))
    attached.scan()
    assert flow(attached.ada)["Failed"] == "200"


@pytest.mark.parametrize("has_tenants", [True, False], ids=["with tenants", "without a tenant column"])
def test_a_mappings_listed_rows_that_fail_again_are_counted_once(team: Team, attach, has_tenants: bool) -> None:
    team.add("queued", 100)
    team.run("UPDATE work_item SET attempts = 1")
    if not has_tenants:
        team.run("ALTER TABLE work_item DROP tenant_id, ADD PRIMARY KEY (operation_id)")
    attached = attach(limits=FULL)
    listed = set(attached.items())
    team.run("UPDATE work_item SET attempts = 2")
    attached.scan()
    assert (flow(attached.ada)["Retrying"], set(attached.items())) == ("100", listed)


@with_and_without_room
@pytest.mark.parametrize(("first", "retrying"), [("succeeded", "100"), ("queued", "200")])
def test_retrying_rows_that_repeat_an_operation_id_are_counted_once(
    team: Team, attach, monkeypatch, room, first: str, retrying: str
) -> None:
    monkeypatch.setattr(sync, "MOST_PASSING", 2)
    team.run("ALTER TABLE work_item DROP CONSTRAINT work_item_pkey, ADD id serial PRIMARY KEY")
    team.run("CREATE INDEX ON work_item (tenant_id, operation_id)")
    for state in (first, "queued"):
        team.add(state, 100, name="refund")
    team.run("UPDATE work_item SET attempts = 1")
    attached = attach(limits=room, scans=False)
    for _ in range(3):
        team.await_older_transactions()
        attached.scan()
        assert flow(attached.ada)["Retrying"] == retrying


@with_and_without_room
def test_dead_rows_whose_keys_an_inheriting_table_repeats_are_counted_once(team: Team, attach, room) -> None:
    SHOP.create(team)
    add(team, "failed", 60)
    team.run("CREATE TABLE copies () INHERITS (jobs); INSERT INTO copies SELECT * FROM ONLY jobs")
    attached = attach(profile=SHOP.profile, limits=room, scans=False)
    for _ in range(3):
        team.await_older_transactions()
        attached.scan()
        assert flow(attached.ada)["Failed"] == "120"


def test_requeued_dead_rows_that_keep_failing_are_counted_once(team: Team, attach, monkeypatch) -> None:
    monkeypatch.setattr(sync, "MOST_KEPT", 5)
    attached = SHOP.attached(team, attach, scans=False)
    add(team, "failed", 100)
    for _ in range(3):
        attached.scan()
    for _ in range(2):
        team.run("UPDATE jobs SET status = 'waits', attempts = attempts + 2")
        attached.scan()
        assert flow(attached.ada)["Retrying"] == "100"


@pytest.mark.parametrize(
    ("status", "is_old", "words"),
    [("failed", False, ["Failed"]), ("failed", True, ["Failed"]), ("waits", False, ["Retrying", "Queued"])],
    ids=["dead", "brought in", "retrying"],
)
def test_totals_stay_true_while_a_scan_lists_rows_that_were_counted(
    team: Team, attach, monkeypatch, status: str, is_old: bool, words: list[str]
) -> None:
    attached = SHOP.attached(team, attach, scans=False)
    for shop, rows in (("north", 100), ("south", 5)):
        add(team, status, rows, shop=shop, ago="1 year" if is_old else "1 hour")
    attached.scan()
    if is_old:
        fields = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', attached.ada.get("/unlisted/").text))
        assert attached.ada.post("/unlisted/", fields | {"verb": "bring_in", "reason": WHY}).status_code == 303
    take_rows, totals, pages = Mirror.take_rows, set(), []

    def take_and_look(*given, **named) -> None:
        take_rows(*given, **named)
        totals.update(map(flow(attached.ada).get, words))
        pages.append(attached.text())

    monkeypatch.setattr(Mirror, "take_rows", take_and_look)
    for _ in range(3):
        attached.scan()
    assert totals == {"105"}
    assert ("not listed" in pages[0], "not listed" in pages[-1]) == (True, False)
