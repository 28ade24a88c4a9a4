"""Retention, legal holds and erasure apply to the mirror, never to the team's rows, and no scan undoes them."""

import subprocess

import pytest

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from fencewatch.workitems.features.audit import seals
from fencewatch.workitems.mirror.scanning.limits import FEW, LIMITS
from fencewatch.workitems.mirror.table.connection import CannotWatch
from tests.fixtures.attach_folder import _form
from tests.mirror.queues import MAILS
from tests.mirror.retention import erase, keeper_works

MARKER = "DE89370400440532013000"
BY_CODE = MAILS.profile.replace("[read]", '[read]\noperation_id = "code"')
ONLY_DEAD = "DELETE FROM mails WHERE id <> 4"
MARKED = f"""{ONLY_DEAD}; ALTER TABLE mails ADD code text;
UPDATE mails SET code = 'pay-{MARKER}', payload = '["{MARKER}"]', last_error = 'no account {MARKER}'"""


def cancel(attached, operation):
    attached.let_settle()
    attached.act(operation, "verdict", verdict="did_not_happen", evidence=f"nothing went to {MARKER}")
    attached.act(operation, "abandon")


def dump(connection):
    command = [_postgres_binaries() / "pg_dump", "--data-only", connection.info.dsn]
    return subprocess.run(command, env={"PGPASSWORD": connection.info.password}, capture_output=True, check=True).stdout


@pytest.mark.programs
@pytest.mark.parametrize("whole", [False, True], ids=["an operation", "the tenant"])
def test_an_erased_item_is_nowhere_in_the_dump_and_stays_away(team, attach, whole):
    attached = MAILS.attached(team, attach, MARKED + f", shop = 'shop-{MARKER}'" * whole, profile=BY_CODE)
    cancel(attached, f"pay-{MARKER}")
    theirs = team.run("SELECT xmin::text, * FROM mails").fetchall()
    assert MARKER.encode() in dump(attached.ours)
    address = erase(attached, whole="1") if whole else erase(attached, ids=f"pay-{MARKER}")
    if whole:
        assert attached.ben.post(f"{address}agree/", {"reason": "checked"}).status_code == 303
    keeper_works(attached)
    assert "Ended" in attached.text(address)
    team.run("VACUUM FULL mails")
    attached.scan()
    ours = dump(attached.ours).decode().splitlines()
    assert [line for line in ours if MARKER in line or MARKER.encode().hex() in line] == []
    assert (attached.items(), team.run("SELECT xmin::text, * FROM mails").fetchall()) == ({}, theirs)
    seals.seal()
    assert seals.verify().is_whole


def test_a_removed_item_comes_back_only_if_its_row_runs_again(team, attach):
    attached = MAILS.attached(team, attach, ONLY_DEAD, profile=MAILS.profile.replace('tenant_id = "shop"', ""))
    cancel(attached, "4")
    keeper_works(attached, days=400)
    team.run("UPDATE mails SET max_attempts = max_attempts")
    attached.scan()
    attached.map(profile=MAILS.profile)
    attached.scan()
    assert attached.items() == {}
    team.run("UPDATE mails SET attempts = 5")
    attached.scan()
    assert (attached.items(), attached.alarms()) == ({"4": "unknown"}, {"4": "contradicted"})


def test_under_a_mapping_retention_removes_only_ended_items_without_a_hold_or_alarm(team, attach):
    team.add("unknown", 4)
    team.add("failed_terminal", 2)
    attached = attach()
    attached.let_settle()
    attached.act("unknown-1", "verdict", verdict="cannot_tell")
    attached.act("unknown-2", "verdict", verdict="happened", evidence="on the statement")
    hold = _form(attached.ada.get(attached.page("failed_terminal-1")).text, "/data/hold/")
    assert attached.send(hold).status_code == 303
    team.run("DELETE FROM work_item WHERE operation_id = 'unknown-3'")
    attached.scan()
    keeper_works(attached, days=4000)
    assert attached.items() == {"unknown-3": "gone", "unknown-4": "unknown", "failed_terminal-1": "failed_terminal"}
    attached.ours.execute("UPDATE mirrored_row SET alarm = NULL")
    keeper_works(attached)
    assert attached.items().keys() == {"unknown-4", "failed_terminal-1"}
    assert team.run("SELECT FROM work_item").rowcount == 5


@pytest.mark.parametrize("days", [0, 400], ids=["kept", "after retention"])
def test_erasure_removes_all_items_with_an_id_and_a_later_row_is_known_to_share_it(team, attach, days):
    twin = "INSERT INTO mails (id, status, code) SELECT {}, status, code FROM mails WHERE id = 4"
    attached = MAILS.attached(team, attach, f"{MARKED}; {twin.format(6)}", profile=BY_CODE)
    attached.let_settle()
    for operation in attached.items():
        attached.act(operation, "verdict", verdict="cannot_tell", reason=f"asked about {MARKER}")
    keeper_works(attached, days=days)
    erase(attached, ids=f"pay-{MARKER}")
    keeper_works(attached)
    assert attached.ours.execute("SELECT FROM audit_text WHERE reason ~ %s", [MARKER]).rowcount == 0
    assert attached.items() == {}
    team.run(twin.format(7))
    attached.scan()
    listed = "SELECT row_key, had_twin, alarm FROM mirrored_row WHERE tombstone IS NULL"
    assert attached.ours.execute(listed).fetchall() == [(["7"], True, None)]


def test_rows_of_removed_items_do_not_distort_the_count_of_dead_rows(team, attach):
    def unlisted():
        attached.scan()
        return attached.ours.execute("SELECT sum(items) FROM mirror_count WHERE flaw = 'unlisted'").fetchone()[0]

    attached = MAILS.attached(team, attach, ONLY_DEAD, limits={**LIMITS, "dead": 1})
    cancel(attached, "4")
    keeper_works(attached, days=400)
    team.run("INSERT INTO mails (id, status) SELECT n, 'failed' FROM generate_series(10, 39) n")
    assert (unlisted(), len(attached.items())) == (30 - FEW, FEW)
    team.run("DELETE FROM mails WHERE id = 4")
    assert (unlisted(), len(attached.items())) == (30 - FEW, FEW)


def test_a_tenants_erasure_waits_for_its_open_rows(team, attach):
    attached = MAILS.attached(team, attach, ONLY_DEAD)
    address = erase(attached, whole="1")
    attached.ben.post(f"{address}agree/", {"reason": "checked"})
    keeper_works(attached)
    assert attached.items() == {"4": "unknown"}
    assert "waits until none of the tenant's items is open" in attached.text(address)


def test_a_profile_that_would_revive_a_removed_item_is_refused(team, attach):
    attached = MAILS.attached(team, attach, f"{MARKED}; ALTER TABLE mails ADD UNIQUE (code)")
    cancel(attached, "4")
    keeper_works(attached, days=400)
    for profile in (
        BY_CODE,
        MAILS.profile.replace('"shop"', '"upper(shop)"'),
        MAILS.profile.replace('["id"]', '["code"]'),
    ):
        with pytest.raises(CannotWatch, match="gives other ids to rows whose items"):
            attached.map(profile=profile)
    attached.map(profile=MAILS.profile.replace('["id"]\n[read]', '["code"]\n[read]\noperation_id = "id"'))
    attached.scan()
    assert attached.items() == {}


def test_a_tombstone_does_not_hide_a_new_job_with_the_key_of_a_deleted_row(team, attach):
    attached = MAILS.attached(team, attach, ONLY_DEAD)
    cancel(attached, "4")
    keeper_works(attached, days=400)
    team.run("DELETE FROM mails")
    keeper_works(attached)
    team.run("INSERT INTO mails (id, status, attempts) VALUES (4, 'failed', 4)")
    attached.scan()
    assert attached.items() == {"4": "unknown"}


@pytest.mark.parametrize(
    ("change", "suspension"), [("fence = 1", "table_restored"), ("payload_hash = sha256('q')", None)]
)
def test_a_removed_item_returns_if_its_fence_goes_back_or_its_payload_changes(team, attach, change, suspension):
    team.add("unknown")
    attached = attach()
    attached.let_settle()
    attached.act("unknown-1", "verdict", verdict="cannot_tell")
    keeper_works(attached, days=400)
    assert attached.items() == {}
    team.run(f"UPDATE work_item SET {change}")
    attached.scan()
    assert (attached.items(), *attached.ours.execute("SELECT suspension()")) == (
        {"unknown-1": "unknown"},
        (suspension,),
    )


PLAIN = """table = "work_item"
key = ["tenant_id", "operation_id"]
[read]
claimable = "state = 'queued'"
""" + "".join(f'{name} = "{name}"\n' for name in ("tenant_id", "operation_id", "state", "lease_expires_at", "attempts"))


@pytest.mark.parametrize(("lacking", "profile"), [("attempts", PLAIN), ("payload_hash", "")], ids=["attempts", "hash"])
def test_a_newly_read_column_revives_no_removed_item(team, attach, lacking, profile):
    team.add("unknown")
    attached = attach(columns=[f"{lacking}="])
    attached.let_settle()
    attached.act("unknown-1", "verdict", verdict="cannot_tell")
    keeper_works(attached, days=400)
    attached.map(profile=profile)
    attached.scan()
    assert (attached.items(), attached.said) == ({}, [])
