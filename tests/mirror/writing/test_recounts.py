"""The effects of a listed item are counted whoever reruns it, and a found effect of a waiting row raises an alarm."""

import csv

import psycopg
import pytest

from fencewatch.dashboard.services import actions
from fencewatch.workitems.features.alerting.notifications import notifier
from fencewatch.workitems.features.foreign import runner
from fencewatch.workitems.mirror.writing.session import Session
from tests.factories import batches
from tests.factories.late_outcomes import doubles
from tests.mirror.refunds import RECIPE, Keeper, add, work

pytestmark = pytest.mark.system

ALARM = {"ch_1": "already_happened"}


@pytest.fixture
def start(team, attach, provider, monkeypatch):
    """Attaches a row `ch_1` in a state. A claimed one is stalled."""
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.02)
    monkeypatch.setattr("django.conf.settings.RECONCILE_EVERY_SECONDS", 0)

    def start(state, *more, text=RECIPE, **options):
        add(team, state, "ch_1", *more)
        team.run("UPDATE work_item SET lease_owner = 'node-0', lease_expires_at = updated_at WHERE state = 'claimed'")
        keeper = Keeper(attached := attach(**options), text)
        keeper.ask()
        monkeypatch.setattr(actions, "_pause", keeper.ask)
        return attached, keeper

    return start


def retry(team):
    """Queue `ch_1` again, as the queue's own rescue or a colleague would."""
    team.run("UPDATE work_item SET state = 'queued', lease_expires_at = NULL WHERE operation_id = 'ch_1'")


def count(attached, keeper):
    attached.scan()
    keeper.ask()


@pytest.mark.parametrize("end", ["succeeded", "failed_terminal", "quarantined", "deleted"])
@pytest.mark.parametrize("was", ["claimed", "unknown", "quarantined"])
def test_a_listed_row_that_others_rerun_between_two_scans_is_counted(start, team, provider, was, end):
    attached, keeper = start(was)
    provider.refund("ch_1")
    retry(team)
    work(team, provider)
    change = "DELETE FROM work_item" if end == "deleted" else f"UPDATE work_item SET state = '{end}'"
    team.run(f"{change} WHERE operation_id = 'ch_1'")
    count(attached, keeper)
    assert (provider.effects("ch_1"), doubles(attached.ours)) == (2, [(2, True)])


def test_a_row_that_was_never_listed_costs_no_lookup(start, team, provider, system):
    attached, keeper = start("queued")
    work(team, provider)
    count(attached, keeper)
    assert (attached.items()["ch_1"], system.paths) == ("succeeded", [])


def test_a_rerun_is_counted_on_a_table_that_fencewatch_may_only_read(start, team, provider):
    attached, keeper = start("claimed", may_update=False)
    provider.refund("ch_1")
    work(team, provider)
    count(attached, keeper)
    assert doubles(attached.ours) == [(2, True)]


def test_a_lookup_that_ends_while_the_table_is_out_of_reach_is_kept_and_ends_nothing(start, team, provider):
    attached, keeper = start("unknown")
    for _ in "12":
        provider.refund("ch_1")
    attached.act("ch_1", "reconcile")

    def fail(*_, **__):
        raise psycopg.OperationalError("the server is away")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Session, "lock", fail)
        keeper.ask()
    assert (attached.items()["ch_1"], doubles(attached.ours)) == ("unknown", [(2, True)])


def test_a_late_call_after_a_rescue_is_counted_when_the_settle_time_is_over(start, team, provider):
    attached, keeper = start("claimed")
    work(team, provider)
    count(attached, keeper)
    assert "It happened once, as counted at" in attached.text(attached.page("ch_1"))
    provider.refund("ch_1")
    keeper.recount()
    assert doubles(attached.ours) == [(2, True)]


def test_a_late_call_is_counted_after_a_lookup_has_ended_a_row_with_several_attempts(start, team, provider):
    attached, keeper = start("claimed")
    provider.refund("ch_1")
    team.run("UPDATE work_item SET state = 'unknown', attempts = 2, fence = 2 WHERE operation_id = 'ch_1'")
    attached.scan()
    attached.act("ch_1", "reconcile")
    keeper.ask()
    assert attached.items()["ch_1"] == "succeeded"
    provider.refund("ch_1")
    keeper.recount()
    assert doubles(attached.ours) == [(2, True)]


@pytest.mark.parametrize(("status", "alarms"), [("succeeded", ALARM), ("pending", ALARM), ("failed", {})])
def test_a_rescued_row_whose_effect_is_found_raises_an_alarm_while_it_waits(start, team, provider, status, alarms):
    attached, keeper = start("claimed")
    provider.refund("ch_1", status=status)
    retry(team)
    count(attached, keeper)
    assert attached.alarms() == alarms


def test_a_pending_effect_beside_that_of_a_rerun_raises_one_alarm(start, team, provider):
    attached, keeper = start("claimed")
    provider.refund("ch_1", status="pending")
    work(team, provider)
    count(attached, keeper)
    assert attached.alarms() == ALARM
    assert "One call is still pending at the provider" in attached.text(attached.page("ch_1"))
    attached.ours.execute("UPDATE mirrored_row SET alarm = NULL, alarm_at = NULL")
    keeper.recount()
    assert attached.alarms() == {}


def test_the_effect_of_the_rerun_itself_raises_no_alarm(start, team, provider):
    attached, keeper = start("claimed")
    retry(team)
    provider.around = lambda _, has_read: has_read or work(team, provider)
    count(attached, keeper)
    keeper.recount()
    assert (provider.effects("ch_1"), attached.alarms(), doubles(attached.ours)) == (1, {}, [])


@pytest.mark.parametrize("is_scanned", [False, True])
def test_an_effect_that_the_last_lookup_finds_as_the_queue_retries_can_still_be_saved(
    start, team, provider, is_scanned
):
    attached, keeper = start("unknown")
    attached.send(attached.form("ch_1", "redrive"))
    provider.refund("ch_1")

    def retry_once(*_):
        provider.around, provider.is_down = lambda *_: None, True  # so that only this lookup can have found it
        retry(team)
        if is_scanned:
            attached.scan()

    provider.around = retry_once
    assert attached.agree().status_code == 409
    page = attached.text(attached.page("ch_1"))
    assert attached.alarms() == ALARM
    assert "It happened, but that could not end the item" in page
    assert "Cancel it now, or a worker will run it again" in page
    assert "1 row was queued again, but a lookup has found the effect" in attached.text()
    assert "Queued again, but it has happened, now queued" in attached.text("/alarms/")
    assert [line.title for line in notifier.alarms()] == ["1 row of refund queued again after the effect was found"]

    provider.is_down = False
    attached.act("ch_1", "abandon")
    attached.act("ch_1", "reconcile")
    keeper.ask()
    work(team, provider)
    assert (provider.effects("ch_1"), attached.items()["ch_1"]) == (1, "succeeded")


def test_a_stored_finding_raises_the_alarm_when_the_row_is_queued_later(start, team, provider):
    team.run("ALTER TABLE work_item ADD CHECK (state <> 'succeeded') NOT VALID")
    provider.refund("ch_1")
    attached, _ = start("unknown")
    assert (attached.items()["ch_1"], attached.alarms()) == ("unknown", {})
    retry(team)
    attached.scan()
    assert attached.alarms() == ALARM


@pytest.mark.parametrize("can_count", [True, False])
def test_an_effect_that_is_found_just_before_a_rerun_ends_is_never_dropped(start, team, provider, system, can_count):
    attached, keeper = start("unknown")
    provider.refund("ch_1")
    usual = system.answer_to

    def answer(path, body):
        status, reply = usual(path, body)
        if "ch_1" in path and provider.effects("ch_1") == 1:
            retry(team)
            work(team, provider)
        return status, reply | {"has_more": not can_count, "data": reply["data"][: None if can_count else 1]}

    system.answer_to = answer
    attached.act("ch_1", "reconcile")
    keeper.ask()
    keeper.recount()
    assert (doubles(attached.ours), attached.alarms()) == (([(2, True)], {}) if can_count else ([], ALARM))


def test_a_count_from_before_a_rerun_is_not_done_once(start, team, provider):
    attached, keeper = start("claimed")
    batch = attached.start_batch("revoke", ["ch_1"])
    attached.run_batches()
    provider.refund("ch_1")
    retry(team)
    count(attached, keeper)
    work(team, provider)
    attached.scan()
    attached.run_batches()
    assert "1 Done, not checked for a double" in attached.text(f"/batches/{batch}/")


def test_the_count_of_a_lookup_that_ended_an_item_does_not_outlast_a_rerun(start, team, provider):
    attached, keeper = start("unknown")
    provider.refund("ch_1")
    batch = attached.start_batch("reconcile", ["ch_1"])
    while batches.standing(attached.ours, batch)[0] != "ended":
        attached.run_batches()
        keeper.ask()
    assert "1 Done once" in attached.text(f"/batches/{batch}/")
    retry(team)
    attached.scan()
    work(team, provider)
    attached.scan()
    assert "1 Done, not checked for a double" in attached.text(f"/batches/{batch}/")


def test_a_paused_batch_its_rows_its_csv_and_the_list_of_batches_show_a_double(start, team, provider):
    attached, keeper = start("unknown", "ch_2", "ch_3", "ch_4")
    batch = attached.start_batch("redrive", ["ch_1", "ch_2", "ch_3", "ch_4"])
    assert batches.decide(attached.ben and attached.people["ben"], "agree_to_batch", batch).outcome == "applied"
    while attached.items()["ch_2"] == "unknown":
        attached.run_batches()
        keeper.ask()
    provider.refund("ch_1")
    work(team, provider)
    assert batches.decide(attached.people["ada"], "pause_batch", batch).outcome == "applied"
    count(attached, keeper)
    page = attached.text(f"/batches/{batch}/")
    assert ("1 item happened twice" in page, page.count("Done twice or more, known since")) == (True, 1)
    assert "counted once at" in page
    assert attached.text(f"/batches/{batch}/?show=outcome-twice").count("op_") == 1
    assert "1 happened twice" in attached.text("/batches/")
    lines = b"".join(attached.ada.get(f"/batches/{batch}/items.csv").streaming_content).decode("utf-8-sig")
    found = {row["item"]: (row["outcome"], row["counted_at"][:2]) for row in csv.DictReader(lines.splitlines())}
    assert [found[attached.digest(one).hex()] for one in ("ch_1", "ch_2")] == [
        ("Done twice or more", "20"),
        ("Done once", "20"),
    ]
