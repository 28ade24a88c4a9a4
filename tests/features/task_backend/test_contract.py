"""The backend does what Django promises for a task, and what Django's own backend does."""

import json
import math
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from asgiref.sync import async_to_sync
from django.db import transaction
from django.tasks import default_task_backend, signals
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist, TaskResultMismatch
from django.test import override_settings

from fencewatch import Conflict
from fencewatch.workitems.errors import BadItem, BadJobType, TenantNeeded
from fencewatch.workitems.features.task_backend import catalogue
from fencewatch.workitems.jobs.producer import tenant_is
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.worker.runner import worker_name
from tests.features.task_backend import tasks
from tests.features.task_backend.tasks import CALLS, OURS, add, echo, refund, work

LATER = datetime(2100, 1, 1, tzinfo=UTC)


@pytest.fixture
def north(tenants: tuple[str, str]) -> Any:
    with tenant_is(tenants[0]):
        yield tenants[0]


@pytest.mark.usefixtures("north")
def test_a_result_has_every_field_and_the_signals_of_djangos_own_backend(heard: list[Any]) -> None:
    expected = add.using(backend="immediate").enqueue(2, b=3)
    of_django, heard[:] = heard[:], []
    result = add.enqueue(2, b=3)
    assert (result.status, result.started_at, result.finished_at, result.worker_ids) == ("READY", None, None, [])
    assert len(result.id) < 64
    assert work(add) == "completed"
    result.refresh()
    for found in (result, add.get_result(result.id), async_to_sync(add.aget_result)(result.id)):
        for field in ("status", "args", "kwargs", "return_value", "errors", "attempts", "is_finished"):
            assert getattr(found, field) == getattr(expected, field), field
        assert (found.task, found.backend, found.id) == (add, "default", result.id)
        assert found.enqueued_at < found.started_at == found.last_attempted_at < found.finished_at
    assert result.worker_ids == [worker_name().rpartition("/")[0]]
    assert heard == of_django == [("enqueued", "READY"), ("started", "RUNNING"), ("finished", "SUCCESSFUL")]


@pytest.mark.usefixtures("north")
def test_any_json_arrives_as_it_was_sent_under_any_name() -> None:
    args = (1.0, 0.1, 1e300, 2**64 + 1, "a\x00é😀", None, (True, b"bytes"), {"z": 1, "a": 2, 3: 4})
    kwargs = dict.fromkeys(("key", "tenant", "at", "version", "work", "args", "@task"), 1.5)
    result = echo.enqueue(*args, **kwargs)
    work(echo)
    arrived = (1.0, 0.1, 1e300, 2**64 + 1, "a\x00é😀", None, [True, "bytes"], {"z": 1, "a": 2, "3": 4})
    assert repr(CALLS) == repr([(arrived, kwargs)])
    assert json.dumps(echo.get_result(result.id).return_value) == json.dumps([arrived, kwargs])


@pytest.mark.usefixtures("north")
def test_bad_arguments_are_refused_with_their_cause(superuser: Any) -> None:
    for call, error, says in (
        (lambda: echo.enqueue(LATER), TypeError, "Unsupported type"),
        (lambda: add.enqueue(c=1), TypeError, "add does not take these arguments"),
        (lambda: echo.enqueue(math.nan), BadItem, "NaN"),
        (lambda: echo.enqueue("\ud800"), BadItem, "surrogate"),
        (lambda: echo.enqueue(json.loads("[" * 70 + "]" * 70)), BadItem, "nested deeper"),
        (lambda: echo.enqueue("x" * 2**20), BadItem, "the limit"),
        (lambda: echo.using(queue_name="other"), InvalidTask, "not valid"),
        (lambda: echo.using(priority=101), InvalidTask, "between"),
    ):
        with pytest.raises(error, match=says):
            call()
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (0,)


@pytest.mark.usefixtures("north")
def test_an_enqueue_is_rolled_back_with_its_transaction_and_each_is_a_new_operation() -> None:
    with transaction.atomic(using="worker"):
        dropped = add.enqueue(1)
        transaction.set_rollback(True, using="worker")
    with pytest.raises(TaskResultDoesNotExist):
        dropped.refresh()
    assert add.enqueue(1).id != add.enqueue(1).id
    assert [work(add) for _ in range(3)] == ["completed", "completed", None]


@pytest.mark.usefixtures("north")
def test_what_using_changes_is_honoured_and_comes_back() -> None:
    scheduled = add.using(run_after=LATER, priority=5, backend="second")
    assert add.get_result(scheduled.enqueue(1).id).task == scheduled
    assert work(add) is None
    moved = add.using(queue_name="mail", run_after=datetime.now(UTC) - timedelta(hours=1))
    result = moved.enqueue(1)
    assert (work(add), work(moved)) == (None, "completed")
    assert add.get_result(result.id).task == moved
    names = [
        [job.name for job in catalogue.in_queues(registry.job_types().values(), [one])] for one in ("default", "mail")
    ]
    assert names == [[add.module_path], [f"{add.module_path}.on_mail"]]
    with pytest.raises(BadJobType, match="queues are: default, mail"):
        catalogue.in_queues(registry.job_types().values(), ["mial"])


@pytest.mark.usefixtures("north")
def test_with_any_queue_allowed_a_task_runs_in_the_queue_that_it_declares() -> None:
    with override_settings(TASKS={"default": OURS | {"QUEUES": []}}):
        add.using(queue_name="any").enqueue(1)
        assert work(add) == "completed"


@pytest.mark.usefixtures("north")
def test_async_decorated_lazy_and_oddly_named_tasks_run_to_their_end() -> None:
    for task, args, value in (
        (tasks.awaited, [7], [7, True]),
        (tasks.hidden, [7], ["injected", 7]),
        (tasks.lazy, [], None),
        (tasks._Odd, [], None),
    ):
        result = async_to_sync(task.aenqueue)(*args)
        assert work(task) == "completed"
        assert task.get_result(result.id).return_value == value
    assert CALLS == ["ran"]


@pytest.mark.usefixtures("north")
def test_a_broken_receiver_does_not_change_the_outcome() -> None:
    def broken(**_: Any) -> None:
        raise RuntimeError

    result = add.enqueue(1)
    for signal in (signals.task_started, signals.task_finished):
        signal.connect(broken)  # weakly, so it goes with the test
    assert work(add) == "completed"
    assert add.get_result(result.id).return_value == 2


def test_the_item_and_the_result_have_the_priority_of_the_first_call(north: str, superuser: Any) -> None:
    assert default_task_backend.supports_priority
    first = refund.using(priority=9).enqueue(north, 7)
    again = refund.using(priority=1).enqueue(north, 7)
    assert [result.task.priority for result in (first, again, refund.get_result(first.id))] == [9, 9, 9]
    add.using(priority=-5.0).enqueue(1)
    assert superuser.execute("SELECT claim_priority FROM work_item ORDER BY 1").fetchall() == [(-5,), (9,)]


def test_a_key_makes_a_repeat_the_same_result(tenants: tuple[str, str], heard: list[Any]) -> None:
    north, south = tenants
    first = refund.enqueue(north, 7, {"a": 1, "b": 2})
    work(refund)
    again = refund.using(run_after=LATER, priority=1).enqueue(details={"b": 2, "a": 1}, invoice=7, shop=north)
    assert (again.id, again.status, again.return_value) == (first.id, "SUCCESSFUL", 7)
    assert [name for name, _ in heard].count("enqueued") == 1
    assert refund.enqueue(south, 7).id != first.id
    with pytest.raises(Conflict):
        refund.enqueue(north, 7, {"a": 2})
    with pytest.raises(InvalidTask, match="has a key"):
        refund.using(queue_name="mail").enqueue(north, 8)
    with pytest.raises(BadItem, match=r"tenant of .* is empty"):
        refund.enqueue("", 8)


def test_a_result_is_found_only_by_its_id_and_not_by_another_tenant(tenants: tuple[str, str]) -> None:
    north, south = tenants
    with pytest.raises(TenantNeeded):
        add.enqueue(1)
    result = refund.enqueue(north, 7)
    assert default_task_backend.get_result(result.id).kwargs == {"invoice": 7, "shop": north}
    with tenant_is(north), pytest.raises(TaskResultMismatch):
        add.get_result(result.id)
    with tenant_is(south), pytest.raises(TaskResultDoesNotExist):
        result.refresh()
    for wrong in ("", "a" * 52, result.id[:-1], f"{result.id}\n", "\x00", 7):
        with pytest.raises(TaskResultDoesNotExist):
            default_task_backend.get_result(wrong)  # type: ignore[arg-type]
