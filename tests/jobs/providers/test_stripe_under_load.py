"""
Refunds by Stripe's SDK and by `work.post`, at a Stripe that others wrote, while calls are lost and workers are killed.

All refunds are small parts of one charge, so the mock would accept each of them again under another key.
"""

import os
import runpy
import signal
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from itertools import count
from threading import Lock
from typing import Any

import pytest

from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import make_retries_due
from tests.factories.lossy_proxy import Exchange, Fate, LossyProxy
from tests.fixtures.processes import StartProcess, wait_until
from tests.fixtures.stripe_mock import SECRET_KEY, StripeMock

JOBS = "tests.jobs.providers.stripe_jobs"
SAFE_WAYS = ("by_post", "by_sdk", "by_async_sdk")
LEASE = "3"


@dataclass(kw_only=True)
class Workers:
    """Two worker processes. Each has its own secret key, by which the proxy knows whose call it holds."""

    start: Callable[[str], Any]
    kill_at: Collection[int]  # the numbers of the calls whose senders are killed before they get the reply
    killed_in: list[Exchange] = field(default_factory=list)
    _alive: dict[str, Any] = field(default_factory=dict)
    _calls: int = 0
    _started: Any = field(default_factory=count)
    _turn: Lock = field(default_factory=Lock)

    def meanwhile(self, exchange: Exchange) -> None:
        with self._turn:
            sender = exchange.headers["authorization"].removeprefix("Bearer ")
            if exchange.method != "POST" or sender not in self._alive:
                return
            self._calls += 1
            if self._calls in self.kill_at:
                process = self._alive.pop(sender)
                os.killpg(process.pid, signal.SIGKILL)  # with the processes that it has started for overdue items
                assert process.wait() == -signal.SIGKILL
                self.killed_in.append(exchange)

    def replace_the_killed(self) -> None:
        with self._turn:
            assert all(process.poll() is None for process in self._alive.values()), "a worker died by itself"
            while len(self._alive) < 2:
                secret_key = f"{SECRET_KEY}_{next(self._started)}"
                self._alive[secret_key] = self.start(secret_key)


@dataclass(frozen=True, kw_only=True)
class Result:
    """`states` and `refunds` are by the number of the order. `refusable`: the orders that Stripe must refuse."""

    states: dict[int, str]
    refunds: Counter[int]
    refusable: set[int]
    killed_in: list[Exchange]

    def orders(self, state: str) -> set[int]:
        return {order for order, found in self.states.items() if found == state}

    def require_true_outcomes(self) -> None:
        assert [order for order, times in self.refunds.items() if times > 1] == [], "refunded twice"
        assert self.orders("succeeded") - self.refunds.keys() == set(), "succeeded without a refund"
        assert self.orders("failed_terminal") & self.refunds.keys() == set(), "failed with a refund"


type Refund = Callable[..., Result]


@pytest.fixture
def refund(
    stripe_mock: StripeMock,
    stripe_proxy: LossyProxy,
    start_process: StartProcess,
    superuser: Any,
    tenants: tuple[str, str],
    own_job_types: None,
    monkeypatch: pytest.MonkeyPatch,
) -> Refund:
    """Enqueue refunds, and let workers run until none is open. Each tenth one is above its charge, or has none."""
    variables = {"STRIPE_URL": stripe_proxy.url, "STRIPE_SECRET_KEY": SECRET_KEY, "STRIPE_LEASE": LEASE}
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    jobs = runpy.run_module(JOBS)
    sync(job_types())

    def start(secret_key: str) -> Any:
        own = {**variables, "STRIPE_SECRET_KEY": secret_key, "FENCEWATCH_JOB_MODULES": JOBS}
        return start_process("manage.py", "worker", "--concurrency=4", **own)[0]

    def run(orders: int, *, ways: Sequence[str], kill_at: Collection[int], is_quick: bool = False) -> Result:
        """`is_quick`: after the last kill nothing is lost, and the leases and backoffs of that moment end at once."""
        large, small = stripe_mock.charge(), stripe_mock.charge(cents=50)
        refusable = {order: small if order % 20 == 9 else "ch_missing" for order in range(9, orders, 10)}
        for order in range(orders):
            body = {"charge": refusable.get(order, large), "amount": 100, "metadata": {"order": order}}
            jobs[ways[order % len(ways)]].enqueue(tenant=tenants[0], key=f"{large}/{order}", refund=body)
        workers = Workers(start=start, kill_at=kill_at)
        stripe_proxy.meanwhile = workers.meanwhile

        def states() -> dict[int, str]:
            return dict(superuser.execute("SELECT split_part(operation_id, '/', 3)::int, state FROM work_item"))

        def none_is_open() -> bool:
            nonlocal is_quick
            if is_quick and len(workers.killed_in) == len(kill_at):
                is_quick = False
                stripe_proxy.lose(requests=0, replies=0)
                let_leases_run_out(superuser)
                make_retries_due(superuser)
            workers.replace_the_killed()
            return not {"queued", "claimed"} & set(states().values())

        wait_until(none_is_open, what="each refund has an outcome")
        ended = states()
        made = [*stripe_mock.refunds(large), *stripe_mock.refunds(small)]
        refunds = Counter(int(one["metadata"]["order"]) for one in made)
        return Result(states=ended, refunds=refunds, refusable=set(refusable), killed_in=workers.killed_in)

    return run


@pytest.mark.parametrize(
    ("orders", "kill_at", "is_quick"),
    [
        pytest.param(60, (10, 30), True, id="60"),
        pytest.param(500, range(25, 500, 50), False, id="500", marks=pytest.mark.long),
    ],
)
def test_each_refund_is_made_at_most_once_and_its_item_says_the_truth(
    orders: int, kill_at: Collection[int], is_quick: bool, refund: Refund, stripe_proxy: LossyProxy
) -> None:
    stripe_proxy.lose(requests=0.1, replies=0.1, seed=7)

    result = refund(orders, ways=SAFE_WAYS, kill_at=kill_at, is_quick=is_quick)

    fates = Counter(str(call.fate) for call in stripe_proxy.calls)
    replayed = [call for call in stripe_proxy.calls if "idempotent-replayed" in call.reply_headers]
    print(
        f"{dict(Counter(result.states.values()))}, {result.refunds.total()} refunds; calls: {dict(fates)},"
        f" {len(replayed)} replayed; {len(result.killed_in)} workers killed in a call"
    )
    result.require_true_outcomes()
    # The faults have hit calls, also calls that had refunded.
    assert min(fates[Fate.REQUEST_LOST], fates[Fate.REPLY_LOST], len(replayed)) >= orders / 30
    assert len(result.killed_in) == len(kill_at)
    # Doubt is rare. It remains if a refusal follows a call that never arrived: nobody can know that it did not.
    assert result.orders("succeeded") == result.states.keys() - result.refusable
    assert result.orders("failed_terminal") | result.orders("unknown") == result.refusable
    assert result.orders("failed_terminal")
    assert len(result.orders("unknown")) <= max(orders / 20, 5)


@pytest.mark.long
def test_a_random_key_doubles_refunds_under_the_same_faults(refund: Refund, stripe_proxy: LossyProxy) -> None:
    """So the mock does not hide a second refund, and the test above can fail."""
    stripe_proxy.lose(requests=0.1, replies=0.1, seed=7)

    result = refund(60, ways=["by_random_key"], kill_at=(10, 30), is_quick=True)

    print(f"{result.refunds.total()} refunds for {len(result.refunds)} orders")
    with pytest.raises(AssertionError, match="refunded twice"):
        result.require_true_outcomes()


def test_a_bare_sdk_call_is_not_made_again_after_its_worker_was_killed(refund: Refund) -> None:
    result = refund(1, ways=["by_bare_sdk"], kill_at=[1], is_quick=True)

    assert (result.states, result.refunds, len(result.killed_in)) == ({0: "unknown"}, {0: 1}, 1)
