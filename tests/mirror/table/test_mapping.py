"""A mapping copes with other table, column and state names, with missing privileges, and with the team's migrations."""

from typing import Any

import pytest

from fencewatch.workitems.mirror.store.attachment import attach as store_attachment
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source
from fencewatch.workitems.mirror.table.names import Names, names_of
from fencewatch.workitems.mirror.table.table import inspect
from tests.factories.items import add_job_type
from tests.mirror.team import Team


def test_new_options_change_a_stored_mapping() -> None:
    stored = Names.from_stored(
        names_of("jobs", columns=["fence=epoch"], states=["queued=b", "queued=a", "claimed=c"]).stored
    )
    assert list(stored.states) == ["b", "a", "c"], "an action writes the first"
    changed = names_of("", columns=["attempts="], states=["claimed=d"]).over(stored)
    assert changed == Names(
        table="jobs", columns={"fence": "epoch", "attempts": ""}, states={"b": "queued", "a": "queued", "d": "claimed"}
    )


def read_only(attached: Any) -> str:
    return attached.ours.execute("SELECT read_only FROM attachment").fetchone()[0]


def test_with_select_alone_no_action_is_offered_until_the_named_grant_is_run(team: Team, attach) -> None:
    team.add("quarantined")
    team.run(f"GRANT UPDATE (state) ON work_item TO {team.role}")
    attached = attach(may_update=False)
    grant = read_only(attached).partition("it needs: ")[2]
    columns = "fence, lease_owner, lease_expires_at, max_attempts, outcome_code, updated_at"
    assert grant == f"GRANT UPDATE ({columns}) ON public.work_item TO {team.role};"
    assert attached.form("quarantined-1", "reject") is None
    team.run(grant)
    attached.scan()
    form = attached.form("quarantined-1", "reject")

    team.run(f"REVOKE UPDATE (fence) ON work_item FROM {team.role}")
    assert attached.send(form).status_code == 422
    assert "GRANT UPDATE (fence) ON" in read_only(attached)


@pytest.mark.parametrize(
    ("change", "table", "cause"),
    [
        ("ALTER TABLE work_item DROP fence", "work_item", "has no fence column"),
        ("CREATE VIEW shown AS SELECT * FROM work_item", "shown", "is no table"),
    ],
)
def test_a_table_without_a_fence_and_a_view_are_read_only(team: Team, attach, change, table, cause) -> None:
    team.add("quarantined")
    team.run(f"{change}; GRANT UPDATE ON {table} TO {team.role}")
    attached = attach(table=table)
    assert cause in read_only(attached)
    assert (attached.items(), attached.form("quarantined-1", "reject")) == ({"quarantined-1": "quarantined"}, None)


def test_row_security_under_a_view_counts_as_hiding_rows(team: Team, source: Source) -> None:
    team.run("CREATE VIEW shown WITH (security_invoker) AS SELECT * FROM work_item")
    assert not inspect(source, Names(table="shown")).relation.hides_rows
    team.run("ALTER TABLE work_item ENABLE ROW LEVEL SECURITY")
    assert inspect(source, Names(table="shown")).relation.hides_rows


@pytest.mark.parametrize(
    "migration",
    [
        "ADD COLUMN job_type text DEFAULT 'refund'",
        "ADD COLUMN token uuid DEFAULT gen_random_uuid()",
        "ALTER attempts TYPE bigint, ALTER state TYPE varchar(30)",
    ],
)
def test_after_a_harmless_migration_an_open_form_still_works(team: Team, attach, migration: str) -> None:
    team.add("quarantined")
    attached = attach()
    form = attached.form("quarantined-1", "reject")
    team.run(f"ALTER TABLE work_item {migration}")
    attached.scan()
    assert attached.send(form).status_code == 303


@pytest.mark.parametrize(
    ("migration", "column"),
    [
        ("RENAME attempts TO tries", "attempts"),
        ("DROP payload_hash", "payload_hash"),
        ("ALTER fence TYPE text", "fence"),
    ],
)
def test_a_breaking_migration_stops_actions_and_its_column_is_named(team: Team, attach, migration, column) -> None:
    team.add("quarantined")
    attached = attach()
    form = attached.form("quarantined-1", "reject")
    team.run(f"ALTER TABLE work_item {migration}")
    assert attached.send(form).status_code == 422
    assert f"column {column}" in read_only(attached)
    attached.scan()
    assert f"column {column}" in attached.said[0]
    assert team.run("SELECT state FROM work_item").fetchall() == [("quarantined",)]


def test_an_installation_with_work_of_its_own_cannot_attach_a_table(team: Team, source: Source, superuser) -> None:
    add_job_type()
    with pytest.raises(CannotWatch, match="has work of its own"):
        store_attachment(superuser, inspect(source, Names()))
