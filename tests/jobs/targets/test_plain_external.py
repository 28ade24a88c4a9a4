"""Type D: a stamp comes before the single call, and after any doubt a person decides."""

from contextlib import suppress
from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import InputRefused, Terminal
from fencewatch.workitems.jobs import Target, Work
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.jobs.targets.plain_external import single_attempt
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.actions import act, seen
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import define_and_sync, enqueue, make_due, run_once, state_and_outcome
from tests.factories.people import add_person


class Gateway:
    def __init__(self) -> None:
        self.sent: list[str] = []
        self.error: Exception | None = None

    def send(self, number: str) -> None:
        self.sent.append(number)
        if self.error is not None:
            raise self.error


@pytest.fixture
def gateway() -> Gateway:
    return Gateway()


def text(gateway: Gateway) -> Any:
    def handler(work: Work) -> str:
        single_attempt(work, lambda: gateway.send(work.tenant_id))
        return "sent"

    return handler


def test_one_call_is_made_after_the_stamp(tenants: tuple[str, str], gateway: Gateway, superuser: Any) -> None:
    seen: list[Any] = []

    def handler(work: Work) -> str:
        def call() -> None:
            seen.extend(superuser.execute("SELECT effect_fence = fence FROM work_item").fetchall())
            gateway.send("number")

        single_attempt(work, call)
        return "sent"

    job = define_and_sync(Target.D, handler)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.COMPLETED
    assert seen == [(True,)], "the stamp is committed before the call"
    assert gateway.sent == ["number"]
    assert state_and_outcome(tenants[0]) == ("succeeded", "sent")


def test_an_exception_after_the_stamp_parks_the_item(tenants: tuple[str, str], gateway: Gateway) -> None:
    gateway.error = TimeoutError()
    job = define_and_sync(Target.D, text(gateway))
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.PARKED
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:TimeoutError")
    assert run_one(job) is None
    assert len(gateway.sent) == 1


def test_a_terminal_answer_fails_the_item(tenants: tuple[str, str], gateway: Gateway) -> None:
    gateway.error = Terminal("number_unknown")
    job = define_and_sync(Target.D, text(gateway))
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.FAILED
    assert state_and_outcome(tenants[0]) == ("failed_terminal", "number_unknown")


def test_a_worker_that_dies_after_the_stamp_leaves_the_item_to_a_person(
    tenants: tuple[str, str], gateway: Gateway, superuser: Any
) -> None:
    def dies(work: Work) -> str:
        with work.effect():
            gateway.send("number")
            raise KeyboardInterrupt

    job = define_and_sync(Target.D, dies)
    enqueue(tenants[0], job=job)
    with pytest.raises(KeyboardInterrupt):
        run_one(job)
    let_leases_run_out(superuser)

    assert run_one(job) is None
    assert protocol.sweep().unknown == 1
    assert run_one(job) is None
    assert state_and_outcome(tenants[0])[0] == "unknown"
    assert len(gateway.sent) == 1


def test_a_second_call_in_one_claim_is_refused_and_parks_the_item(tenants: tuple[str, str], gateway: Gateway) -> None:
    def calls_twice(work: Work) -> str:
        for _ in range(2):
            single_attempt(work, lambda: gateway.send("number"))
        return "sent"

    job = define_and_sync(Target.D, calls_twice)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.PARKED
    assert len(gateway.sent) == 1


def test_an_outcome_without_a_stamp_is_doubt(tenants: tuple[str, str], gateway: Gateway) -> None:
    def forgets_the_stamp(work: Work) -> str:
        gateway.send("number")
        return "sent"

    job = define_and_sync(Target.D, forgets_the_stamp)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.PARKED
    assert state_and_outcome(tenants[0]) == ("unknown", "returned_without_begin")


def test_a_handler_that_acts_without_a_stamp_and_raises_acts_once(
    tenants: tuple[str, str], superuser: Any, gateway: Gateway
) -> None:
    def forgets_the_stamp(work: Work) -> str:
        gateway.send("number")
        raise ConnectionError

    job = define_and_sync(Target.D, forgets_the_stamp, attempts_ceiling=3)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.PARKED
    make_due(superuser)
    assert run_one(job) is None
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:ConnectionError")
    assert len(gateway.sent) == 1
    assert row(tenants[0])["effect_at"] is not None  # so that the page does not say "never began"


@pytest.mark.parametrize(("in_handler", "expected"), [(True, "unknown"), (False, "succeeded")])
def test_only_a_process_that_dies_in_the_handler_leaves_doubt(
    tenants: tuple[str, str], superuser: Any, gateway: Gateway, in_handler: bool, expected: str
) -> None:
    class Store:
        def get(self, **_: Any) -> bytes:
            raise SystemExit

    def handler(work: Work) -> str:
        gateway.send("number")
        if in_handler:
            raise SystemExit
        work.begin()
        return "sent"

    job = define_and_sync(Target.D, handler, attempts_ceiling=3)
    enqueue(tenants[0], job=job)
    for store in (None if in_handler else Store(), None, None):
        with suppress(SystemExit):
            run_one(job, store=store)  # type: ignore[arg-type]
        let_leases_run_out(superuser)
        protocol.sweep()
        make_due(superuser)
    assert (row(tenants[0])["state"], len(gateway.sent)) == (expected, 1)


@pytest.mark.parametrize(
    ("raised", "expected"),
    [(Terminal("no_such_number"), "failed_terminal"), (InputRefused("too_long", "/text"), "quarantined")],
)
def test_a_refusal_before_the_stamp_is_no_doubt(tenants: tuple[str, str], raised: Exception, expected: str) -> None:
    def refuses(work: Work) -> str:
        raise raised

    job = define_and_sync(Target.D, refuses)
    enqueue(tenants[0], job=job)
    run_one(job)
    assert row(tenants[0])["state"] == expected


@pytest.mark.parametrize("new", [{"target": Target.C}, {"target": Target.D, "system": "another gateway"}])
def test_a_call_without_a_stamp_still_counts_after_the_job_type_moved(
    tenants: tuple[str, str], gateway: Gateway, superuser: Any, new: dict[str, Any]
) -> None:
    ada = add_person("ada", tenants[0])

    def send_and_die(work: Work) -> str:
        gateway.send("number")
        with registry.isolated():
            define_and_sync(**new)
        raise SystemExit

    job = define_and_sync(Target.D, send_and_die)
    enqueue(tenants[0], job=job)
    with pytest.raises(SystemExit):
        run_one(job)
    digest = bytes(row(tenants[0])["op_digest"])
    assert act(ada, "revoke", digest, seen(tenants[0])).state_now == "unknown"
