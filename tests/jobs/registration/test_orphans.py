"""A job type that has items but no code is named, until it is declared as a former name or retired."""

from io import StringIO
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.db import DatabaseError

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.features.alerting.notifications.health import health_problems
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.jobs.registration.orphans import orphans
from fencewatch.workitems.queries.common.scope import Scope
from tests.factories import items
from tests.factories.actions import audit_entries
from tests.factories.deploys import release, report, start
from tests.factories.jobs import define_and_sync, enqueue, parked, run_once, state_and_outcome
from tests.factories.worker_reports import pass_minutes
from tests.fixtures.several import Three

NAME = "billing.refund"


def refund(work: Any, amount: int) -> None:
    pass


def found(*known: str) -> dict[str, bool]:
    return {orphan.name: orphan.has_waiting for orphan in orphans(known, using="worker")}


def retire(*options: str, name: str = NAME) -> str:
    out = StringIO()
    call_command("job_type", "retire", name, "--reason", "no longer sold", *options, stdout=out)
    return out.getvalue()


def test_a_job_type_is_an_orphan_from_its_first_item_on(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.E)
    assert found() == {}

    enqueue(tenants[0], job=job)
    assert found() == {NAME: True}
    assert found(NAME) == {}

    run_once(job)
    assert found() == {NAME: False}

    execute("SELECT fencewatch.count_events()", using="keeper")
    with items.guard_off(superuser):
        superuser.execute("UPDATE work_item SET job_type = 'legacy'")  # only the counters know of it now
    assert found() == {NAME: False}


def test_items_of_a_job_type_that_was_never_synced_are_named_and_can_be_ended(tenants: tuple[str, str]) -> None:
    items.enqueue(tenants[0], job_type="never.synced")
    assert found() == {"never.synced": True}

    assert "Open before: 1 queued. Open now: none." in retire("--abandon", name="never.synced")
    assert found() == {}


def test_job_types_of_foreign_workers_and_drills_are_no_orphans(tenants: tuple[str, str]) -> None:
    items.add_job_type("their.job", foreign_claims=True)
    items.add_job_type("our.job (drill)")
    for name in ("legacy", "their.job", "our.job (drill)"):
        items.enqueue(tenants[0], name, job_type=name)

    assert found() == {}


@pytest.mark.parametrize(
    ("module", "worker_has", "is_orphan"),
    [
        (__name__, [NAME], True),  # loaded here, and the job is not in it
        ("tests.host_project.billing.views", [NAME, "billing.other"], False),  # other workers load more modules
        ("tests.host_project.billing.views", [], True),  # its app is no longer installed
        ("tests.deleted.jobs", [], True),
        ("tests.deleted.jobs", [NAME, "billing.other"], True),  # a worker of the old release
        ("other_project.jobs", [NAME], False),
        (None, [NAME, "billing.other"], True),  # synced by an earlier release of Fencewatch, whose workers still run
        (None, [NAME], True),  # and it was the only job of its app
        (None, [], True),
    ],
)
def test_job_types_of_other_workers_are_no_orphans(
    tenants: tuple[str, str], superuser: Any, module: str | None, worker_has: list[str], is_orphan: bool
) -> None:
    enqueue(tenants[0], job=define_and_sync(Target.E))
    superuser.execute("UPDATE job_type SET module = %s WHERE name = %s", [module, NAME])
    report({name: release(refund, name)[name] for name in worker_has}, "other")

    assert (NAME in found("billing.other")) is is_orphan


def test_another_project_on_an_earlier_fencewatch_has_no_orphans(tenants: tuple[str, str], superuser: Any) -> None:
    enqueue(tenants[0], job=define_and_sync(Target.E))
    superuser.execute("UPDATE job_type SET module = NULL")
    report(release(refund, NAME), "other")

    assert found("shipping.label") == {}


def test_a_module_that_is_not_loaded_is_named_only_while_items_wait(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.E)
    enqueue(tenants[0], job=job)
    superuser.execute("UPDATE job_type SET module = 'tests.host_project.billing.views' WHERE name = %s", [NAME])
    (orphan,) = orphans([], using="worker")
    assert "tests.host_project.billing.views, is not loaded here" in orphan.says

    run_once(job)
    assert found() == {}


def test_the_old_release_names_a_new_name_only_after_a_rollback(tenants: tuple[str, str]) -> None:
    new = release(refund, former_names=["billing.pay_back"])
    worker = start(new, "new")
    enqueue(tenants[0], job=new[NAME])
    assert found("billing.pay_back") == {}

    worker.leave()

    assert found("billing.pay_back") == {NAME: True}


def test_retiring_ends_the_warning_and_the_alarm_until_the_code_returns(
    tenants: tuple[str, str], superuser: Any
) -> None:
    def alarms() -> list[str]:
        return [one.kind for one in health_problems(Scope(sees_all=True), using="owner") if one.job_type == NAME]

    code = release(refund)
    worker = start(code, "old")
    enqueue(tenants[0], job=code[NAME])
    run_once(code[NAME])
    with pytest.raises(CommandError, match="a running worker has the code"):
        retire()
    worker.leave()
    report({}, "new")
    pass_minutes(superuser, 6, "job_type_presence")
    assert (found(), alarms()) == ({NAME: False}, ["unserved"])

    assert "is retired" in retire()

    assert (found(), alarms(), job_type_table.difference({}).gone) == ({}, [], [])
    assert state_and_outcome(tenants[0]) == ("succeeded", "done")
    assert [(entry[2], entry[3], entry[6]) for entry in audit_entries(superuser, "job_type_retire")] == [
        ("refused", "has_code", "no longer sold"),
        ("applied", None, "no longer sold"),
    ]
    assert job_type_table.sync(code).changed == [NAME]
    assert found() == {NAME: False}
    retire()
    report(code, "without the owner's role")
    assert found() == {NAME: False}


def test_an_item_that_arrives_after_the_retirement_is_named_again(tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.E)
    retire()

    enqueue(tenants[0], job=job)

    assert found() == {NAME: True}


def test_abandoning_never_fails_what_may_have_acted(tenants: tuple[str, str], superuser: Any) -> None:
    north, job = tenants[0], define_and_sync(Target.C)
    parked(north, job, "unknown")
    enqueue(north, "quarantined", job=job, body=b"{")
    run_once(job)
    for name in ("begun", "claimed"):
        enqueue(north, name, job=job)
        (claim,) = protocol.claim(job_type=NAME, worker="gone/1/aaaa")
        if name == "begun":
            protocol.begin(claim)
    items.let_leases_run_out(superuser)
    enqueue(north, "queued", job=job)

    with pytest.raises(CommandError, match=r"2 claimed, 1 quarantined, 1 queued, 1 unknown\. .* --abandon"):
        retire()
    said = retire("--abandon")

    assert "Open now: 2 unknown." in said
    assert {name: state_and_outcome(north, name) for name in ("queued", "claimed", "quarantined", "begun")} == {
        "queued": ("failed_terminal", "abandoned"),
        "claimed": ("failed_terminal", "abandoned"),
        "quarantined": ("failed_terminal", "rejected"),
        "begun": ("unknown", "revoked"),
    }
    assert [entry[6] for entry in audit_entries(superuser, "abandon")] == ["no longer sold"] * 2
    assert found() == {}


def test_abandoning_is_no_way_round_a_second_approver_or_for_a_job_type_in_use(tenants: tuple[str, str]) -> None:
    enqueue(tenants[0], job=define_and_sync(Target.E, second_person=["abandon"]))
    enqueue(tenants[0], "op-2", job=define_and_sync(Target.E, name="billing.other"))

    with pytest.raises(CommandError, match="not ended: 1 queued"):
        retire("--abandon")
    execute("SELECT fencewatch.abandon_items('billing.other', 10)", using="owner")

    assert [state_and_outcome(tenants[0], name)[0] for name in ("op-1", "op-2")] == ["queued", "queued"]


@pytest.mark.usefixtures("database")
@pytest.mark.parametrize(("name", "message"), [("no.such", "there is no job type"), ("legacy", "your own workers")])
def test_only_job_types_from_code_can_be_retired(name: str, message: str) -> None:
    with pytest.raises(CommandError, match=message):
        retire(name=name)


@pytest.mark.long
def test_retiring_covers_every_shard(three: Three) -> None:
    job = define_and_sync(Target.E)
    three.add_tenant("eastern", label="Eastern", to="east")
    with shards.on_shard("east"):
        enqueue("eastern", job=job)

    with three.away("west"), pytest.raises((CommandError, DatabaseError)):
        retire("--abandon")
    with pytest.raises(CommandError, match="1 queued"):
        retire()
    retire("--abandon")

    retired = "SELECT retired_at IS NOT NULL FROM job_type WHERE name = %s"
    assert three.superusers["east"].execute("SELECT state FROM work_item").fetchall() == [("failed_terminal",)]
    assert {one.execute(retired, [NAME]).fetchone() for one in three.superusers.values()} == {(True,)}
    with shards.on_shard("east"):
        report(registry.job_types(), "east")  # only main decides
    report(registry.job_types(), "main")
    metadata_sync.sync()
    assert {one.execute(retired, [NAME]).fetchone() for one in three.superusers.values()} == {(False,)}
