"""Workers run the items of a job's former names, and operators' decisions carry over to its new name."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.jobs import Target, happened
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.worker import payload_checker, reconciler
from fencewatch.workitems.worker.runner import rescue, work_until_idle
from tests.factories.deploys import in_force, release, start
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import define_and_sync, enqueue, parked, request_reconcile, run_once, state_and_outcome
from tests.factories.people import add_person

OLD, NEW = "billing.pay_back", "billing.refund"
pytestmark = pytest.mark.usefixtures("database")


def refund(work: Any, invoice_id: int) -> None:
    pass


def column(superuser: Any, name: str) -> dict[str, Any]:
    return dict(superuser.execute(f"SELECT name, {name} FROM job_type WHERE name LIKE 'billing.%'").fetchall())


def test_items_of_a_former_name_are_run_taken_over_reconciled_and_checked(
    tenants: tuple[str, str], superuser: Any
) -> None:
    north, options = tenants[0], {"reconcile": lambda work: happened("found")}
    with registry.isolated():
        old = define_and_sync(Target.C, name=OLD, **options)
    unknown = parked(north, old, "unknown")
    enqueue(north, "quarantined", job=old, body=b"{")
    run_once(old)
    enqueue(north, "stalled", job=old)
    protocol.claim(job_type=OLD, worker="old/1/aaaa")
    let_leases_run_out(superuser)
    enqueue(north, "waiting", job=old)

    define_and_sync(Target.C, lambda work: "by_new_code", name=NEW, former_names=[OLD], **options)
    code = registry.job_types()
    rescue(code.values())
    work_until_idle(code.values(), seconds=30)
    request_reconcile(add_person("ada", north), unknown)
    reconciler.reconcile_waiting(code, seconds=30)
    payload_checker.schedule(code)

    assert [state_and_outcome(north, name)[1] for name in ("waiting", "stalled", "unknown")] == [
        *("by_new_code", "by_new_code", "found")
    ]
    assert payload_checker.check_waiting(code, seconds=30) == 1


def test_a_mere_rename_does_not_stop_the_old_workers() -> None:
    old, new = release(refund, OLD), release(refund, NEW, former_names=[OLD])
    start(old, "old")
    start(new, "new")
    start(old, "old, restarted")

    assert in_force(old)
    assert in_force(new)


def test_a_hold_covers_all_names_until_it_is_released_under_any(superuser: Any) -> None:
    until = datetime.now(UTC) + timedelta(hours=1)
    job_type_table.sync(release(refund, OLD))
    job_type_table.hold(OLD, until=until, reason="outage")

    job_type_table.sync(release(refund, NEW, former_names=[OLD]))
    assert column(superuser, "held_reason") == {OLD: "outage", NEW: "outage"}

    job_type_table.release_hold(OLD)
    assert column(superuser, "held_until") == {OLD: None, NEW: None}
    job_type_table.hold(NEW, until=until, reason="again")
    assert column(superuser, "held_until") == {OLD: until, NEW: until}

    job_type_table.sync(release(refund, NEW))
    job_type_table.release_hold(NEW)
    assert column(superuser, "held_until") == {OLD: until, NEW: None}


def test_retention_rules_and_uuid_keys_carry_over(superuser: Any) -> None:
    job_type_table.sync(release(refund, OLD))
    execute("SELECT fencewatch.set_retention('work', %s, 'succeeded', 3650, 'legal')", [OLD], using="owner")
    superuser.execute("UPDATE key_namespace SET for_all_types = false, for_types = ARRAY[%s]", [OLD])

    job_type_table.sync(release(refund, NEW, former_names=[OLD]))

    rules = superuser.execute("SELECT state, keep_days, owner FROM retention_rule WHERE job_type = %s", [NEW])
    assert rules.fetchall() == [("succeeded", 3650, "legal")]
    assert superuser.execute("SELECT for_types FROM key_namespace").fetchone() == ([OLD, NEW],)
