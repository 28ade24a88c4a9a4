"""Whatever changes a mirrored item also changes the team's table, or is refused."""

import io
from uuid import uuid4

import django.db
import psycopg
import pytest
from django.conf import settings
from django.core.management import call_command
from django.db import transaction

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.guards import drift, install
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.features.foreign import runner
from fencewatch.workitems.features.foreign.toml_file import BadFile
from fencewatch.workitems.maintenance.periodic_tasks import tasks_of
from fencewatch.workitems.operations import actions
from fencewatch.workitems.operations.actions import ExpectedState
from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.mirror.attached import WHY, Attached
from tests.mirror.live_worker import working
from tests.mirror.team import Team

LOOK_UP = """
[job_types.{name}]
target = "checks the fence"
settle_time = "2m"
[job_types.{name}.reconcile]
database = "${{SHOP_URL}}"
query = "SELECT EXISTS (SELECT FROM payment WHERE operation = :operation_id)"
happened = ["true"]
did_not_happen = ["false"]
unique_across_tenants = true
known_success = {{ operation_id = "earlier", at = 2020-03-01 }}
"""


@pytest.fixture
def shop(team: Team, monkeypatch: pytest.MonkeyPatch) -> Team:
    """Four rows are unknown, and the first was paid."""
    monkeypatch.setenv("SHOP_URL", team.url)
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.01)
    team.add("unknown", 4)
    team.run("UPDATE work_item SET updated_at = updated_at - interval '1 hour'")
    team.run("CREATE TABLE payment AS SELECT unnest(ARRAY['earlier', 'unknown-1']) AS operation")
    return team


def rows(team: Team) -> list[tuple]:
    return team.run("SELECT state, fence FROM work_item ORDER BY operation_id").fetchall()


def answers(attached: Attached) -> int:
    return attached.ours.execute("SELECT FROM reconcile_run WHERE ended_as = 'answered'").rowcount


def test_scheduled_lookups_and_their_verdicts_change_rows_and_are_audited(shop: Team, attach) -> None:
    attached = attach()
    keeper = runner.Runner(attached.declare(LOOK_UP.format(name="payout")))
    wait_until(lambda: keeper.step() or answers(attached) == 4, what="four answers")
    assert rows(shop) == [("succeeded", 3), *[("unknown", 2)] * 3]
    raised = "SELECT count(*), count(DISTINCT xid) FROM audit_entry WHERE fence_after > fence_before"
    assert attached.ours.execute(raised).fetchone() == (5, 5), "one entry for each change, one change at a time"
    with working(shop.superuser) as worker:
        attached.act("unknown-2", "redrive")
        worker.wait_for("unknown-2")


def test_scheduled_lookups_skip_a_row_whose_change_the_table_refuses(shop: Team, attach) -> None:
    shop.run("ALTER TABLE work_item ADD CHECK (operation_id <> 'unknown-4' OR fence = 1)")  # the oldest row
    attached = attach()
    keeper = runner.Runner(attached.declare(LOOK_UP.format(name="payout")))
    wait_until(lambda: keeper.step() or answers(attached) == 3, what="three answers")
    assert (rows(shop)[3], attached.entries("unknown-4")) == (("unknown", 1), [])


def test_a_lookup_of_a_row_that_changed_meanwhile_has_no_effect(shop: Team, attach) -> None:
    shop.run("DELETE FROM work_item WHERE operation_id <> 'unknown-1'")
    attached = attach()
    keeper = runner.Runner(attached.declare(LOOK_UP.format(name="payout")))
    attached.act("unknown-1", "reconcile")
    shop.run("UPDATE work_item SET payload_hash = sha256('another payment')")
    ended = "SELECT ended_as FROM reconcile_run WHERE ended_at IS NOT NULL"
    wait_until(lambda: keeper.step() or attached.ours.execute(ended).rowcount, what="the answer")
    assert (attached.ours.execute(ended).fetchone(), rows(shop)) == (("overtaken",), [("unknown", 2)])


def test_a_batch_looks_up_and_redrives_each_row_once(shop: Team, attach) -> None:
    attached = attach()
    keeper = runner.Runner(attached.declare(LOOK_UP.format(name="payout")))
    batch = attached.start_batch("redrive", [f"unknown-{n}" for n in (1, 2, 3, 4)])

    def has_ended() -> bool:
        attached.run_batches()
        keeper.step()
        attached.scan()
        return batches.standing(attached.ours, batch)[0] == "ended"

    with working(shop.superuser) as worker:
        wait_until(has_ended, what="the batch")
    assert worker.paid == {"unknown-2": 1, "unknown-3": 1, "unknown-4": 1}
    assert [result for result, _ in batches.results(attached.ours, batch)] == ["done"] * 4


def test_a_column_names_the_job_type_and_the_file_declares_it_by_that_name(shop: Team, attach) -> None:
    shop.run("ALTER TABLE work_item ADD kind text")
    shop.run("UPDATE work_item SET kind = (ARRAY['Shop.Refund', 'mail', 'other'])[right(operation_id, 1)::int]")
    attached = attach(columns=["job_type=kind"])
    keeper = runner.Runner(attached.declare(LOOK_UP.format(name='"Shop.Refund"') + "[job_types.mail]"))
    wait_until(lambda: keeper.step() or answers(attached), what="an answer")
    types = attached.ours.execute("SELECT job_type, state FROM work_item ORDER BY operation_id").fetchall()
    assert types == [("Shop.Refund", "succeeded"), ("mail", "unknown"), ("other", "unknown"), ("legacy", "unknown")]
    with pytest.raises(BadFile, match="a column of the table names the job type"):
        attached.declare('[job_types.mail]\noperation_prefix = "mail-"')


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE fencewatch.work_item SET state = 'unknown'",
        "UPDATE fencewatch.work_item SET lease_expires_at = now()",
        "UPDATE fencewatch.work_item SET fence = fence + 1, attempts = attempts + 1",
        "DELETE FROM fencewatch.work_item",
        "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref) VALUES ('acme', 'a', '', '')",
    ],
)
def test_the_mirror_refuses_a_direct_write(team: Team, attach, statement: str) -> None:
    team.add("claimed")
    attach()
    with pytest.raises(django.db.DatabaseError, match=r"mirrors another|only a claim moves"):
        execute(statement, using="owner")


def test_the_keepers_maintenance_leaves_the_teams_rows_alone(team: Team, attach) -> None:
    team.add("claimed")
    team.run("UPDATE work_item SET attempts = max_attempts")
    attached = attach()
    running = {task.name for task in tasks_of("keeper") if task.is_configured()}
    assert not running & {"sweep", "archive", "find_twins"}
    with pytest.raises(django.db.DatabaseError, match="mirrors another"):
        execute("SELECT fencewatch.sweep(10)", using="keeper")
    assert (rows(team), attached.items()) == ([("claimed", 1)], {"claimed-1": "claimed"})


def test_an_action_that_cannot_reach_the_teams_table_does_not_commit(team: Team, attach) -> None:
    team.add("quarantined")
    attached = attach()
    assert attached.ada
    settings.ATTACHED_URL = ""  # as in a process that lacks the URL, or that runs an earlier release

    def reject(*, claims_to_send: bool) -> actions.ActionResult:
        seen = ExpectedState(state="quarantined", fence=1, reason=WHY, token=uuid4())
        with operator_context(attached.people["ada"].pk, writes=True):
            execute("SELECT set_config('fencewatch.obstacles', %s, true)", ["{}" * claims_to_send], using="default")
            return actions.submit_item_action("reject", attached.digest("quarantined-1"), seen, using="default")

    assert reject(claims_to_send=False).because == "not_connected"
    with pytest.raises(django.db.DatabaseError, match="was not sent"):
        reject(claims_to_send=True)
    assert attached.entries("quarantined-1") == [("reject", "refused")]


def test_the_keepers_role_cannot_make_up_an_intent(team: Team, attach) -> None:
    attached = attach()
    with transaction.atomic(using="keeper"):
        xid = fetch_value("SELECT pg_current_xact_id()::text", using="keeper")
        change = f'{{"entry": {{"xid": "{xid}"}}, "item": {{"item_id": 1}}}}'
        with pytest.raises(psycopg.Error, match="no action has made this change"):
            attached.mirror.call("SELECT fencewatch.open_intent(%s, '', '3', '{}', 0, '')", change)


def test_the_mirror_keeps_its_guard_when_the_sql_functions_are_reinstalled(team: Team, attach) -> None:
    team.add("quarantined")
    attached = attach()
    assert install.install(again=True)
    assert drift.differences() == ()
    attached.act("quarantined-1", "reject")
    attached.ours.execute("DROP TRIGGER guard_write ON work_item")
    assert [one.object for one in drift.differences()] == ["trigger guard_write on work_item"]


def test_a_form_is_stale_if_item_and_row_share_a_version_but_not_a_state(team: Team, attach) -> None:
    team.add("failed_terminal", name="op")
    attached = attach()
    attached.ours.execute(
        "ALTER TABLE work_item DISABLE TRIGGER guard_write; UPDATE work_item SET state = 'quarantined'"
    )
    attached.ours.execute("ALTER TABLE work_item ENABLE TRIGGER guard_write")
    assert attached.send(attached.form("op-1", "reject")).status_code == 409
    assert rows(team) == [("failed_terminal", 1)]


def test_a_key_rotation_reaches_an_empty_operation_id(team: Team, attach) -> None:
    team.add("unknown")
    team.run("UPDATE work_item SET operation_id = ''")
    attached = attach()
    before = attached.digest("")
    call_command("tenant", "rotate-key", "acme", "--reason=yearly", stdout=io.StringIO())
    call_command("tenant", "redigest", "acme", "--reason=yearly", stdout=io.StringIO())
    assert attached.digest("") != before
