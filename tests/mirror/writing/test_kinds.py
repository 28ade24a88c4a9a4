"""The actions on each kind of table, through the pages, with a role that has only SELECT and UPDATE on some columns."""

import subprocess
from typing import Any

import pytest
from django.db import ConnectionHandler, connections, migrations, models
from django.db.migrations.state import ProjectState
from django.test import override_settings

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from fencewatch.workitems.mirror.table.rows import look_up
from tests.mirror.attached import Attached
from tests.mirror.kinds import KINDS, ROWS, Kind
from tests.mirror.team import Team

pytestmark = pytest.mark.programs


def their_rows(attached: Attached) -> dict[str, Any]:
    keys = attached.ours.execute("SELECT tenant_id, operation_id FROM mirrored_row").fetchall()
    return {row.operation_id: row for row in look_up(attached.source, attached.table, keys)}


def schema_of(team: Team) -> list[str]:
    url = team.superuser.info.dsn
    dump = [_postgres_binaries() / "pg_dump", "--schema-only", "--no-privileges", url]
    text = subprocess.run(
        dump, env={"PGPASSWORD": team.superuser.info.password}, capture_output=True, check=True
    ).stdout
    return [line for line in text.decode().splitlines() if "restrict " not in line]  # each dump has another key


def act_on_each_row(attached: Attached) -> None:
    before = their_rows(attached)
    stale = attached.form("unknown", "verdict")
    outsider = attached.person("cat", before["quarantined"].tenant_id)
    assert outsider.get(attached.page("quarantined")).status_code == 200
    assert outsider.get(attached.page("unknown")).status_code == 404
    assert attached.send(stale, outsider, verdict="happened", evidence="seen").status_code == 404

    attached.deny("unknown")
    assert attached.send(stale, verdict="happened", evidence="seen").status_code == 409
    attached.scan()
    attached.act("unknown", "redrive")
    attached.rule_out("quarantined")
    attached.act("quarantined", "approve")
    attached.act("stalled", "revoke")
    attached.scan()

    after = their_rows(attached)
    assert {name: (row.state, row.fence, row.attempts, row.max_attempts) for name, row in after.items()} == {
        "unknown": ("queued", 7, 5, 6),
        "quarantined": ("queued", 2, 1, 2),
        "stalled": ("unknown", 2, 1, 5),
    }
    for name, row in after.items():
        assert (row.payload_hash, bool(row.lease_owner)) == (before[name].payload_hash, False)
        assert abs(row.updated_at - attached.mirror.clock()) < 600
    assert attached.items() == {name: row.state for name, row in after.items()}
    applied = {name: [verb for verb, outcome in attached.entries(name) if outcome == "applied"] for name in after}
    assert applied == {"unknown": ["verdict", "redrive"], "quarantined": ["verdict", "approve"], "stalled": ["revoke"]}
    assert ("verdict", "changed") in attached.entries("unknown")
    seen_to_move = attached.ours.execute("SELECT FROM work_event WHERE verb = 'seen' AND state_before IS NOT NULL")
    assert not seen_to_move.rowcount, "no scan takes our own writes for the team's"


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param(kind, id=name, marks=pytest.mark.every_commit if position == 0 else ())
        for position, (name, kind) in enumerate(KINDS.items())
    ],
)
def test_the_actions_change_the_row_once_and_leave_the_schema_alone(team: Team, attach, kind: Kind) -> None:
    team.run(f"{ROWS}; {kind.change}")
    schema = schema_of(team)
    attached = attach(**kind.options)
    act_on_each_row(attached)
    assert schema_of(team) == schema

    team.run(f"SET lock_timeout = '1s'; ALTER TABLE {attached.table.name} ADD COLUMN note text DEFAULT 'x'")
    team.run(attached.table.index)
    team.run("RESET lock_timeout")
    attached.scan()
    attached.act("quarantined", "abandon")
    assert attached.ours.execute("SELECT fault, has_index OR hides_rows FROM attachment").fetchall() == [("", True)]


def test_the_actions_work_on_a_table_that_a_django_migration_made(team: Team, attach) -> None:
    fields = {
        "id": models.BigAutoField(primary_key=True),
        "tenant": models.ForeignKey("jobs.Tenant", on_delete=models.PROTECT),
        "operation_id": models.CharField(max_length=200),
        "payload_hash": models.BinaryField(),
        "payload_ref": models.CharField(max_length=500),
        "state": models.CharField(max_length=20, default="queued"),
        "fence": models.PositiveBigIntegerField(default=0),
        "lease_owner": models.CharField(max_length=200, blank=True),
        "lease_expires_at": models.DateTimeField(null=True),
        "attempts": models.PositiveSmallIntegerField(default=0),
        "max_attempts": models.PositiveSmallIntegerField(default=5),
        "outcome_code": models.CharField(max_length=50, blank=True),
        "updated_at": models.DateTimeField(auto_now=True),
    }
    first, second = migrations.Migration("0001", "jobs"), migrations.Migration("0002", "jobs")
    first.operations = [
        migrations.CreateModel("Tenant", [("id", models.BigAutoField(primary_key=True))]),
        migrations.CreateModel("WorkItem", list(fields.items()), {"unique_together": {("tenant", "operation_id")}}),
    ]
    second.operations = [
        migrations.AddField("WorkItem", "priority", models.IntegerField(default=0)),
        migrations.AddIndex("WorkItem", models.Index(fields=["state"], name="by_state")),
    ]
    info = team.superuser.info
    at = {"NAME": info.dbname, "USER": info.user, "PASSWORD": info.password, "HOST": info.host, "PORT": info.port}
    django = ConnectionHandler({"default": {}, "shop": {"ENGINE": "django.db.backends.postgresql", **at}})["shop"]
    connections["shop"] = django

    def migrate(migration: migrations.Migration, state: ProjectState) -> ProjectState:
        with override_settings(DATABASE_ROUTERS=[]), django.schema_editor(atomic=False) as editor:
            return migration.apply(state, editor)

    try:
        state = migrate(first, ProjectState())
        team.run(
            f"{ROWS}; INSERT INTO jobs_tenant VALUES (1), (2); INSERT INTO jobs_workitem"
            f" (tenant_id, {', '.join(list(fields)[2:])}) SELECT tenant_id::int, operation_id, payload_hash, payload_ref,"
            " state, fence, coalesce(lease_owner, ''), lease_expires_at, attempts, max_attempts,"
            " coalesce(outcome_code, ''), updated_at FROM work_item; DROP TABLE work_item"
        )
        schema = schema_of(team)
        attached = attach(table="jobs_workitem")
        act_on_each_row(attached)
        assert schema_of(team) == schema
        migrate(second, state)
    finally:
        django.close()
        del connections["shop"]
    attached.scan()
    attached.act("quarantined", "abandon")
