"""A dead or retrying row is either listed or counted, and never both."""

import re

import pytest

from fencewatch.workitems.mirror.scanning import limits, reader
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.store.mirror import Mirror
from tests.fixtures.attach_folder import WHY
from tests.mirror.attached import Attached
from tests.mirror.shop import SHOP, add, flow
from tests.mirror.team import Team

with_and_without_room = pytest.mark.parametrize(
    "room", [LIMITS, LIMITS | {"dead": 30}], ids=["rows are postponed", "the mirror is full"]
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
def test_a_row_whose_attempts_change_in_another_table_is_counted_once(team: Team, attach, room) -> None:
    SHOP.create(team)
    team.run("CREATE TABLE runs (job bigint)")
    profile = SHOP.profile.replace('"attempts"', '"attempts + (SELECT count(*)::int FROM runs WHERE job = t.id)"')
    attached = attach(profile=profile, limits=room, scans=False)
    listed = listed_row_behind_a_flood(team, attached)
    team.run(f"INSERT INTO runs VALUES ({listed})")
    attached.let_settle()
    attached.send(attached.form(listed, "verdict"), verdict="did_not_happen", evidence="not on the statement")
    assert attached.ours.execute("SELECT operation_id FROM work_item WHERE attempts = 2").fetchall() == [(listed,)]
    attached.scan()
    assert flow(attached.ada)["Failed"] == "301"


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
