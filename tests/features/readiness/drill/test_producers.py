"""The contract tests for producers pass good code, and fail code that would double an effect or lose one."""

from collections.abc import Callable
from itertools import count
from typing import Any
from unittest import SkipTest
from uuid import uuid4

import pytest

from fencewatch import job
from fencewatch.testing import ProducerTests
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types

pytestmark = pytest.mark.usefixtures("own_job_types")
TESTS = [name for name in vars(ProducerTests) if name.startswith("test_")]


@pytest.fixture
def outcome(tenants: tuple[str, str]) -> Callable[..., list[str]]:
    """The contract tests that a producer fails. Each runs on operations of its own, as after a rolled-back test."""

    @job(harmless=True, owner="billing")
    def pay(work: Any, amount: int) -> None: ...

    sync(job_types())

    def failed(
        key: Callable[[int, int], str], *, amount: Callable[[], int] = lambda: 3, one: bool = False
    ) -> list[str]:
        found = []
        for name in TESTS:
            test = uuid4().hex

            class Producer(ProducerTests):
                def produce(self, intent: int, *, tenant: str, changed: bool = False) -> None:
                    wanted = 9 if changed else amount()
                    chosen = tenants[0] if one else tenant
                    pay.enqueue(key=f"{test}-{key(intent, wanted)}", tenant=chosen, amount=wanted)  # noqa: B023

            Producer.tenants = tenants
            try:
                getattr(Producer(), name)()
            except AssertionError:
                found.append(name)
        return found

    return failed


def test_a_producer_that_takes_the_key_from_the_intent_passes(outcome: Callable[..., list[str]]) -> None:
    assert outcome(lambda intent, amount: f"refund-{intent}") == []


def test_a_new_key_for_each_try_is_caught(outcome: Callable[..., list[str]]) -> None:
    assert "test_the_same_intent_twice_is_one_operation" in outcome(lambda intent, amount: uuid4().hex)


def test_each_other_fault_is_caught(outcome: Callable[..., list[str]]) -> None:
    by_intent: Any = lambda intent, amount: str(intent)  # noqa: E731
    assert outcome(lambda intent, amount: "refund") == ["test_another_intent_is_another_operation"]
    assert outcome(lambda i, amount: f"{i}-{amount}") == ["test_a_changed_payload_under_the_same_key_is_refused"]
    assert outcome(by_intent, one=True) == ["test_tenants_with_the_same_ids_do_not_meet"]
    assert outcome(by_intent, amount=count(1).__next__) == ["test_the_same_intent_twice_is_one_operation"]


def test_what_a_producer_does_not_have_is_skipped_and_silence_is_no_success() -> None:
    class Silent(ProducerTests):
        def produce(self, intent: int) -> None: ...

    with pytest.raises(SkipTest, match="takes no tenant"):
        Silent().test_tenants_with_the_same_ids_do_not_meet()
    with pytest.raises(AssertionError, match="enqueued nothing"):
        Silent().test_the_same_intent_twice_is_one_operation()
