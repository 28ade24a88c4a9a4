"""What people see of work that came by messages, and what they can decide about it."""

from typing import Any

import pytest

from fencewatch.workitems.jobs import Target
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.actions import act, seen
from tests.factories.jobs import define_and_sync
from tests.factories.messages import message, take_in
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in

pytestmark = pytest.mark.usefixtures("own_job_types")


@pytest.fixture
def pia(tenants: tuple[str, str]) -> Any:
    return add_person("pia", tenants[0], role="approver")


def test_the_page_of_an_item_says_that_its_job_type_is_not_registered(pia: Any, tenants: tuple[str, str]) -> None:
    take_in(message(tenants[0], job_type="billing.refund"))
    client, digest = signed_in(pia), digest_of(tenants[0])
    assert "No worker can claim it: no job type of this name is registered." in text(client.get(f"/work/{digest}/"))
    assert "billing.refund" not in text(client.get("/inbox/"))  # no decision is needed

    ran = run_one(define_and_sync(Target.A))
    assert ran is not None
    assert ran.ended == ClaimOutcome.COMPLETED


def test_a_rejected_message_is_listed_with_its_source_only_for_its_tenant(pia: Any, tenants: tuple[str, str]) -> None:
    take_in(message(tenants[0], operation_id=""), source="queue:orders")
    take_in(message(tenants[1], operation_id=""), source="queue:others")

    page = text(signed_in(pia).get("/inbox/"))

    assert "queue:orders" in page
    assert "queue:others" not in page


def test_an_unreadable_payload_can_be_rejected_or_replaced(pia: Any, tenants: tuple[str, str]) -> None:
    define_and_sync(Target.A, name="test.job")
    for operation in ("op-1", "op-2"):
        take_in(message(tenants[0], operation).replace(b"250", b"NaN"))
    first, other = (bytes.fromhex(digest_of(tenants[0], operation)) for operation in ("op-1", "op-2"))

    rejected = act(pia, "reject", first, seen(tenants[0]))
    replaced = act(
        pia, "replace", other, seen(tenants[0], "op-2"), body=b'{"version":1,"amount":250}', operation_id="op-3"
    )

    assert (rejected.outcome, replaced.outcome) == ("applied", "applied")
