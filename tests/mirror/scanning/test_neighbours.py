"""Scans tell similar rows apart. Each test's rows differ in one respect each, so that every condition is exercised."""

from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.table.table import NO_TENANT
from tests.factories import batches
from tests.mirror.queues import ALERTS, EVENTS, MAILS
from tests.mirror.team import Team

ALL_DEAD = "UPDATE mails SET status = 'failed', locked_at = NULL"


def test_only_a_write_that_overturns_a_standing_decision_is_an_alarm(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, "INSERT INTO mails (id, status) SELECT generate_series(6, 10), 'failed'")
    attached.act("3", "revoke")
    attached.let_settle()
    for row in "34678":
        attached.deny(row)
    attached.act("8", "redrive")
    attached.act("9", "verdict", verdict="cannot_tell")
    team.run("UPDATE mails SET status = 'queued' WHERE id IN (3, 6); UPDATE mails SET attempts = 9 WHERE id = 7")
    attached.scan()
    team.run("UPDATE mails SET status = 'done' WHERE id > 3")
    attached.scan()
    assert attached.alarms() == dict.fromkeys("34", "contradicted")


def test_a_late_error_contradicts_a_revoke_and_a_redrive_shows_the_rows_attempts(team: Team, attach) -> None:
    attached = ALERTS.attached(
        team, attach, "ALTER TABLE alerts ADD error text", profile=ALERTS.reading("error = 'error'")
    )
    attached.act("(3,sms)", "revoke")
    attached.let_settle()
    attached.deny("(4,sms)")
    attached.act("(4,sms)", "redrive")
    team.run("UPDATE alerts SET error = 'timeout' WHERE id = 3")
    attached.scan()
    assert attached.alarms() == {"(3,sms)": "contradicted"}
    assert "Attempts</dt><dd>2 of 3" in attached.ada.get(attached.page("(4,sms)")).text

    attached.map(profile=ALERTS.profile.replace('"fencing_token"', '"fencing_token - 1"'))
    attached.scan()
    assert attached.form("(2,sms)", "revoke"), "a fence that is read in another way has not gone back"


def test_the_settle_time_outlasts_the_lease_of_a_revoked_row_and_an_old_updated_at(team: Team, attach) -> None:
    profile = EVENTS.reading("updated_at = 'made_at'")
    made = "ALTER TABLE events ADD made_at timestamptz DEFAULT now() - interval '1 day'"
    attached = EVENTS.attached(team, attach, made, profile=profile)
    of_first_claim = attached.form("2", "revoke")
    team.run("""UPDATE events SET lease_token = 'c', lease_expires_at = lease_expires_at + 86400 WHERE id = 2;
                INSERT INTO events VALUES (6, 'failed', 0)""")
    attached.scan()
    assert [row for row in "46" if attached.form(row, "verdict")] == ["4"]
    assert attached.send(of_first_claim).status_code == 409
    attached.act("2", "revoke")
    team.run("UPDATE events SET next_retry_at = 0")
    attached.scan()
    attached.let_settle()
    assert [row for row in "246" if attached.form(row, "verdict")] == ["4", "6"]


def test_a_profile_without_writes_cancels_only_parked_rows_and_keeps_true_counts(team: Team, attach) -> None:
    profile = MAILS.reading("updated_at = 'run_at'").partition("[write]")[0]
    profile = profile.replace("ELSE 'dead'", "WHEN id > 20 THEN 'failed_terminal' ELSE 'dead'")
    rows = """INSERT INTO mails (id, status, run_at) SELECT generate_series(18, 25), 'failed', '2020-01-01';
              UPDATE mails SET status = 'failed' WHERE id = 5"""
    attached = MAILS.attached(team, attach, rows, profile=profile, limits=LIMITS | {"failed_terminal": 1})
    assert attached.form("1", "abandon") is None
    attached.let_settle()
    attached.deny("4")
    attached.act("4", "abandon")
    team.run("DELETE FROM mails WHERE id = 5")
    attached.scan()
    assert dict(attached.ours.execute("SELECT state, items FROM mirror_count").fetchall()) == {
        "dead": 3,
        "failed_terminal": 4,
    }


def test_a_null_tenant_keeps_its_old_value_only_for_the_same_row_and_operation(team: Team, attach) -> None:
    profile = MAILS.reading("operation_id = 'type'")
    attached = MAILS.attached(team, attach, f"{ALL_DEAD}, type = id", profile=profile)
    team.run("DELETE FROM mails WHERE id = 4")
    attached.scan()
    team.run("""UPDATE mails SET shop = CASE id WHEN 3 THEN 'bolt' END, type = replace(type, '2', 'b') WHERE id < 4;
                INSERT INTO mails (id, shop, type, status) VALUES (4, NULL, 4, 'failed'), (6, NULL, 5, 'failed')""")
    attached.scan()
    assert set(attached.ours.execute("SELECT operation_id, tenant_id FROM work_item WHERE state <> 'gone'")) == {
        *(("1", "acme"), ("3", "bolt"), ("5", "acme")),
        *(("b", NO_TENANT), ("4", NO_TENANT), ("5", NO_TENANT)),
    }


def test_requests_batches_and_legal_holds_follow_their_own_items_to_new_tenants(team: Team, attach) -> None:
    profile = MAILS.profile.replace('tenant_id = "shop"', "")
    attached = MAILS.attached(team, attach, f"{ALL_DEAD}, shop = id", profile=profile)
    attached.let_settle()
    for row in "12":
        attached.deny(row)
        batches.preview(attached.people["ada"], "redrive", [attached.digest(row)])
        attached.send(attached.form(row, "redrive"))
    attached.ours.execute(
        "INSERT INTO legal_hold (tenant_digest, item_id, op_digest, placed_by, why)"
        " SELECT tenant_digest, item_id, op_digest, 1, 'a dispute' FROM work_item WHERE operation_id IN ('1', '2')"
    )
    attached.map(profile=MAILS.profile)
    for table in ("second_person_request", "batch_item", "legal_hold", "batch, unnest(tenants) tenant_digest"):
        tenants = attached.ours.execute(f"SELECT tenant_id FROM {table} JOIN tenant USING (tenant_digest) ORDER BY 1")
        assert tenants.fetchall() == [("1",), ("2",)], table


def test_under_a_mapping_a_row_that_is_back_in_the_queue_ends_its_alarm(team: Team, attach) -> None:
    team.add("unknown", 2, name="refund")
    attached = attach()
    team.run("DELETE FROM work_item")
    attached.scan()
    team.add("queued", name="refund")
    attached.scan()
    assert attached.alarms() == {"refund-2": "vanished"}
