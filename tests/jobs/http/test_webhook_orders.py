"""In every order of reply, poll and webhook, an item ends in the true state or with a visible contradiction."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import combinations_with_replacement, product
from threading import Event

import pytest
from django.db import OperationalError, connections, transaction

from fencewatch import job
from fencewatch.workitems import protocol
from fencewatch.workitems.conf import options
from fencewatch.workitems.features.alerting.notifications.notifier import contradictions
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.jobs.runtime.own_statements import OwnStatements
from fencewatch.workitems.jobs.stores import payload_store
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Verb, Write, fence
from fencewatch.workitems.worker.batch_writer import BatchWriter
from fencewatch.workitems.worker.final_write import write_late
from fencewatch.workitems.worker.runner import run_one
from tests.factories.actions import act_on
from tests.factories.api_jobs import DAY, failure_is_final
from tests.factories.items import guard_off, let_leases_run_out
from tests.factories.jobs import make_due
from tests.factories.payment_provider import answer, hang_up, reply
from tests.factories.people import add_person
from tests.fixtures.processes import wait_until
from tests.fixtures.threads import in_thread

STATES = {"succeeded": "succeeded", "failed": "failed_terminal"}
LOOK_UP = {"look_up": "/payments/{key}", "classify": failure_is_final}
PAID, PENDING, FAILED = (answer(200, {"id": "re_1", "status": one}) for one in ("succeeded", "pending", "failed"))
# The reply to the call, and the answer of the lookup. None: the provider has no lookup.
CALLS = [
    *product(["succeeded", "succeeded without an id", "failed", "pending", "lost"], [None]),
    *product(["pending", "lost"], STATES),
]
# Between them these calls have a reply and none, and each answer of a lookup. The long tests vary the others too.
MAIN_CALLS = [("succeeded", None), ("pending", "failed"), ("lost", "succeeded")]
MOMENTS = ("call", "between", "poll", "rest", "end")
WEBHOOKS = list(product(STATES, ["key", "reference", "both"]))


def elsewhere(function):
    """Call `function` on connections of its own, as a view does."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(in_thread, function).result()


@pytest.fixture
def in_view():
    """Like `elsewhere`, but all calls of a test share their connections."""
    with ThreadPoolExecutor(1) as thread:
        yield lambda function: thread.submit(function).result()
        thread.submit(connections.close_all)


def settle(shop, result, *, where=elsewhere, **names):
    settled = where(lambda: shop.job.settle(result, tenant=shop.tenant, **names))
    return settled.because or settled.outcome


def notified(shop, key="1"):
    return any(bytes(shop.row(key)["op_digest"]) in line.newest for line in contradictions())


def recorded(shop, key="1"):
    """The sources of the contradictions in an item's history. The newest one is also notified."""
    asked = (
        "SELECT k FROM work_event, jsonb_object_keys(detail) k"
        " WHERE item_id = %s AND verb = 'late_outcome' AND k IN ('webhook', 'reply', 'lookup') ORDER BY event_id"
    )
    sources = [source for (source,) in shop.superuser.execute(asked, [shop.row(key)["item_id"]])]
    assert notified(shop, key) == bool(sources)
    return sources


@dataclass
class Order:
    """One item's story. Each webhook is a moment, a result, and by what it names the item."""

    shop: object = field(repr=False)
    in_view: object = field(repr=False)
    key: str
    reply: str
    poll: str | None
    webhooks: list
    heard: set = field(default_factory=set)  # the results that Fencewatch was told, and can tell to be this item's
    unmatched: set = field(default_factory=set)  # those of webhooks that name only the reference
    knows_reference: bool = False
    answers: list = field(default_factory=list)
    rests: int = 0

    def play(self):
        self.shop.enqueue(self.key)
        self.shop.bank.answers[:] = [self._respond] * 3
        run_one(self.shop.job.definition)
        self.reach("between")
        if self.poll and self.shop.stands(self.key)[0] == "queued":
            make_due(self.shop.superuser)
            run_one(self.shop.job.definition)
        for moment in MOMENTS:  # those that did not come
            self.reach(moment)
        if self.knows_reference:
            self.heard |= self.unmatched

    def reach(self, moment):
        while self.webhooks and MOMENTS.index(self.webhooks[0][0]) <= MOMENTS.index(moment):
            _, result, by = self.webhooks.pop(0)
            names = {"key": self.key, "reference": f"re_{self.key}"}
            answered = settle(self.shop, result, where=self.in_view, **(names if by == "both" else {by: names[by]}))
            self.answers.append((result, answered))
            (self.unmatched if by == "reference" else self.heard).add(result)
            self.knows_reference |= by == "both" and answered != "contradicts"

    def _respond(self, handler, provider, key, content):
        is_call = handler.command == "POST"
        self.reach("call" if is_call else "poll")
        status, _, without_id = (self.reply if is_call else self.poll).partition(" ")
        if is_call:
            provider.act(key, content)
        if status == "lost":
            return hang_up(handler, provider, key, content)
        self.heard |= {status} & STATES.keys()
        self.knows_reference |= not without_id
        return reply(handler, 200, {"status": status} | ({} if without_id else {"id": f"re_{self.key}"}))

    def check(self):
        state = self.shop.stands(self.key)[0]
        assert bool(recorded(self.shop, self.key)) == (len(self.heard) == 2), self
        follow_ups = self.rests + self.answers.count(("succeeded", "applied"))
        assert not (self.rests and any(answered == "applied" for _, answered in self.answers)), self
        if len(self.heard) == 1:
            assert (state, follow_ups) == (STATES[min(self.heard)], int(self.heard == {"succeeded"})), self
        elif self.heard:
            assert follow_ups == (state == "succeeded") or state in ("queued", "unknown"), self
        else:  # the reply was lost, and nothing names the key
            assert (state, follow_ups) == ("unknown", 0), self


def play_all(shop, in_view, call, orders, *, is_async=False):
    playing = []

    def rest():
        playing[-1].rests += 1
        playing[-1].reach("rest")

    def pays(work):
        work.post("/payments", json={})
        rest()

    async def pays_async(work):
        await work.post("/payments", json={})
        rest()

    of_api = LOOK_UP if call[1] else {}
    shop.define(pays_async if is_async else pays, options={"only_through_work": True}, **of_api)
    shop.run(FAILED)
    for number, webhooks in enumerate(orders, start=2):
        playing.append(Order(shop, in_view, str(number), *call, list(webhooks)))
        playing[-1].play()
        playing[-1].check()
        if shop.stands(str(number))[0] == "queued":  # out of the next one's way
            settle(shop, "failed", where=in_view, key=str(number))
    calls = Counter(key for method, key in shop.bank.requests if method == "POST")
    assert (len(calls), set(calls.values()), shop.bank.repeats) == (len(playing) + 1, {1}, 0)


def long_unless_main(call):
    return [] if call in MAIN_CALLS else [pytest.mark.long]


@pytest.mark.parametrize(
    ("call", "is_async"),
    [
        *(pytest.param(call, False, id=f"{call}-sync") for call in CALLS),
        *(pytest.param(call, True, id=f"{call}-async", marks=long_unless_main(call)) for call in CALLS),
    ],
)
def test_every_order_with_one_webhook(shop, in_view, call, is_async):
    play_all(shop, in_view, call, [[(at, *webhook)] for at in MOMENTS for webhook in WEBHOOKS], is_async=is_async)


def pairs():
    for moments in combinations_with_replacement(MOMENTS, 2):
        for webhooks in product(WEBHOOKS, repeat=2):
            yield [(at, *webhook) for at, webhook in zip(moments, webhooks, strict=True)]


@pytest.mark.parametrize("step", [13, pytest.param(1, marks=pytest.mark.long)], ids=["some", "all"])
@pytest.mark.parametrize("call", [pytest.param(call, marks=long_unless_main(call)) for call in CALLS], ids=str)
def test_every_order_with_two_webhooks(shop, in_view, call, step):
    play_all(shop, in_view, call, list(pairs())[CALLS.index(call) % step :: step])


class Killed(BaseException):
    pass


def killed_in_the_rest(shop, *, before=lambda: None, **of_api):
    """Run a job whose worker dies right after its call. Return the list to which later runs of the rest add."""
    deaths, rests = [Killed], []

    def pays(work):
        work.post("/payments", json={})
        if deaths:
            before()
            raise deaths.pop()
        rests.append(work.key)

    shop.define(pays, options={"only_through_work": True}, **of_api)
    shop.bank.answers.append(PAID)
    return rests


def die(shop):
    with pytest.raises(Killed):
        run_one(shop.job.definition)


@pytest.mark.parametrize("when", ["before the reply", "before the takeover", "after it"])
def test_a_failure_contradicts_the_reply_of_a_worker_that_died(shop, when):
    killed_in_the_rest(shop)
    if when == "before the reply":
        assert settle(shop, "failed", reference="re_1") == "kept"
    die(shop)
    if when == "before the takeover":
        assert settle(shop, "failed", key="1") == "kept"
    shop.run()
    if when == "after it":
        assert settle(shop, "failed", reference="re_1") == "applied"
    assert (shop.stands()[0], recorded(shop)) == ("failed_terminal", ["reply"])


@pytest.mark.parametrize(("of_api", "answers"), [(LOOK_UP, [PAID]), ({"remembers_keys": DAY}, [PAID]), ({}, [])])
def test_a_success_that_was_kept_outlives_the_worker(shop, of_api, answers):
    said = []
    rests = killed_in_the_rest(shop, before=lambda: said.append(settle(shop, "succeeded", key="1")), **of_api)
    die(shop)
    assert shop.run(*answers) == ("succeeded", "done" if answers else "settled_by_webhook")
    assert (said, len(rests), recorded(shop)) == (["kept"], len(answers), [])


def test_a_kept_success_leaves_a_pending_item_to_the_poll_that_runs_its_rest(shop):
    rests = killed_in_the_rest(shop, before=lambda: settle(shop, "succeeded", key="1"), **LOOK_UP)
    die(shop)
    assert shop.run(PENDING) == ("queued", "pending")
    assert (shop.run(PAID), rests) == (("succeeded", "done"), ["1"])


def test_the_sweep_applies_a_kept_webhook(shop):
    killed_in_the_rest(shop, before=lambda: settle(shop, "succeeded", key="1"))
    die(shop)
    with guard_off(shop.superuser):
        shop.superuser.execute("UPDATE work_item SET max_attempts = attempts, runs_alone = true")
    let_leases_run_out(shop.superuser)
    protocol.sweep()
    assert shop.stands() == ("succeeded", "settled_by_webhook")


def test_a_revoke_applies_a_kept_webhook_in_the_name_of_the_provider(shop):
    shop.define()
    (claim,) = protocol.claim(job_type="shop.pay", worker="first")
    protocol.begin(claim)
    protocol.write(Write(Verb.PROCEED, claim))
    assert settle(shop, "succeeded", key="1") == "kept"
    ada = add_person("ada", shop.tenant)
    assert act_on(ada, "revoke", claim).outcome == "applied"
    asked = "SELECT verb, actor, state_after FROM audit_entry WHERE op_digest IS NOT NULL ORDER BY entry_id"
    assert shop.superuser.execute(asked).fetchall() == [("revoke", ada.pk, "unknown"), ("webhook", None, "succeeded")]


@pytest.mark.parametrize(("result", "found"), [("failed", PAID), ("succeeded", FAILED)])
@pytest.mark.parametrize("names", [{"key": "1"}, {"reference": "re_1"}], ids=str)
def test_a_webhook_contradicts_a_reconcile_that_it_overtakes(shop, result, found, names):
    def answering(*call):
        settle(shop, result, **names)
        found(*call)

    shop.define(**LOOK_UP)
    assert shop.run(hang_up, answer(404))[0] == "unknown"
    shop.reconcile(answering)
    assert (shop.stands()[0], recorded(shop)) == (STATES[result], ["lookup"])


def test_a_late_reply_is_compared_with_a_webhook_that_was_kept_for_its_reference(shop):
    def answering(*call):
        let_leases_run_out(shop.superuser)
        elsewhere(lambda: run_one(shop.job.definition))
        assert settle(shop, "failed", reference="re_1") == "kept"
        PAID(*call)

    shop.define()
    assert (shop.run(answering)[0], recorded(shop)) == ("failed_terminal", ["reply"])


def test_a_job_without_an_api_is_not_finished_while_it_runs(shop):
    said = []
    shop.job = job(owner="billing", name="shop.pay")(lambda work: said.append(settle(shop, "failed", key="1")))
    sync(job_types())
    shop.enqueue("1")
    assert (shop.run(), said, recorded(shop)) == (("succeeded", "done"), ["kept"], ["webhook"])


def test_a_kept_failure_that_agrees_with_the_reply_is_not_notified(shop):
    shop.define()
    settle(shop, "failed", reference="re_1")
    assert (shop.run(FAILED)[0], recorded(shop)) == ("failed_terminal", [])


def waits_for_a_lock(shop):
    asked = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"
    return shop.superuser.execute(asked).fetchone()[0]


@pytest.mark.parametrize(
    ("names", "then", "state", "source"),
    [
        ({"reference": "re_1"}, PAID, "succeeded", ["webhook"]),
        ({"reference": "re_1"}, PENDING, "failed_terminal", []),
        ({"key": "1"}, PAID, "failed_terminal", ["reply"]),
    ],
)
def test_the_worker_waits_for_the_transaction_of_a_webhook(shop, names, then, state, source):
    settled, commits = Event(), Event()

    def view():
        with transaction.atomic(using=options.DATABASE):
            shop.job.settle("failed", tenant=shop.tenant, **names)
            settled.set()
            assert commits.wait(60)

    def answering(*call):
        threads.submit(in_thread, view)
        assert settled.wait(60)
        then(*call)

    shop.define()
    shop.bank.answers.append(answering)
    with ThreadPoolExecutor(2) as threads:
        worker = threads.submit(in_thread, lambda: run_one(shop.job.definition))
        try:
            wait_until(lambda: worker.done() or waits_for_a_lock(shop), what="a wait for a lock")
        finally:
            commits.set()
        worker.result()
    assert (shop.stands()[0], recorded(shop)) == (state, source)


def test_a_webhook_waits_for_a_worker_that_is_recording_its_reference(shop):
    shop.define()
    (claim,) = protocol.claim(job_type="shop.pay", worker="first")
    protocol.begin(claim)
    with ThreadPoolExecutor(1) as thread:
        with transaction.atomic(using="worker"):
            protocol.refer(claim, reference="re_1")
            protocol.complete(claim, outcome_code="done")
            view = thread.submit(settle, shop, "failed", reference="re_1")
            wait_until(lambda: view.done() or waits_for_a_lock(shop), what="a wait for a lock")
        assert (view.result(), recorded(shop)) == ("contradicts", ["webhook"])
    assert shop.superuser.execute("SELECT FROM early_webhook WHERE at = 'infinity'").fetchall() == []


@pytest.mark.parametrize("verb", [Verb.REFER, Verb.PROCEED])
def test_the_transaction_of_a_webhook_holds_up_no_other_write_of_a_batch(shop, verb):
    shop.define()
    shop.enqueue("2")
    claims = sorted(protocol.claim(job_type="shop.pay", worker="first", limit=2), key=lambda one: one.operation_id)
    protocol.begin(claims[0])
    writer, answers = BatchWriter(own := OwnStatements("worker")), []
    try:
        with transaction.atomic(using=options.DATABASE):
            shop.job.settle("failed", tenant=shop.tenant, reference="re_1")
            writer.ask(Write(verb, claims[0], reference="re_1"), lambda _: answers.append("held up"))
            writer.ask(Write(verb, claims[1], reference="re_2"), lambda _: answers.append("other"))
            wait_until(lambda: answers, what="the other write")
    finally:
        writer.close()
        own.close()
    assert answers == ["other", "held up"]
    protocol.complete(claims[0], outcome_code="done")
    assert recorded(shop) == ["webhook"]


@pytest.mark.parametrize(("names", "source"), [({"key": "1"}, "reply"), ({"reference": "re_1"}, "webhook")], ids=str)
def test_an_outcome_that_an_outage_delayed_is_compared_with_webhooks(shop, names, source):
    shop.define()
    (claim,) = protocol.claim(job_type="shop.pay", worker="first")
    protocol.begin(claim)
    settle(shop, "failed", **names)
    protocol.refer(claim, reference="re_1")
    work = Work(claim, shop.job.definition, store=payload_store("worker"))
    work.unwritten = Write(Verb.COMPLETE, claim, "done")
    write_late(work)
    assert recorded(shop) == [source]


@pytest.mark.parametrize(("breaks", "rests"), [(1, []), (2, ["1"])], ids=["once", "an outage"])
def test_a_broken_connection_before_the_rest_is_tried_again_and_never_hides_the_reply(shop, monkeypatch, breaks, rests):
    send, errors, ran = fence.send, [OperationalError()] * breaks, []

    def breaking(writes, **given):
        if writes[0].verb == Verb.PROCEED and errors:
            raise errors.pop()
        return send(writes, **given)

    def pays(work):
        work.post("/payments", json={})
        ran.append(work.key)

    def answering(*call):
        settle(shop, "failed", key="1")
        PAID(*call)

    monkeypatch.setattr(fence, "send", breaking)
    shop.define(pays)
    assert (shop.run(answering)[0], ran, recorded(shop)) == ("failed_terminal", rests, ["reply"])


@pytest.mark.parametrize("then", [PAID, answer(200, {"status": "succeeded"})], ids=["with an id", "without"])
def test_a_success_takes_three_writes(shop, monkeypatch, then):
    send, verbs = fence.send, []
    monkeypatch.setattr(fence, "send", lambda writes, **given: verbs.append(writes[0].verb) or send(writes, **given))
    shop.define()
    shop.run(then)
    assert verbs == [Verb.BEGIN, Verb.PROCEED, Verb.COMPLETE]
