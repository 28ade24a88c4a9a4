"""No upgrade shortens a retention period. A stored rule that had no effect gets it only when it is set again."""

import io

import pytest
from django.core.management import call_command

from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.features.readiness.doctor.installation import CHECKS
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.features.retention.periods import DataClass, periods
from tests.factories.items import guard_off
from tests.factories.tombstones import grace_goes_by, hour_goes_by
from tests.upgrades.hosts import Hosts
from tests.upgrades.releases import FORMATS, SCHEMAS, code_of

pytestmark = pytest.mark.programs
LONG = pytest.mark.long
ITEMS = """
WITH item AS (
    INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, closed, job_type, updated_at,
                           op_digest, tenant_digest, digest_key_version)
    SELECT tenant_id, state, '1', state, state, state = 'unknown', 'old.name', now() - days * interval '1 day',
           sha256(state::bytea), tenant_digest, 1
      FROM tenant, (VALUES ('succeeded', 89), ('failed_terminal', 364), ('unknown', 4000)) a (state, days) RETURNING *),
body AS (INSERT INTO payload (tenant_id, payload_ref, body, stored_at)
         SELECT tenant_id, payload_ref, '', updated_at FROM item)
INSERT INTO work_event (item_id, tenant_digest, verb, state_after, fence, attempts, job_type, part)
SELECT item_id, tenant_digest, 'complete', state, 0, 0, job_type, 0 FROM item
"""


def installed(commit, database, folder, *rules):
    hosts = Hosts(release=code_of(commit), database=database, folder=folder)
    database.superuser.execute("DROP SCHEMA fencewatch CASCADE")
    hosts.run("migrate")
    for rule in rules:
        hosts.run("retention", "set", *rule.split(), "--reason=policy")
    add_tenant(tenant_id="acme")
    with guard_off(database.superuser):
        database.superuser.execute(ITEMS)
    return hosts


def left_by_the_keeper(superuser):
    grace_goes_by()
    for _ in range(2):
        superuser.execute("SELECT begin_round(true)")
        tasks.retire(seconds=60)
        tasks.forget()
        hour_goes_by(superuser)
    tables = ("work_item", "payload", "work_event WHERE verb = 'complete'")
    return [superuser.execute(f"SELECT FROM {table}").rowcount for table in tables]


def doctor_says():
    (check,) = (one for one in CHECKS if one.name == "old data")
    return str(list(check.run()))


def set_again(rule):
    call_command("retention", "set", *rule.split(), "--reason=meant", stdout=io.StringIO())


@LONG
@pytest.mark.parametrize("commit", [FORMATS[4], FORMATS[2], FORMATS[3], SCHEMAS[22]])
def test_short_rules_without_effect_delete_nothing_until_they_are_set_again(database, superuser, tmp_path, commit):
    rules = ("work --days=30", "history --days=10", "work --job-type=new.name --days=5")
    hosts = installed(commit, database, tmp_path, *rules)
    if hosts.ask("SELECT to_regclass('job_name')") != [(None,)]:
        superuser.execute("SELECT remember_job('new.name', '{old.name}', '{}')")
    call_command("migrate", verbosity=0)
    assert hosts.ask("SELECT count(*) FROM audit_entry WHERE verb ~ 'retention'") == [(len(rules),)]
    assert left_by_the_keeper(superuser) == [3, 3, 3]
    set_again(rules[0])
    call_command("retention", "undo", "work", "--reason=not meant", stdout=io.StringIO())
    assert left_by_the_keeper(superuser) == [3, 3, 3]
    for note in ("`work` says 30 days", "`history` says 10 days", "closed as unresolved"):
        assert note in doctor_says()
    for rule in rules:
        set_again(rule)
    assert " says " not in doctor_says()
    assert left_by_the_keeper(superuser) == [0, 0, 0]


@LONG
def test_rules_that_had_effect_keep_it(database, tmp_path):
    rules = (
        "work --days=3650",
        "work --state=succeeded --days=90 --owner=Privacy",
        "payload --days=90 --owner=Privacy",
    )
    installed(FORMATS[4], database, tmp_path, *rules)
    call_command("migrate", verbosity=0)
    known = periods()
    days = [
        known[DataClass(kind, "", state)].days
        for kind in ("work", "payload")
        for state in ("succeeded", "failed_terminal")
    ]
    assert days == [90, 3650, 90, 90]
    assert "`payload` from before the upgrade deletes payloads after 90 days" in doctor_says()


def test_an_existing_mirror_deletes_nothing_until_a_rule_is_set(database, superuser, tmp_path):
    installed(FORMATS[4], database, tmp_path, "work --state=succeeded --days=30")
    superuser.execute(
        "INSERT INTO attachment (names, table_name, is_temporary) VALUES ('{}', 'jobs', false);"
        "INSERT INTO mirrored_row (item_id, tenant_id, operation_id, fence, is_open, is_shared, is_kept, written_at)"
        " SELECT item_id, tenant_id, operation_id, 0, false, false, true, now() FROM work_item"
    )
    call_command("migrate", verbosity=0)
    assert left_by_the_keeper(superuser)[0] == 3
    assert "keep their real ids until you set" in doctor_says()
    set_again("work --days=60")
    assert left_by_the_keeper(superuser)[0] == 0
