"""A project's view settles jobs while a worker process, with its batched writes, waits for the provider's replies."""

from threading import Event

import pytest

from tests.factories.payment_provider import reply

JOBS = """
from fencewatch import Api

bank = Api("{url}", timeout=120)


@job(api=bank, only_through_work=True, owner="billing")
def pay_back(work):
    work.post("/payments", json=work.key)
    record("rest", key=work.key)


@job(api=bank, only_through_work=True, owner="billing")
async def pay_back_async(work):
    await work.post("/payments", json=work.key)
    record("rest", key=work.key)
"""
# By key: the reply's status, the webhook's result and what it names; then the answer of `settle`, the item's state, how
# often the rest of the job runs, and whether a contradiction is on record.
CASES = {
    "agrees": ("succeeded", "succeeded", "key", "applied", "succeeded", 0, False),
    "no-id": ("succeeded", "succeeded", "key", "applied", "succeeded", 0, False),
    "agrees-early": ("succeeded", "succeeded", "reference", "kept", "succeeded", 1, False),
    "pending": ("pending", "succeeded", "reference", "kept", "succeeded", 1, False),
    "fails": ("succeeded", "failed", "key", "applied", "failed_terminal", 0, True),
    "fails-early": ("succeeded", "failed", "reference", "kept", "succeeded", 1, True),
    "refused": ("failed", "succeeded", "key", "applied", "succeeded", 0, True),
    "refused-early": ("failed", "succeeded", "reference", "kept", "failed_terminal", 0, True),
}
CONTRADICTED = """
SELECT w.operation_id FROM fencewatch.work_item w JOIN fencewatch.audit_entry e USING (op_digest)
 WHERE e.outcome_reason = 'contradicts'"""


@pytest.mark.parametrize("name", ["pay_back", "pay_back_async"])
def test_webhooks_that_overtake_the_replies_leave_one_follow_up_and_every_contradiction(host, bank, name):
    replies = Event()

    def answering(handler, provider, idempotency_key, content):
        key = content.decode().strip('"')
        provider.act(idempotency_key, content)
        replies.wait(120)
        reply(handler, 200, {"status": CASES[key][0]} | ({} if key == "no-id" else {"id": f"re_{key}"}))

    bank.answers += [answering] * len(CASES)
    host.write_jobs(JOBS.format(url=bank.url))
    host.as_view(f"for key in {list(CASES)}: {name}.enqueue(key=key)")
    worker = host.start_worker()
    try:
        host.wait(lambda: len(bank.effects) == len(CASES), "all calls are under way")
        answers = host.as_view(f"""
            for key, (_, result, by, *_) in {CASES}.items():
                print({name}.settle(result, **{{by: key if by == "key" else f"re_{{key}}"}}).outcome)
        """).split()
    finally:
        replies.set()
    host.stop(worker)  # it finishes its claims first

    rests = [found["key"] for found in host.records("rest")]
    items, contradicted = host.items(), [operation for (operation,) in host.sql(CONTRADICTED)]
    assert {
        key: (answered, items[item][0], rests.count(key), item in contradicted)
        for key, answered in zip(CASES, answers, strict=True)
        for item in [f"billing.{name}/{key}"]
    } == {key: case[3:] for key, case in CASES.items()}
    assert (len(bank.requests), bank.repeats) == (len(CASES), 0)
