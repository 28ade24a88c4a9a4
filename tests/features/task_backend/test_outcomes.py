"""The status of a task result after errors, lost claims, operators' decisions, retention and moves."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.tasks import default_task_backend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.test import override_settings

from fencewatch import Terminal, job
from fencewatch.tasks import state_of
from fencewatch.workitems.features.cluster.moving.move import Move
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.task_backend import records, results
from fencewatch.workitems.jobs.producer import Call, submit, tenant_is
from fencewatch.workitems.jobs.s3_payloads import S3Payloads
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from tests.factories import second_person
from tests.factories.actions import act, seen
from tests.factories.archive import archive_items
from tests.factories.items import let_leases_run_out
from tests.factories.people import add_person
from tests.factories.tombstones import age_items, hour_goes_by
from tests.features.task_backend.tasks import OURS, add, in_database, once, picky, raising, refund, twice, work
from tests.fixtures.several import Three


@pytest.fixture(autouse=True)
def north(tenants: tuple[str, str]) -> Iterator[str]:
    with tenant_is(tenants[0]):
        yield tenants[0]


def now(result: Any) -> tuple[str, str, list[str]]:
    result.refresh()
    return state_of(result), result.status, [error.exception_class.__name__ for error in result.errors]


@pytest.mark.parametrize("error", [TimeoutError("no answer\x00\ud800"), KeyError("x")])
def test_an_exception_in_a_plain_task_is_unknown_and_never_failed(error: Exception, heard: list[Any]) -> None:
    result = once.enqueue()
    assert (work(once, raising(error)), work(once)) == ("parked", None)
    assert now(result) == ("unknown", "RUNNING", [type(error).__name__])
    assert "return STEPS.pop(0)(context)" in result.errors[0].traceback
    assert (result.is_finished, result.finished_at) == (False, None)
    assert [name for name, _ in heard] == ["enqueued", "started"]


@pytest.mark.parametrize("error", [KeyError("x"), Terminal("no_address")])
def test_an_exception_that_proves_no_effect_fails_the_task(error: Exception, heard: list[Any]) -> None:
    result = picky.enqueue()
    work(picky, raising(error))
    assert now(result) == ("failed_terminal", "FAILED", [type(error).__name__])
    assert heard[-1] == ("finished", "FAILED")


@pytest.mark.parametrize("task", [twice, in_database])
def test_a_task_that_says_where_it_acts_is_retried_and_keeps_each_error(task: Any, heard: list[Any]) -> None:
    result = task.enqueue()
    work(task, raising(ValueError()))
    assert now(result) == ("queued", "READY", ["ValueError"])
    work(task, lambda context: [context.attempt, len(context.task_result.errors), context.task_result.id])
    assert now(result) == ("succeeded", "SUCCESSFUL", ["ValueError"])
    assert result.return_value == [2, 1, result.id]
    assert result.started_at < result.last_attempted_at

    result = task.enqueue()
    work(task, raising(ValueError()))
    work(task, raising(OSError()))
    assert now(result) == ("failed_terminal", "FAILED", ["ValueError", "OSError"])
    assert [status for name, status in heard if name == "finished"] == ["SUCCESSFUL", "FAILED"]


@pytest.mark.parametrize("late", [lambda _: "stale", raising(ValueError())])
def test_a_stale_worker_writes_neither_value_nor_error(late: Any, superuser: Any, heard: list[Any]) -> None:
    def overtaken(context: Any) -> Any:
        let_leases_run_out(superuser)
        assert work(twice, lambda _: "fresh") == "completed"
        return late(context)

    result = twice.enqueue()
    assert work(twice, overtaken) == "lost"
    assert (*now(result), result.return_value, result.attempts) == ("succeeded", "SUCCESSFUL", [], "fresh", 2)
    assert superuser.execute("SELECT count(returned) FROM task_attempt").fetchone() == (1,)
    assert [name for name, _ in heard].count("finished") == 1


@pytest.mark.parametrize("value", [object(), "x" * 2**20], ids=["no JSON", "too large"])
def test_a_value_that_cannot_be_stored_does_not_put_the_effect_in_doubt(value: Any) -> None:
    result = once.enqueue()
    work(once, lambda _: value)
    assert (*now(result)[:2], len(result.errors), result.return_value) == ("succeeded", "SUCCESSFUL", 1, None)


def test_a_return_value_is_no_outcome_code_and_survives_a_broken_connection(superuser: Any) -> None:
    def cut(_: Any) -> str:
        ended = superuser.execute(
            "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity"
            " WHERE datname = current_database() AND query LIKE 'SELECT fencewatch.start_task%'"
        )
        assert ended.fetchall() == [(True,)]
        return "secret"

    result = once.enqueue()
    work(once, cut)
    assert once.get_result(result.id).return_value == "secret"
    assert superuser.execute("SELECT outcome_code FROM work_item").fetchall() == [("done",)]


def test_the_result_follows_an_operators_decision(north: str, superuser: Any) -> None:
    ada = add_person("ada", north)

    def decide(result: Any, verb: str, **inputs: Any) -> None:
        digest = results.digest_in(result.id)
        (operation,) = superuser.execute("SELECT operation_id FROM work_item WHERE op_digest = %s", [digest]).fetchone()
        assert digest is not None
        assert act(ada, verb, digest, seen(north, operation), **inputs).because is None

    with override_settings(TASKS={"default": OURS | {"OPTIONS": {"job_options": {"*": {"settle": 0, "lease": 1000}}}}}):
        happened = once.enqueue()
        work(once, raising(TimeoutError()))
        decide(happened, "verdict", verdict="happened")
        assert (*now(happened), happened.return_value) == ("succeeded", "SUCCESSFUL", ["TimeoutError"], None)

        redriven = once.enqueue()
        work(once, raising(TimeoutError()))
        decide(redriven, "verdict", verdict="did_not_happen")
        (operation,) = superuser.execute("SELECT operation_id FROM work_item WHERE state = 'unknown'").fetchone()
        request = second_person.request_verb(ada, "redrive", north, operation)
        assert second_person.decide(add_person("otto", north), request).because is None
        assert now(redriven) == ("queued", "READY", ["TimeoutError"])
        work(once, lambda context: context.attempt)
        assert (*now(redriven), redriven.return_value) == ("succeeded", "SUCCESSFUL", ["TimeoutError"], 2)

        revoked = once.enqueue()
        assert work(once, lambda _: decide(revoked, "revoke")) == "lost"
        assert now(revoked) == ("unknown", "RUNNING", [])


def test_arguments_of_another_release_wait_and_a_damaged_payload_is_not_finished(north: str, superuser: Any) -> None:
    def stored(key: str, arguments: str) -> Any:
        body = f'{{"@task":{{}},{arguments},"version":1}}'.encode()
        (answer,) = submit([Call(operation_id=key, job_type=add.module_path, body=body)], tenant=north)
        work(add)
        return add.get_result(results.id_of(answer.op_digest))

    for key, arguments in enumerate(
        ('"args":[1],"kwargs":{"c":1}', '"args":[1,2,3],"kwargs":{}', '"args":[],"kwargs":{}')
    ):
        result = stored(str(key), arguments)
        assert (*now(result), result.attempts) == ("queued", "READY", [], 0)
    assert now(stored("damaged", '"args":[')) == ("quarantined", "READY", [])


def test_nothing_of_another_job_can_be_read(north: str) -> None:
    @job(owner="billing", name="billing.pay")
    def pay(work: Any, iban: str) -> None: ...

    digest = pay.enqueue(key="1", iban="DE89").op_digest
    assert records.find(digest, tenant=None, with_payload=True) is None
    with pytest.raises(TaskResultDoesNotExist):
        default_task_backend.get_result(results.id_of(digest))


def test_a_result_outlives_the_archive_and_a_new_key_and_goes_with_its_item(north: str, superuser: Any) -> None:
    result = refund.enqueue(north, 7)
    work(refund)
    assert archive_items(superuser) == 1
    rotate_tenant_key(tenant_id=north)
    redigest(tenant_id=north)
    assert refund.get_result(result.id).return_value == 7
    age_items(superuser)
    key = superuser.execute("SELECT ARRAY[tenant_id], ARRAY[operation_id] FROM items()").fetchone()
    for _ in range(2):
        superuser.execute("SELECT bury(%s, %s)", key)
        hour_goes_by(superuser)
    with pytest.raises(TaskResultDoesNotExist):
        result.refresh()
    assert superuser.execute("SELECT count(*) FROM task_attempt").fetchone() == (0,)
    assert (refund.enqueue(north, 7).status, work(refund)) == ("SUCCESSFUL", None)


def test_arguments_come_from_a_bucket_too_but_not_those_of_another_job(
    bucket: S3Payloads, monkeypatch: pytest.MonkeyPatch
) -> None:
    @job(owner="billing", name="billing.pay")
    def pay(work: Any) -> None: ...

    for module in ("jobs.producer", "worker.runner", "features.task_backend.records"):
        monkeypatch.setattr(f"fencewatch.workitems.{module}.payload_store", lambda _: bucket)
    result = add.enqueue(2, b=3)
    assert work(add) == "completed"
    found = add.get_result(result.id)
    assert (found.args, found.kwargs, found.return_value) == ([2], {"b": 3}, 5)
    assert records.find(pay.enqueue(key="1").op_digest, tenant=None, with_payload=True) is None


def test_a_result_moves_with_its_tenant_and_is_found_on_any_shard(three: Three, north: str) -> None:
    before = refund.enqueue(north, 7)
    work(refund)
    metadata_sync.sync()
    Move(tenant_id=north, to="east", reason="main is full", patience=0, say=lambda _: None).run()
    after = refund.enqueue(north, 8)
    assert three.superusers["east"].execute("SELECT count(*) FROM work_item").fetchone() == (2,)
    for tenant in (north, ""):
        with tenant_is(tenant):
            assert (refund.get_result(before.id).return_value, refund.get_result(after.id).status) == (7, "READY")
    assert refund.enqueue(north, 7).id == before.id
