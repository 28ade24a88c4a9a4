"""The less usual reasons to refuse an approval or a replacement, each beside the case that is allowed."""

import pytest

from fencewatch.workitems.states import State
from tests.factories.actions import act, act_on, check_payload_now, rule_out, seen
from tests.factories.archive import archive_items
from tests.factories.items import add_job_type, enqueue, guard_off, make_item
from tests.factories.plain_worker import declare, quarantined_by, swept


def test_replacing_a_foreign_row_is_refused_for_its_state_first(pia, tenants, foreign, superuser):
    declare({})
    digests = {"op-1": swept(foreign, superuser, tenants[0]), "op-2": quarantined_by(foreign, tenants[0], "op-2")}
    codes = [act(pia, "replace", digest, seen(tenants[0], operation)).because for operation, digest in digests.items()]
    assert codes == ["not_quarantined", "foreign_payloads"]


@pytest.mark.parametrize(("left", "code"), [(1, "second_person_needed"), (0, "ceiling_reached")])
def test_an_unread_payload_is_approved_only_below_the_ceiling(pia, tenants, foreign, superuser, left, code):
    declare({})
    digest = quarantined_by(foreign, tenants[0])
    rule_out(superuser, pia, tenants[0])
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET attempts = t.attempts_ceiling - %s FROM job_type t WHERE t.name = job_type", [left]
        )
    assert act(pia, "approve", digest, seen(tenants[0])).because == code


@pytest.mark.parametrize(("job_type", "code"), [("test.job", None), ("other.job", "no_fresh_check")])
def test_a_check_counts_only_for_the_job_type_that_made_it(pia, quarantined, superuser, job_type, code):
    add_job_type("other.job")
    check_payload_now(pia, quarantined.op_digest, quarantined.tenant_id)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET job_type = %s", [job_type])
    assert act_on(pia, "approve", quarantined).because == code


@pytest.mark.parametrize(("characters", "code"), [(833, None), (834, "operation_unfit")])
def test_a_new_id_has_at_most_2500_bytes(pia, quarantined, characters, code):
    assert act_on(pia, "replace", quarantined, operation_id="€" * characters).because == code


def test_a_generated_id_has_no_look_alike(pia, quarantined):
    enqueue(quarantined.tenant_id, '""')
    assert act_on(pia, "replace", quarantined, operation_id="").outcome == "applied"


@pytest.mark.parametrize(("key", "code"), [("/7", "look_alike_exists"), ("", None)])
def test_a_former_name_of_a_job_makes_a_look_alike_only_before_a_key(pia, quarantined, superuser, key, code):
    superuser.execute("INSERT INTO job_name (name, prefix) VALUES ('old.job', 'old.job'), ('new.job', 'old.job')")
    enqueue(quarantined.tenant_id, f"old.job{key}")
    assert act_on(pia, "replace", quarantined, operation_id=f"new.job{key}").because == code


def test_the_tombstone_of_another_id_is_no_look_alike(pia, quarantined, superuser):
    make_item(State.SUCCEEDED, quarantined.tenant_id, "pay-8")
    assert archive_items(superuser) == 1
    assert act_on(pia, "replace", quarantined, operation_id="pay-9").outcome == "applied"


def test_a_database_without_utf8_finds_no_look_alike_instead_of_failing(cluster, database):
    (function,) = database.superuser.execute("SELECT pg_get_functiondef('look_alike_exists'::regproc)").fetchone()
    name = f"{database.name}_latin1"
    cluster.dba.execute(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING 'LATIN1' LOCALE_PROVIDER libc LOCALE 'C'")
    try:
        with cluster.connect(database=name) as latin1:
            latin1.execute(f"CREATE SCHEMA fencewatch; {function}")
            assert latin1.execute("SELECT look_alike_exists('', 'café-9')").fetchone() == (False,)
    finally:
        cluster.dba.execute(f"DROP DATABASE {name} WITH (FORCE)")
