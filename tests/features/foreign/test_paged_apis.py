"""Lookups for five real APIs that page in different ways, against loopback mocks of their documented shapes.

Each mock keeps a ledger, and returns its first page. So the true verdict is known, whatever the lookup sees.
"""

from collections.abc import Callable
from typing import NamedTuple

import pytest

from tests.factories.lookups import DAY, DOUBT, NO, YES, Table, row

HEAD = '[job_types.pay.reconcile]\nunique_across_tenants = true\nnot_found = "did not happen"'


class Api(NamedTuple):
    lookup: str
    statuses: tuple[str, str, str | None]  # of a success, a pending call and a final failure
    size: int
    is_filtered: bool  # the reply has only the records of the operation or of its parent
    page: Callable  # of the first page's entries as (id, operation, status), and the number of all


APIS = {
    # Source: the package modern-treasury 1.80, pagination.py and types/payment_order{,_list_params}.py.
    "Modern Treasury": Api(
        """
url = "${SYSTEM}/api/payment_orders?metadata%5Bjob%5D={operation_id}&per_page=25"
headers.Authorization = "Basic ${SYSTEM}"
match.metadata.job = "{operation_id}"
paging.size = 25
happened = ["completed"]
did_not_happen = ["cancelled", "denied", "failed"]""",
        ("completed", "needs_approval", "denied"),
        25,
        True,
        lambda page, total: (
            [{"id": id_, "object": "payment_order", "metadata": {"job": job}, "status": is_} for id_, job, is_ in page],
            {"X-Per-Page": "25", "X-After-Cursor": "next" if total > len(page) else ""},
        ),
    ),
    # Source: Mollie's API reference, "List refunds", and the statuses of its SDKs. Assumed: a null `next` on the last page.
    "Mollie": Api(
        """
url = "${SYSTEM}/v2/payments/{payment_id}/refunds?limit=50"
headers.Authorization = "Bearer ${SYSTEM}"
match.metadata.job = "{operation_id}"
same_for_all_attempts = ["payment_id"]
paging.next = "_links.next"
happened = ["refunded"]
did_not_happen = ["failed"]""",
        ("refunded", "queued", "failed"),
        50,
        True,
        lambda page, total: (
            {
                "count": len(page),
                "_embedded": {
                    "refunds": [
                        {"resource": "refund", "id": id_, "metadata": {"job": job}, "status": is_}
                        for id_, job, is_ in page
                    ]
                },
                "_links": {"previous": None, "next": {"href": "/2"} if total > len(page) else None},
            },
        ),
    ),
    # Source: the package postmark 5.1, OutboundMessage.d.ts. Assumed: the filter by metadata. A message never fails here.
    "Postmark": Api(
        """
url = "${SYSTEM}/messages/outbound?count=50&offset=0&metadata_job={operation_id}"
headers.X-Postmark-Server-Token = "${SYSTEM}"
match.Metadata.job = "{operation_id}"
paging.size = 50
happened = ["Sent"]""",
        ("Sent", "Queued", None),
        50,
        True,
        lambda page, total: (
            {
                "TotalCount": total,
                "Messages": [{"MessageID": id_, "Metadata": {"job": job}, "Status": is_} for id_, job, is_ in page],
            },
        ),
    ),
    # Source: the package flutterwave-node-v3 1.4, its page on transfers. Assumed: ten to a page, and the first two statuses.
    "Flutterwave": Api(
        """
url = "${SYSTEM}/v3/transfers?reference={operation_id}"
headers.Authorization = "Bearer ${SYSTEM}"
match.reference = "{operation_id}"
paging.size = 10
happened = ["SUCCESSFUL"]
did_not_happen = ["FAILED"]""",
        ("SUCCESSFUL", "PENDING", "FAILED"),
        10,
        True,
        lambda page, total: (
            {
                "status": "success",
                "message": "Transfers fetched",
                "meta": {"page_info": {"total": total, "current_page": 1, "total_pages": -(-total // 10)}},
                "data": [{"id": id_, "reference": job, "status": is_, "meta": [{}]} for id_, job, is_ in page],
            },
        ),
    ),
    # Source: Wise's API reference, "Transfers". Its list has no filter for the caller's id. Assumed: the success's status.
    "Wise": Api(
        """
url = "${SYSTEM}/v1/transfers?offset=0&limit=100&profile=7"
headers.Authorization = "Bearer ${SYSTEM}"
match.customerTransactionId = "{operation_id}"
paging.size = 100
happened = ["outgoing_payment_sent"]
did_not_happen = ["funds_refunded"]""",
        ("outgoing_payment_sent", "incoming_payment_waiting", "funds_refunded"),
        100,
        False,
        lambda page, _: ([{"id": id_, "customerTransactionId": job, "status": is_} for id_, job, is_ in page],),
    ),
}
each_api = pytest.mark.parametrize("api", APIS.values(), ids=APIS)


@pytest.fixture
def ask(api, read, system):
    def ask(*statuses, others=0, is_right_account=True):
        """Ask about an operation that has left records with these statuses, which come after `others`."""
        ledger = [("op-0", api.statuses[0]), *((f"other-{number}", api.statuses[0]) for number in range(others))]
        ledger = [*ledger, *(("op-1", status) for status in statuses)] if is_right_account else []

        def answer(path, _):
            found = [(f"id-{n}", job, is_) for n, (job, is_) in enumerate(ledger) if job in path or not api.is_filtered]
            return 200, *api.page(found[: api.size], len(found))

        system.answer_to = answer
        known = Table([row("op-0", age=DAY, payment_id="of-op-0")])
        answer = read(HEAD + api.lookup)[0].look_up.ask(row(attempts=3, payment_id="of-op-1"), known)
        return answer.verdict, answer.evidence.get("effects_found")

    return ask


@each_api
def test_a_lookup_of_at_most_ten_lines_gives_each_true_verdict(api, ask):
    paid, pending, failed = api.statuses
    assert len((HEAD + api.lookup).splitlines()) <= 10
    assert [ask(paid), ask(paid, paid), ask(pending), ask()] == [(YES, 1), (YES, 2), (DOUBT, None), (NO, None)]
    assert failed is None or [ask(failed), ask(failed, paid)] == [(NO, None), (YES, 1)]


@each_api
def test_neither_a_success_on_the_second_page_nor_a_wrong_account_proves_an_absence(api, ask):
    paid, pending, failed = api.statuses
    assert ask(*[failed or pending] * api.size, paid) == ask(paid, is_right_account=False) == (DOUBT, None)


@each_api
def test_a_busy_account_proves_an_absence_only_if_the_list_is_filtered(api, ask):
    assert ask(others=500)[0] == (NO if api.is_filtered else DOUBT)
