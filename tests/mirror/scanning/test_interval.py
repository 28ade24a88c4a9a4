"""With a long interval between scans, the team's database can sleep, and pages, actions and batches still work."""

import psycopg
import pytest
from django.conf import settings
from django.test import Client

from fencewatch.workitems.mirror.scanning.cadence import Cadence
from fencewatch.workitems.mirror.table import connection as source
from fencewatch.workitems.mirror.writing import access_check as access
from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.mirror.attached import Attached
from tests.mirror.team import Team


@pytest.fixture
def hourly(attach):
    def start() -> Attached:
        settings.SCAN_EVERY_SECONDS = 3600
        return attach()

    return start


def scans(attached: Attached) -> bool:
    before = attached.ours.execute("SELECT scanned_at FROM attachment").fetchall()
    attached.sync.poll_if_due(attached.mirror)
    return attached.ours.execute("SELECT scanned_at FROM attachment").fetchall() != before


def back_date(attached: Attached, table: str, column: str, by: str) -> None:
    with attached.ours.transaction():
        attached.ours.execute(f"ALTER TABLE {table} DISABLE TRIGGER USER".encode())
        attached.ours.execute(f"UPDATE {table} SET {column} = {column} - interval '{by}'".encode())


def test_between_hourly_scans_no_connection_is_open_and_health_is_ok(team: Team, hourly, monkeypatch) -> None:
    team.add("claimed", lease="-58 minutes")  # the lease was valid at the time of the last scan
    attached = hourly()
    access.follow_keeper(attached.mirror, "web")
    back_date(attached, "attachment", "scanned_at", "59 minutes")
    monkeypatch.setattr(access, "CHECK_SECONDS", 0)
    monkeypatch.setattr(source, "_connect", lambda *_, **__: pytest.fail("it has connected"))
    assert not scans(attached)
    access.follow_keeper(attached.mirror, "web")
    sessions = f"SELECT FROM pg_stat_activity WHERE usename = '{team.role}'"
    wait_until(lambda: not team.run(sessions).rowcount, what="the connection has ended")
    text = attached.text()
    assert ("All clear at" in text, "is read every 1 h" in text, "The data is old" in text) == (True, True, False)
    assert Client().get("/health/").status_code == 200
    back_date(attached, "attachment", "scanned_at", "4 minutes")
    assert (Client().get("/health/").status_code, "The data is old" in attached.text()) == (503, True)


def test_a_slow_wake_up_is_no_error_and_a_new_claim_is_not_stalled(team: Team, hourly, monkeypatch) -> None:
    attached, connect = hourly(), source.connect
    assert not scans(attached)
    back_date(attached, "attachment", "scanned_at", "1 hour")
    team.add("claimed", lease="10 minutes")
    team.run("UPDATE work_item SET updated_at = now() - interval '1 day'")

    def waking(address):
        monkeypatch.setattr(source, "connect", connect)
        raise psycopg.errors.ConnectionTimeout

    monkeypatch.setattr(source, "connect", waking)
    monkeypatch.setattr(attached.source, "rest", lambda **_: None)
    attached.scan()
    assert (attached.said, attached.items(), "All clear" in attached.text()) == ([], {"claimed-1": "claimed"}, True)


def test_an_action_and_a_running_batch_bring_the_next_scan_forward(team: Team, hourly) -> None:
    team.add("unknown")
    attached = hourly()
    attached.declare()
    attached.let_settle()
    back_date(attached, "attachment", "scanned_at", "3 hours")  # the settle time has ended since
    assert not scans(attached)
    attached.deny("unknown-1")
    assert scans(attached)
    batch = attached.start_batch("redrive", ["unknown-1"])
    attached.run_batches()
    back_date(attached, "audit_entry", "at", "2 minutes")
    team.run("UPDATE work_item SET state = 'succeeded'")
    assert scans(attached)
    attached.run_batches(2)
    assert (batches.results(attached.ours, batch), scans(attached)) == ([("done", "succeeded")], False)


def test_a_scan_that_keeps_failing_is_retried_at_growing_intervals() -> None:
    now, tried = [0], []
    cadence = Cadence(20, clock=lambda: now[0])
    for now[0] in range(80):
        if cadence.is_due:
            tried.append(now[0])
            cadence.note_scan(has_failed=True)
    assert tried == [0, 2, 6, 14, 30, 50, 70]
