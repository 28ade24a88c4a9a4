"""The checks name a wrong target, a store that takes late writes, and a reconciler that lies."""

import urllib.parse
import urllib.request
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from typing import Any

import httpx
import pytest
from django.core.mail import send_mail

from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.features.readiness.result import Result
from fencewatch.workitems.features.readiness.target_rules import at_target
from fencewatch.workitems.jobs import Answer, Api, KeyRecord, Target, Work, cannot_tell, did_not_happen, happened
from tests.factories.conditional_store import Ledger, new_ledger
from tests.factories.jobs import KEY, define

pytestmark = pytest.mark.usefixtures("own_job_types")


def checked(target: Target, **definition: Any) -> dict[str, Result]:
    return at_target(define(target, **definition), datetime.now(UTC))


def passed(target: Target, **definition: Any) -> tuple[bool | None, bool | None]:
    found = checked(target, **definition)
    return found["target_refuses"].passed, found["reconciler_answers"].passed


class Store:
    """A store that remembers the highest fence and refuses lower ones, unless it was told otherwise."""

    def __init__(self, *, refuses: bool = True) -> None:
        self.seen, self.refuses = 0, refuses

    def ask(self, work: Work) -> Answer:
        if self.refuses and work.fence < self.seen:
            raise OwnershipLost
        self.seen = max(self.seen, work.fence)
        return did_not_happen()


def test_each_target_type_says_what_limits_it_or_refuses_late_writes() -> None:
    assert passed(Target.A) == (True, True)
    assert passed(Target.B, name="b", reconcile=Store().ask) == (True, True)
    assert passed(Target.C, name="c") == (True, True)
    assert passed(Target.D, name="d") == (True, True)
    assert passed(Target.E, name="e") == (True, True)


def test_a_store_that_accepts_a_lower_fence_is_named() -> None:
    found = checked(Target.B, reconcile=Store(refuses=False).ask)["target_refuses"]
    assert found.passed is False
    assert "still accepted a request with fence" in found.says


def test_a_reconciler_that_lies_is_named() -> None:
    found = checked(Target.C, reconcile=lambda _: happened("paid"))["reconciler_answers"]
    assert found.passed is False
    assert "lies" in found.says


def fail(_: Work) -> Answer:
    raise httpx.ConnectError("away")


def test_a_target_that_is_away_proves_nothing() -> None:
    assert passed(Target.B, reconcile=fail) == (None, None)
    assert passed(Target.B, name="b", reconcile=lambda _: cannot_tell()) == (None, True)
    assert passed(Target.B, name="c", reconcile=None, no_reconciler_because="it has no look-up") == (None, True)


class Shop:
    requests = 0  # an attribute with the name of a module


def count(_: Work) -> str:
    return str(Shop.requests)


def call_out(_: Work) -> str:
    return str(httpx.get("https://payments.example").status_code)


def test_a_handler_for_this_database_that_calls_another_system_is_named() -> None:
    def indirectly(work: Work) -> str:
        return call_out(work)

    def by_own_import(_: Work) -> str:
        import smtplib

        return str(smtplib.SMTP("mail.example"))

    found = checked(Target.A, handler=indirectly)["target_refuses"]
    assert found.passed is None
    assert "httpx" in found.says
    assert passed(Target.A, name="b", handler=by_own_import)[0] is None
    assert passed(Target.A, name="c", handler=count)[0]
    assert passed(Target.A, name="d", api=Api("https://payments.example"))[0] is False


def test_mail_and_other_usual_ways_out_of_the_database_are_named() -> None:
    payments = Api("https://payments.example")

    def refund(work: Work) -> str:
        payments.client.post("/refunds")
        send_mail("Refunded", "", None, ["ann@shop.example"])
        return str(urllib.request.urlopen("https://shop.example"))

    says = checked(Target.A, handler=refund)["target_refuses"].says
    assert "uses an Api, django.core.mail, httpx, urllib.request." in says
    assert passed(Target.A, name="b", handler=lambda work: urllib.parse.quote(work.operation_id))[0]


def test_a_key_record_counts_as_long_as_somebody_vouches_for_it() -> None:
    unread = KeyRecord(window=timedelta(hours=1), source="https://payments.example")
    over = KeyRecord(**{**{name: getattr(KEY, name) for name in KEY.__slots__}, "expires_on": date(2026, 1, 2)})
    assert passed(Target.C, key=unread)[0] is None
    assert passed(Target.C, name="c", key=over)[0] is False
    assert passed(Target.D, name="d", foreign_claims=True)[0] is False


def test_a_reconciler_can_read_a_payload_made_by_the_schema() -> None:
    seen: list[Any] = []

    def read(work: Work) -> Answer:
        seen.append(work.payload["amount"])
        return did_not_happen()

    assert passed(Target.C, reconcile=read)[1]
    assert seen == [1]


@pytest.mark.xdist_group("aws")
@pytest.mark.usefixtures("descriptions_are_read_once")
class TestDynamoDB:
    @pytest.fixture
    def ledger(self, aws_url: str) -> Iterator[Ledger]:
        with new_ledger(aws_url) as ready:
            yield ready

    def test_the_store_refuses_the_lower_fence_and_keeps_one_record(self, ledger: Ledger) -> None:
        job = define(Target.B, ledger.post, reconcile=ledger.ask)
        for _ in range(2):
            found = at_target(job, datetime.now(UTC))
            assert [found[code].passed for code in ("target_refuses", "reconciler_answers")] == [True, True]
        assert len(ledger.client.scan(TableName=ledger.table)["Items"]) == 1
        assert ledger.written == []
