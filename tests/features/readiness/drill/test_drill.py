"""`fencewatch drill` against job types that deserve to pass, and against some that do not."""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from fencewatch.workitems.features.readiness.drill.samples import Operation
from fencewatch.workitems.features.readiness.drill.sandbox import Sandbox, sandbox
from fencewatch.workitems.features.readiness.lookups import FOUND_IN_DRILL
from fencewatch.workitems.features.retention.tasks import forget
from fencewatch.workitems.jobs import AsyncWork, Work
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.models import JobType, WorkItem
from fencewatch.workitems.protocol.providers import pause
from fencewatch.workitems.states import Target
from tests.factories import items
from tests.factories.jobs import define, define_and_sync, enqueue
from tests.factories.provider_files import key_of
from tests.features.readiness.drill import provider
from tests.fixtures.processes import StartProcess, wait_until

LEFT = (
    "SELECT job_type FROM work_item UNION ALL SELECT tenant_id FROM payload UNION ALL SELECT tenant_id FROM tenant_key"
    " WHERE tenant_id LIKE 'fencewatch-drill%' UNION ALL SELECT tenant_id FROM tenant"
    " WHERE tenant_id LIKE 'fencewatch-drill%' UNION ALL SELECT name FROM job_type WHERE name LIKE '%(drill)'"
    " UNION ALL SELECT job_type FROM job_type_presence WHERE job_type LIKE '%(drill)'"
    " UNION ALL SELECT verb FROM work_event"
)


@pytest.fixture
def bank() -> Iterator[provider.Bank]:
    with provider.running() as there:
        yield there


@pytest.fixture
def start(start_process: StartProcess, bank: provider.Bank, superuser: Any) -> Callable[..., tuple[Any, Path]]:
    """Start a drill of a job type in `jobs.py`."""
    superuser.execute(
        "CREATE TABLE public.effect (tenant_id text, operation_id text);"
        "GRANT SELECT, INSERT ON public.effect TO fencewatch_worker"
    )

    def run(name: str, *more: object) -> tuple[Any, Path]:
        command = ("-m", "fencewatch", "drill", name, "--place", "tests", "--yes", *map(str, more))
        return start_process(
            *command, FENCEWATCH_JOB_MODULES="tests.features.readiness.drill.jobs", PROVIDER_URL=bank.url
        )

    return run


def failed(said: str) -> set[str]:
    """The faults that a job type did not pass, by the first words of their lines."""
    return {" ".join(line.split()[1:4]) for line in said.splitlines() if line.startswith("FAILED")}


def ended(started: tuple[Any, Path]) -> tuple[int, str]:
    process, log = started
    wait_until(lambda: process.poll() is not None, what="the drill ended")
    return process.wait(), log.read_text()


@pytest.mark.programs
def test_a_good_handler_passes_and_only_its_result_stays(
    start: Callable[..., Any], superuser: Any, tmp_path: Path, bank: provider.Bank
) -> None:
    file = tmp_path / "evidence.json"
    code, said = ended(start("drill.pay", "--output", file))
    assert (code, said.count("\npassed ")) == (0, 5), said
    assert set(bank.paid.values()) - {0} == {1}
    assert superuser.execute("SELECT drilled_at('drill.pay') IS NOT NULL").fetchone() == (True,)
    assert superuser.execute(LEFT).fetchall() == []
    assert superuser.execute("SELECT says FROM drill WHERE fault = 'kill'").fetchone()[0].endswith(FOUND_IN_DRILL)
    assert json.loads(file.read_text())["place"] == "tests"

    with pytest.raises(CommandError, match="on record already"):
        call_command("drill", record=file, reason="release 4.2")


@pytest.mark.programs
def test_a_plain_job_that_starts_at_once_still_makes_its_late_write(start):
    code, said = ended(start("drill.text"))
    assert (code, failed(said), said.count("\npassed ")) == (0, set(), 5), said


@pytest.mark.long
@pytest.mark.programs
@pytest.mark.parametrize("name", ["drill.refund", "drill.pay_later", "drill.pay_with_library"])
def test_good_handlers_of_other_targets_pass(start: Callable[..., Any], name: str) -> None:
    code, said = ended(start(name))
    assert (code, failed(said)) == (0, set()), said


@pytest.mark.long
@pytest.mark.programs
@pytest.mark.parametrize(
    ("name", "faults"),
    [
        ("drilled.pay_blindly", {"A worker dies", "A write arrives"}),
        ("drilled.overwrite", {"A write arrives"}),
        ("drill.refund_outside", {"A worker dies", "A write arrives"}),
        ("drilled.pay_by_operation", {"Two tenants use"}),
        ("drilled.pay_without_stamp", {"A worker sleeps", "A worker dies", "A write arrives"}),
        ("drilled.pay_before_stamp", {"A worker sleeps"}),
    ],
)
def test_each_fault_finds_the_handler_that_deserves_to_fail(
    start: Callable[..., Any], name: str, faults: set[str]
) -> None:
    code, said = ended(start(name))
    assert (code, failed(said)) == (1, faults), said


@pytest.mark.programs
def test_the_keeper_removes_what_a_killed_drill_left(start: Callable[..., Any], superuser: Any) -> None:
    process, log = start("drill.pay")
    wait_until(lambda: "Two workers sleep" in log.read_text(), what="workers sleep", process=process)
    sleepers = {
        int(owner.split("/")[1])
        for (owner,) in superuser.execute("SELECT lease_owner FROM work_item WHERE state = 'claimed'")
    }
    assert sleepers
    process.kill()
    wait_until(lambda: not any(Path(f"/proc/{pid}/cwd").exists() for pid in sleepers), what="its workers ended too")

    forget()
    assert superuser.execute(LEFT).fetchall() != [], "another drill may be under way"
    assert not JobType.objects.filter(name__contains="drill)").exists(), "pages do not show the copy"
    superuser.execute("UPDATE job_type_presence SET seen_at = seen_at - interval '16 minutes'")
    forget()
    assert superuser.execute(LEFT).fetchall() == []


@pytest.mark.parametrize("place", ["", "production", "Prod-2"])
def test_a_drill_wants_to_know_that_this_is_not_production(place: str) -> None:
    with pytest.raises(CommandError, match="Run it in staging"):
        call_command("drill", "drill.pay", place=place, yes=True)


@pytest.mark.parametrize("name", ["", "no such folder/result.json"])
def test_a_drill_whose_result_cannot_be_written_does_not_begin(tmp_path: Path, name: str) -> None:
    with pytest.raises(CommandError, match="cannot be written, so nothing happened"):
        call_command("drill", "drill.pay", place="tests", yes=True, output=tmp_path / name)


def test_without_a_sample_the_command_says_what_to_write(own_job_types: None, database: Any) -> None:
    define(Target.A)
    with pytest.raises(CommandError, match=re.escape("@drill(...), see docs/guides/drills.md")):
        call_command("drill", "billing.refund", place="tests", yes=True)


def test_calls_without_a_tenant_do_not_mean_those_of_a_drill(superuser: Any) -> None:
    """A drill in an installation with one customer disturbs nobody who enqueues."""
    superuser.execute("UPDATE tenant SET erased_since = clock_timestamp() WHERE tenant_id = 'tenant-south'")
    superuser.execute("INSERT INTO tenant (tenant_id, tenant_digest) VALUES ('fencewatch-drill-1-x', '1')")
    assert superuser.execute("SELECT tenant_of(NULL)").fetchone() == ("tenant-north",)


def test_the_end_of_a_drill_removes_nothing_of_others(own_job_types: None, tenants: Any, superuser: Any) -> None:
    def left() -> dict[str, int]:
        return {
            table: superuser.execute(f"SELECT count(*) FROM {table}").fetchone()[0]
            for table in (
                *("work_item", "item_key", "payload", "tenant", "tenant WHERE erased_since IS NULL", "tenant_key"),
                *("job_type", "job_type_presence"),
            )
        }

    def add_items(made: Sandbox) -> list[Operation]:
        operations = [made.operation(number) for number in "123"]
        for operation in operations:
            made.enqueue(operation, b"{}")
        return operations

    real = define_and_sync(Target.A)
    enqueue(tenants[0], job=real)
    with sandbox(real) as one:
        add_items(one)
        before = left()
        with sandbox(define(Target.A, name="billing.other")) as other:
            (operation, *_) = add_items(other)
            enqueue(tenants[1], operation.operation_id, job=real)
            superuser.execute("UPDATE tenant SET erased_since = now() WHERE tenant_id = %s", [tenants[1]])
        changed = {table: count - before[table] for table, count in left().items() if count != before[table]}
        assert changed == {"work_item": 1, "item_key": 1, "payload": 1, "tenant WHERE erased_since IS NULL": -1}

        # Of a drill that died, the keeper removes some items at a time, and the rest with the last ones.
        superuser.execute("UPDATE job_type_presence SET seen_at = seen_at - interval '16 minutes'")
        with connections["keeper"].cursor() as cursor:
            removed = []
            for _ in range(3):
                cursor.execute("SELECT fencewatch.forget_drills(2)")
                removed.append(cursor.fetchone()[0])
        assert removed == [2, 1, 0]
        assert superuser.execute("SELECT job_type FROM job_type_presence").fetchall() == [(real.name,)]
        assert (left()["work_item"], left()["job_type"]) == (2, before["job_type"] - 1)


@pytest.mark.parametrize("for_types", ["{}", "{billing.refund}"])
def test_an_operation_has_the_key_of_its_item(own_job_types: None, superuser: Any, for_types: str) -> None:
    superuser.execute("UPDATE key_namespace SET for_all_types = false, for_types = %s", [for_types])
    with sandbox(define(Target.C)) as made:
        operation = made.operation("1")
        made.enqueue(operation, b"{}")
        assert items.claim_one(job_type=made.copy.name).idempotency_key == operation.uuid_key
        assert operation.identity_key == key_of(superuser, operation.tenant_id, operation.operation_id)
        pause(made.copy.name, seconds=60)
    assert len(operation.identity_key) == (64 if for_types == "{}" else 36)
    assert superuser.execute("SELECT FROM rate_limit").rowcount == 0


def test_a_drilled_handler_gets_the_key_of_its_operation(own_job_types: None, database: Any) -> None:
    """The item belongs to the sandbox's copy of the job type, but its operation id begins with the job's own name."""
    with sandbox(define(Target.C)) as made:
        operation = made.operation("1")
        made.enqueue(operation, b"{}")
        work = Work(items.claim_one(job_type=made.copy.name), made.job, store=PostgresPayloads())
    assert work.key == AsyncWork(work, AsyncMock()).key == operation.key


def test_the_role_that_removes_drills_sees_no_other_presence(superuser: Any) -> None:
    superuser.execute("INSERT INTO job_type_presence (job_type) VALUES ('a.job'), ('a.job (drill)')")
    with superuser.transaction():
        superuser.execute("SET LOCAL ROLE fencewatch_keeping")
        assert superuser.execute("DELETE FROM job_type_presence").rowcount == 1


def test_jobs_that_a_drilled_handler_enqueued_are_removed_with_its_tenants(own_job_types: None, database: Any) -> None:
    """They would otherwise wait for ever, since these tenants take no work any more. docs/guides/drills.md says so."""
    items.add_job_type()
    with sandbox(define(Target.A)) as made:
        items.enqueue(made.tenants[0])
        assert made.count("true") == 0
        assert WorkItem.objects.using("owner").count() == 1
    assert WorkItem.objects.using("owner").count() == 0
