"""A restore or a failover of the team's database. A worker is live, and the settle time is above zero."""

import io

import pytest
from django.core.management import call_command

from fencewatch.workitems.mirror.table import server
from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.mirror.attached import FENCED, Attached
from tests.mirror.live_worker import working
from tests.mirror.own_servers import OwnServers
from tests.mirror.team import Team

SOON_SETTLED = FENCED.replace("2m", "1s")
RESTORES = {
    "rows put back": "TRUNCATE work_item; INSERT INTO work_item SELECT * FROM backup",
    "another table": "CREATE TABLE restored (LIKE work_item INCLUDING ALL); INSERT INTO restored SELECT * FROM work_item;"
    " DROP TABLE work_item; ALTER TABLE restored RENAME TO work_item; GRANT UPDATE ON work_item TO {role}",
}


def suspension(attached: Attached) -> str | None:
    return attached.ours.execute("SELECT fencewatch.suspension()").fetchone()[0]


def resume_and_redrive(attached: Attached, team: Team, operation: str) -> None:
    """Resume, check that the verdict from before the restore no longer counts, and redrive with a new one."""
    call_command("restored", "--reason=compared with the provider's statement", stdout=io.StringIO())
    attached.scan()
    audited = (
        "SELECT verb, reason FROM audit_entry JOIN audit_text USING (entry_id) WHERE verb IN ('suspend', 'resume')"
    )
    assert [verb for verb, _ in attached.ours.execute(f"{audited} ORDER BY entry_id")] == ["suspend", "resume"]
    assert (suspension(attached), attached.form(operation, "redrive")) == (None, None)
    wait_until(lambda: attached.form(operation, "verdict"), what="the settle time is over")
    with working(team.superuser) as worker:
        attached.deny(operation)
        attached.act(operation, "redrive")
        worker.wait_for(operation)


@pytest.mark.parametrize("is_scanned", [False, True], ids=["found by the action", "found by a scan"])
@pytest.mark.parametrize("restore", RESTORES.values(), ids=list(RESTORES))
def test_a_restore_voids_verdicts_and_suspends_until_a_resume(team: Team, attach, restore, is_scanned) -> None:
    team.add("unknown", 3)
    attached = attach()
    attached.declare(SOON_SETTLED)
    for n in (1, 2, 3):
        attached.deny(f"unknown-{n}")
    team.run("CREATE TABLE backup AS SELECT * FROM work_item")
    attached.deny("unknown-1")
    form, batch = attached.form("unknown-1", "redrive"), attached.start_batch("redrive", ["unknown-3"])
    verdict = attached.form("unknown-2", "verdict")
    with working(team.superuser) as worker:
        team.run("UPDATE work_item SET state = 'queued' WHERE operation_id = 'unknown-2'")
        worker.wait_for("unknown-2")  # no scan sees this run, and the restore loses it
    team.run(
        "UPDATE work_item w SET (state, fence, attempts, updated_at, outcome_code, lease_owner, lease_expires_at)"
        " = (b.state, b.fence, b.attempts, b.updated_at, b.outcome_code, b.lease_owner, b.lease_expires_at)"
        " FROM backup b WHERE b.operation_id = w.operation_id AND b.operation_id = 'unknown-2'"
    )
    team.run(restore.format(role=team.role))
    if is_scanned:
        attached.scan()
    assert attached.send(form).status_code in (409, 422)
    attached.run_batches()
    assert (suspension(attached), batches.results(attached.ours, batch)[0][0]) == ("table_restored", "changed")
    assert team.run("SELECT DISTINCT state FROM work_item").fetchall() == [("unknown",)]
    assert attached.form("unknown-2", "verdict") is None
    call_command("restored", "--reason=compared with the provider's statement", stdout=io.StringIO())
    assert attached.send(verdict, verdict="did_not_happen", evidence="from before").status_code == 409
    resume_and_redrive(attached, team, "unknown-2")


def test_transaction_ids_that_go_back_suspend_the_installation(team: Team, attach) -> None:
    attached = attach()
    attached.scan()
    assert suspension(attached) is None
    attached.ours.execute("UPDATE attachment SET next_xid = next_xid + 1000000")
    attached.scan()
    assert suspension(attached) == "table_restored"


def test_the_settle_time_starts_again_at_a_restore(team: Team, attach) -> None:
    team.add("unknown", 2)
    team.run("UPDATE work_item SET updated_at = now() - interval '1 hour'")
    attached = attach()
    assert attached.form("unknown-2", "verdict") is not None
    team.run("UPDATE work_item SET fence = 0 WHERE operation_id = 'unknown-1'")
    attached.scan()
    call_command("restored", "--reason=checked", stdout=io.StringIO())
    assert (suspension(attached), attached.form("unknown-2", "verdict")) == (None, None)


def test_actions_work_on_a_database_that_refuses_to_identify_its_server(team: Team, attach, monkeypatch) -> None:
    monkeypatch.setattr(server, "_refused", set())
    functions = "EXECUTE ON FUNCTION pg_control_system(), pg_current_wal_lsn()"
    team.add("quarantined")
    team.run(f"REVOKE {functions} FROM PUBLIC")
    try:
        attached = attach()
        server._refused.clear()  # the dashboard is another process
        attached.act("quarantined-1", "reject")
    finally:
        team.run(f"GRANT {functions} TO PUBLIC")
    assert set(attached.ours.execute("SELECT server FROM attachment").fetchone()[0]) == {"database", "table"}


@pytest.mark.programs
def test_a_failover_that_loses_a_payment_suspends_the_installation(pair: OwnServers, attach) -> None:
    team = pair.team
    team.add("unknown")
    attached = attach(of=team)
    attached.declare(SOON_SETTLED)
    attached.deny("unknown-1")
    form = attached.form("unknown-1", "redrive")
    pair.cut_off()
    with working(team.superuser) as worker:
        team.run("UPDATE work_item SET state = 'queued'")
        worker.wait_for("unknown-1")
    team = pair.promote()
    assert attached.send(form).status_code == 422
    assert (suspension(attached), team.run("SELECT state FROM work_item").fetchall()) == (
        "table_restored",
        [("unknown",)],
    )
    attached.source.close()
    resume_and_redrive(attached, team, "unknown-1")


def test_a_restore_of_the_mirror_itself_voids_verdicts_and_says_what_is_lost(team: Team, attach) -> None:
    team.add("unknown")
    attached = attach()
    attached.declare(SOON_SETTLED)
    attached.deny("unknown-1")
    call_command("restored", "--lost", stdout=(said := io.StringIO()))
    assert "The attached table keeps the changes" in said.getvalue()
    assert attached.form("unknown-1", "redrive") is None
    attached.deny("unknown-1")
    attached.act("unknown-1", "redrive")
