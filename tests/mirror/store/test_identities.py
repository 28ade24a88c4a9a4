"""When an attached table gets a new profile, its items keep their identities and what is known about them."""

import re

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import DatabaseError
from django.urls import reverse

from fencewatch.workitems.mirror.store import identities
from fencewatch.workitems.mirror.table.connection import CannotWatch
from fencewatch.workitems.mirror.table.table import NO_TENANT
from fencewatch.workitems.mirror.writing.transaction import Transaction
from tests.mirror.queues import MAILS
from tests.mirror.team import Team

OF_JOBS = """
table = "jobs"
key = ["id"]
[read]
operation_id = "operation_id"
state = "CASE state WHEN 'failed_terminal' THEN 'dead' ELSE state END"
lease_expires_at = "lease_expires_at"
claimable = "state = 'queued'"
attempts = "tries"
"""
HOLDS = """
INSERT INTO legal_hold (tenant_digest, item_id, op_digest, placed_by, why)
SELECT tenant_digest, h.*, 1, 'a dispute'
  FROM work_item, LATERAL (VALUES (item_id, op_digest), (NULL, NULL)) h WHERE operation_id = '4'
"""
MOVED = """
SELECT w.operation_id, w.tenant_id, alarm, fencewatch.is_on_legal_hold(tenant_digest, item_id)
  FROM work_item w JOIN mirrored_row USING (item_id) ORDER BY 1
"""
WAITING = "SELECT tenant_id, sum(items) FROM waiting_count JOIN tenant USING (tenant_digest) GROUP BY 1"
STORED = """
SELECT op_digest, state, row_key, alarm, fencewatch.mirror_names(),
       (SELECT count(*) FROM audit_entry WHERE verb = 'attach')
  FROM work_item JOIN mirrored_row USING (item_id) ORDER BY item_id
"""


@pytest.fixture(autouse=True)
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(identities, "ITEMS_AT_ONCE", 2)


def test_a_profile_may_change_only_if_it_reads_the_same_ids(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    team.run("ALTER TABLE mails ADD code uuid UNIQUE DEFAULT gen_random_uuid()")
    team.run("CREATE TABLE letters (LIKE mails INCLUDING ALL); INSERT INTO letters TABLE mails")
    before = attached.ours.execute(STORED).fetchall()
    for key, old, new in (
        ("table", '"mails"', '"letters"'),
        ("key", '["id"]', '["code"]'),
        ("read.operation_id", "[read]", '[read]\noperation_id = "id % 4"'),
        ("read.tenant_id", '"shop"', '"upper(shop)"'),
        ("read.tenant_id", 'tenant_id = "shop"', ""),
    ):
        with pytest.raises(CannotWatch, match=f"^the profile's {key}: .* nothing was changed"):
            attached.map(profile=MAILS.profile.replace(old, new))
        assert attached.ours.execute(STORED).fetchall() == before

    items = attached.items()
    team.run("ALTER TABLE mails RENAME id TO mail_id; ALTER TABLE mails RENAME TO post")
    renamed = MAILS.profile.replace('"mails"', '"post"').replace('"shop"', '"lower(shop)"')
    for profile in (
        renamed.replace('["id"]', '["mail_id"]'),
        renamed.replace('["id"]\n[read]', '["code"]\n[read]\noperation_id = "mail_id"'),
    ):
        attached.map(profile=profile)
        attached.scan()
        assert (attached.items(), attached.said) == (items, [])
    attached.act("3", "revoke")


def test_a_changed_profile_is_audited_and_voids_verdicts_and_requests(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    attached.let_settle()
    attached.deny("4")
    attached.send(attached.form("4", "redrive"))
    attached.map(profile=f"# only a comment\n{MAILS.profile}")
    assert attached.agreement()

    attached.map(profile=MAILS.profile.replace("20 minutes", "25 minutes"))
    assert (attached.agreement(), attached.form("4", "redrive")) == (None, None)
    _, (entry,) = attached.ours.execute("SELECT entry_id FROM audit_entry WHERE verb = 'attach' ORDER BY 1")
    text = attached.text(reverse("entry", args=[entry]))
    assert re.search(r"After ?read\.lease_expires_at[^']*'20 minutes'[^']*'25 minutes'", text)


def test_items_move_to_new_tenants_with_their_history_alarms_and_holds(team: Team, attach, monkeypatch) -> None:
    attached = MAILS.attached(team, attach, profile=MAILS.profile.replace('tenant_id = "shop"', ""))
    team.run(
        "INSERT INTO mails (id, status, shop) VALUES (6, 'failed', NULL), (7, 'failed', 'b'), (8, 'failed', 'main')"
    )
    attached.scan()
    attached.let_settle()
    attached.deny("4")
    attached.act("4", "abandon")
    team.run("DELETE FROM mails WHERE id = 7")
    attached.scan()
    with monkeypatch.context() as patch:
        commit = Transaction.commit

        def lose_the_answer(transaction: Transaction) -> None:
            commit(transaction)
            raise psycopg.OperationalError

        patch.setattr(Transaction, "commit", lose_the_answer)
        assert attached.send(attached.form("3", "revoke")).status_code == 503
    attached.ours.execute(HOLDS)
    old_link, items = attached.page("4"), attached.items()
    entries = attached.ours.execute("SELECT * FROM audit_entry ORDER BY entry_id").fetchall()

    attached.map(profile=MAILS.profile)
    attached.recover()
    attached.scan()
    assert attached.items() == items | {"3": "unknown"}
    assert attached.ours.execute(MOVED).fetchall() == [
        *[(row, "acme", None, True) for row in "1234"],
        *[("6", NO_TENANT, None, True), ("7", NO_TENANT, "vanished", True), ("8", "main", None, True)],
    ]
    assert attached.entries("3") == [("revoke", "applied")]
    assert attached.ours.execute("SELECT * FROM audit_entry ORDER BY entry_id").fetchmany(len(entries)) == entries
    assert dict(attached.ours.execute(WAITING).fetchall()) == {"acme": 1, NO_TENANT: 1, "main": 1}
    cancelled = attached.ours.execute("SELECT entry_id FROM audit_entry WHERE verb = 'abandon'").fetchone()
    assert reverse("entry", args=cancelled) in attached.ada.get(f"/audit/?item={attached.digest('4').hex()}").text

    of_acme, of_main = attached.person("cleo", "acme"), attached.person("dan", "main")
    text = attached.text(old_link, of_acme)
    assert [part for part in ("A person cancelled it", "It did not happen", "First seen") if part not in text] == []
    assert of_acme.post("/work/find/", {"q": "4"}).url == attached.page("4")
    assert [of_main.get(path).status_code for path in (old_link, attached.page("6"))] == [404, 404]
    assert "No tenant" in attached.text(attached.page("6"))
    with pytest.raises(CommandError, match="need a role in all tenants"):
        call_command("member", "add", "dan", "operator", "--tenant", NO_TENANT)
    with pytest.raises(DatabaseError, match="need a role in all tenants"):
        attached.person("eve", NO_TENANT)

    attached.ours.execute("DELETE FROM legal_hold WHERE item_id IS NULL")
    assert [row for row, *_, is_held in attached.ours.execute(MOVED) if is_held] == ["4"]
    with attached.ours.transaction():
        attached.ours.execute("ALTER TABLE audit_entry DISABLE TRIGGER append_only")
        attached.ours.execute("UPDATE audit_entry SET at = at - interval '30 years'")
        attached.ours.execute("ALTER TABLE audit_entry ENABLE ALWAYS TRIGGER append_only")
    call_command("retention", "set", "reason", "--days", "400", "--reason", "our policy")
    attached.mirror.call("SELECT fencewatch.forget_reasons(1000)")
    assert attached.ours.execute("SELECT reason FROM audit_text WHERE entry_id = %s", cancelled).fetchone()


def test_what_a_mapping_has_closed_stays_closed_under_the_profile_that_replaces_it(team: Team, attach) -> None:
    team.run("""
        CREATE TABLE jobs (id int PRIMARY KEY, operation_id text NOT NULL, state text DEFAULT 'unknown', tries int DEFAULT 2,
                           fence int DEFAULT 1, lease_expires_at timestamptz, updated_at timestamptz DEFAULT now());
        CREATE INDEX ON jobs (operation_id);
        INSERT INTO jobs VALUES (1, 'cancelled'), (2, 'closed'), (3, 'twice'), (4, 'twice')""")
    mapping = {"table": "jobs", "columns": ["tenant_id=", "attempts="]}
    attached = attach(**mapping)
    attached.let_settle()
    attached.deny("cancelled")
    attached.act("cancelled", "abandon")
    attached.act("closed", "verdict", verdict="cannot_tell")

    attached.map(profile=OF_JOBS)
    attached.scan()
    shown = "SELECT w.operation_id, state, closed, alarm FROM work_item w JOIN mirrored_row USING (item_id) ORDER BY row_key"
    assert attached.ours.execute(shown).fetchall() == [
        ("cancelled", "failed_terminal", True, None),
        ("closed", "unknown", True, None),
        ("twice", "unknown", False, None),
        ("twice (key 4)", "unknown", False, None),
    ]
    with pytest.raises(CannotWatch, match="a mapping would lose"):
        attached.map(**mapping)


def test_ids_that_contain_a_timestamp_keep_their_time_zone(team: Team, attach) -> None:
    profile = MAILS.profile.replace('["id"]', '["id", "made"]')
    url = f"{team.url}?options=-cTimeZone%3DAsia/Tokyo"
    attached = MAILS.attached(
        team, attach, "ALTER TABLE mails ADD made timestamptz DEFAULT now()", profile=profile, url=url
    )
    before = attached.items()
    with pytest.raises(CannotWatch, match="--time-zone Asia/Tokyo"):
        attached.map(profile=profile, time_zone="Europe/Berlin")
    attached.source.close()
    attached.source.address = {**attached.source.address, "options": "-cTimeZone=UTC"}
    attached.scan()
    assert (attached.items(), attached.said) == (before, [])


def test_a_tenant_that_became_null_does_not_bar_a_new_name_for_its_column(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    team.run("UPDATE mails SET shop = NULL WHERE id = 4; ALTER TABLE mails RENAME shop TO store")
    with pytest.raises(CannotWatch, match="gives no tenant to any row"):
        attached.map(profile=MAILS.profile.replace('"shop"', """\"payload->>'store'\""""))
    attached.map(profile=MAILS.profile.replace('"shop"', '"store"'))
    attached.scan()
    assert attached.ours.execute("SELECT tenant_id FROM work_item").fetchall() == [("acme",)] * 4


def test_rows_with_one_id_are_redriven_only_if_their_tenants_are_known_to_differ(team: Team, attach) -> None:
    profile = MAILS.profile.replace("[write]", 'operation_id = "id / 10"\n[write]')
    rows = """TRUNCATE mails; INSERT INTO mails (id, status, shop) VALUES (10, 'failed', 'a'), (11, 'failed', 'b'),
        (20, 'running', 'a'), (21, 'failed', 'a'), (30, 'done', NULL), (31, 'failed', 'a'),
        (40, 'done', ''), (41, 'failed', 'a')"""
    attached = MAILS.attached(team, attach, rows, profile=profile.replace('tenant_id = "shop"', ""))
    team.run("DELETE FROM mails WHERE id = 20")  # the job has succeeded, and its queue deletes the row
    attached.scan()
    attached.map(profile=profile)
    attached.scan()
    attached.let_settle()
    attached.digest = lambda digest: digest  # address items by digest, because two share an operation id
    for (item,) in attached.ours.execute("SELECT op_digest FROM work_item WHERE state = 'unknown'").fetchall():
        attached.deny(item)
        if (form := attached.form(item, "redrive")) and attached.send(form).status_code == 303:
            attached.agree()
    assert team.run("SELECT id FROM mails WHERE status = 'queued' ORDER BY id").fetchall() == [(10,), (11,)]
