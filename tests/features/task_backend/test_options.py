"""Job options of tasks, from the decorator and from the setting, and what `check` says about them."""

from datetime import timedelta
from typing import Any

import pytest
from django.tasks import task, task_backends
from django.test import override_settings

from fencewatch import Api
from fencewatch.tasks import job_options
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.features.task_backend import catalogue
from fencewatch.workitems.jobs.producer import tenant_is
from tests.factories.payment_provider import Provider
from tests.features.task_backend.tasks import OURS, add, twice, work

API = Api("http://127.0.0.1:9", remembers_keys=timedelta(hours=1))


@task(takes_context=True)
def pay(context: Any) -> Any:
    return context.work.post("/payments", json={"cents": 5}).json()


@task(takes_context=True)
async def pay_async(context: Any) -> Any:
    return (await context.work.post("/payments", json={"cents": 5})).json()


def configured(patterns: Any, **more: Any) -> Any:
    return override_settings(TASKS={"default": OURS | {"OPTIONS": {"job_options": patterns, **more}}})


def definition(of_task: Any) -> Any:
    return catalogue.job_of(of_task).definition("default")


def said() -> list[str]:
    return [f"{message.id} {message.msg}" for message in task_backends["default"].check()]


def test_a_plain_task_runs_once_under_its_own_name_with_a_long_lease() -> None:
    job = definition(add)
    assert (job.name, job.target, job.max_attempts, job.owner, job.lease) == (add.module_path, "D", 1, "tests", 3600)


def test_later_patterns_and_then_the_decorator_have_the_last_word() -> None:
    with configured({"*": {"owner": "all", "same_database": True}, "*.add": {"owner": "sums", "harmless": True}}):
        assert [(job.owner, job.target) for job in map(definition, (add, twice, pay))] == [
            ("sums", "E"),
            ("all", "E"),
            ("all", "A"),
        ]
        assert said() == []


@pytest.mark.parametrize("paying", [pay, pay_async])
def test_a_task_calls_its_api_through_its_context(paying: Any, bank: Provider, tenants: tuple[str, str]) -> None:
    with configured({"*": {"api": Api(bank.url, remembers_keys=timedelta(hours=1))}}), tenant_is(tenants[0]):
        result = paying.enqueue()
        assert (work(paying), definition(paying).reach.calls_work) == ("completed", True)
        assert paying.get_result(result.id).return_value == {"paid": True}
    assert list(bank.effects.values()) == [b'{"cents":5}']


@pytest.mark.parametrize(
    ("options", "says"),
    [
        ({"ownr": "x"}, "ownr"),
        ({"key": "sum-{c}"}, "key must be a function, or a format string"),
        ({"key": "sum-{}"}, "key must be"),
        ({"tenant": 7}, "tenant must be"),
        ({"api": f"{__name__}.API"}, "takes_context=True"),
        ({"api": "nowhere.API"}, "cannot be imported"),
        ({"fails_on": ["builtins.int"]}, "exception classes"),
        ({"harmless": True, "same_database": True}, "exclude each other"),
        ({"max_attempts": 3}, "must be 1"),
        ({"former_names": "old.name"}, "list of names"),
        ({"schema": {}}, "not for tasks"),
        ({"priority": 5}, "as in @task(priority=10)"),
        ("harmless", "must look like"),
    ],
)
def test_check_names_an_invalid_option(options: Any, says: str) -> None:
    with configured({"*.add": options}):
        task_backends["default"].validate_task(add)
        (message,) = said()
    assert message.startswith("fencewatch.E003")
    assert says in message


def test_check_warns_of_a_pattern_without_a_task_and_accepts_a_priority() -> None:
    with configured({"library.tasks.*": {"harmless": True}}):
        task(priority=5)(configured)
        assert [message.split()[0] for message in said()] == ["fencewatch.W030"]


def test_the_decorator_refuses_the_wrong_order() -> None:
    with pytest.raises(BadJobType, match="below @task"):
        job_options(harmless=True)(add)  # type: ignore[type-var]
