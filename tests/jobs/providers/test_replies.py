"""Each documented reply of eight providers, as a call and as a lookup, through a job, a worker and the database.

Each row runs with the guide's preset or recipe, and with a bare `Api`, which has the default classifier.
"""

import json
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

import pytest

from fencewatch import Api, Job, job
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories.items import moving_times
from tests.factories.provider_replies import IN_HEADER, PROVIDERS, Means, Provider, Row
from tests.factories.replies_server import TOKEN, Reply, Seen, Server, guide, serving

type Stand = tuple[str, int]  # how an item stands, and how many operations the provider has made for it

# After the reply, and after one more claim, to which the provider answers with the success.
AS_A_CALL: dict[Means, tuple[Stand, Stand]] = {
    Means.SUCCEEDED: (("succeeded", 1), ("succeeded", 1)),
    Means.PENDING: (("pending", 1), ("succeeded", 1)),
    Means.REFUSED: (("failed_terminal", 0), ("failed_terminal", 0)),
    Means.RATE_LIMIT: (("away:rate_limited", 0), ("succeeded", 1)),
    Means.NOT_SIGNED_IN: (("queued", 0), ("succeeded", 1)),
    Means.CREATED_BEFORE: (("pending", 1), ("succeeded", 1)),
    Means.DOUBT: (("retry", 1), ("succeeded", 1)),
    Means.UNJUDGED: (("unknown", 1), ("unknown", 1)),
    Means.LASTING_DOUBT: (("unknown", 1), ("unknown", 1)),
}
# For an item that is pending. An error is about the lookup, and says nothing of the operation.
AS_A_LOOK_UP = {Means.SUCCEEDED: "succeeded", Means.REFUSED: "failed_terminal"}
DOES_NOTHING = (Means.REFUSED, Means.RATE_LIMIT, Means.NOT_SIGNED_IN)
# These are a success only for a call that asked for no more, which the default classifier cannot know.
HOLDS_AND_PARTS = {
    *("payment requires_capture", "payment Authorised", "payment authorized"),
    *("order with authorization CREATED", "capture PARTIALLY_REFUNDED"),
}
NUMBER = re.compile(r"7700\d{4}0077")


@dataclass
class Item:
    """The provider's planned replies for one item, and its effects."""

    row: Row
    to_call: Reply
    to_look_up: Reply | None  # None: 404
    acts: bool
    key: str = ""
    operations: list[str | None] = field(default_factory=list)  # by their keys


@dataclass
class Counterpart:
    """A provider that makes an operation for each call, unless it finds a key that it knows where it reads keys."""

    provider: Provider
    is_bare: bool
    items: dict[str, Item] = field(default_factory=dict)
    strays: list[str] = field(default_factory=list)

    def answer(self, seen: Seen) -> Reply:
        if seen.path == "/v1/oauth2/token":
            return TOKEN
        number = NUMBER.findall(seen.path + seen.body)[0]
        item = self.items[number]
        path = self.provider.look_up if seen.method == "GET" else self.provider.call
        if not self.is_bare and seen.path != str(path).replace("NUMBER", number):
            self.strays.append(seen.path)
        reply = self._look_up(item) if seen.method == "GET" else self._call(item, seen)
        return Reply(reply.status, reply.text.replace("NUMBER", number).replace('KEY"', f'{item.key}"'), reply.headers)

    def _call(self, item: Item, seen: Seen) -> Reply:
        pattern = self.provider.key and (IN_HEADER if self.is_bare else self.provider.key)
        key = next(iter(re.findall(pattern, f"{seen.headers}{seen.body}")), None) if pattern else None
        item.key = key or ""
        if item.acts and (key is None or key not in item.operations):
            item.operations.append(key)
        return item.to_call

    def _look_up(self, item: Item) -> Reply:
        reply, listed = item.to_look_up or Reply(404, {}), self.provider.listed
        if reply.status >= 300:
            return reply
        return Reply(200, listed(reply.body) if listed and not self.is_bare else reply.body, reply.headers)


@dataclass
class Bench:
    counterpart: Counterpart
    job: Job
    tenant: str
    superuser: Any

    def enqueue(self, items: list[Item]) -> None:
        for item in items:
            number = f"7700{len(self.counterpart.items):04}0077"
            self.counterpart.items[number] = item
            arguments = json.loads(json.dumps(self.counterpart.provider.arguments).replace("NUMBER", number))
            self.job.enqueue(tenant=self.tenant, key=number, **arguments)

    def run_each_once(self) -> dict[str, Stand]:
        """Let every open item be claimed once. Returns how they stand, by the names of their rows."""
        with moving_times(self.superuser):
            due = self.superuser.execute(
                "UPDATE work_item SET available_at = now() - interval '1 s',"
                " lease_expires_at = lease_expires_at - interval '1 h' WHERE state IN ('queued', 'claimed')"
            ).rowcount
        claims: Counter[str] = Counter()
        for _ in range(due):
            ran = run_one(self.job.definition)
            assert ran is not None
            claims[ran.claim.operation_id] += 1
            self.superuser.execute("DELETE FROM rate_limit")
        assert set(claims.values()) <= {1}
        stands = self.superuser.execute(
            "SELECT split_part(operation_id, '/', 2),"
            " CASE WHEN outcome_code IN ('pending', 'away:rate_limited', 'retry') AND state = 'queued' THEN outcome_code"
            " ELSE state END FROM work_item"
        )
        items = self.counterpart.items
        return {items[number].row.name: (stand, len(items[number].operations)) for number, stand in stands}

    @property
    def rows(self) -> list[Row]:
        """A preset or a recipe declares the statuses of its own call. The default classifier gets them all."""
        return [row for row in self.counterpart.provider.rows if row.is_of_call or self.counterpart.is_bare]

    def means(self, row: Row) -> Means:
        if self.counterpart.is_bare and row.name in HOLDS_AND_PARTS:
            return Means.UNJUDGED
        return (self.counterpart.is_bare and row.by_default) or row.means


def bare_job(provider: Provider, server: Server) -> Job:
    api = Api(server.url, look_up="/found/{reference}", remembers_keys=timedelta(hours=1) if provider.key else None)

    @job(api=api, name="billing.bare", owner="billing")
    def bare(work: Any, **arguments: Any) -> None:
        work.post("/operations", json=arguments)

    return bare


@pytest.fixture(params=[(name, way) for name in PROVIDERS for way in ("guide", "bare")], ids="-".join)
def bench(
    request: pytest.FixtureRequest, own_job_types: None, tenants: tuple[str, str], superuser: Any
) -> Iterator[Bench]:
    name, way = request.param
    counterpart = Counterpart(PROVIDERS[name], is_bare=way == "bare")
    with serving() as server, guide(server) as names:
        server.answer = counterpart.answer
        made = bare_job(counterpart.provider, server) if counterpart.is_bare else names[counterpart.provider.job]
        sync(job_types())
        yield Bench(counterpart, made, tenants[0], superuser)
    assert counterpart.strays == []


def as_a_call(bench: Bench, row: Row) -> tuple[Stand, Stand]:
    means = bench.means(row)
    if means == Means.DOUBT and bench.counterpart.provider.key is None:
        means = Means.LASTING_DOUBT  # a repeat would act again
    return AS_A_CALL[means]


def test_each_reply_of_a_call_gives_the_true_state_and_at_most_one_effect(bench: Bench) -> None:
    provider = bench.counterpart.provider
    items = [Item(row, row.reply, None, acts=row.means not in DOES_NOTHING) for row in bench.rows]
    bench.enqueue(items)
    assert bench.run_each_once() == {row.name: as_a_call(bench, row)[0] for row in bench.rows}

    for item in items:
        item.to_call, item.to_look_up, item.acts = provider.succeeded, provider.succeeded if item.acts else None, True
    assert bench.run_each_once() == {row.name: as_a_call(bench, row)[1] for row in bench.rows}


def test_each_reply_of_a_look_up_gives_the_true_state_and_no_second_effect(bench: Bench) -> None:
    provider = bench.counterpart.provider
    has_look_up = bench.counterpart.is_bare or provider.look_up is not None  # otherwise a repeat of the call asks
    rows = [row for row in bench.rows if has_look_up or row.reply.status < 300]
    items = [Item(row, provider.pending, None, acts=True) for row in rows]
    bench.enqueue(items)
    assert set(bench.run_each_once().values()) == {("pending", 1)}

    for item in items:
        item.to_look_up, item.to_call = item.row.reply, item.to_call if has_look_up else item.row.reply
    wanted = {row.name: AS_A_LOOK_UP.get(bench.means(row)) if row.reply.status < 300 else None for row in rows}
    # Only a failure that a preset or a recipe declares is final. GoCardless may retry a failed payment.
    undeclared = wanted if bench.counterpart.is_bare else ["failed"] * (provider is PROVIDERS["GoCardless"])
    wanted |= {name: "unknown" for name in undeclared if wanted[name] == "failed_terminal"}
    assert bench.run_each_once() == {name: (stand or "pending", 1) for name, stand in wanted.items()}


def test_each_row_has_a_name_of_its_own_and_a_source() -> None:
    for provider in PROVIDERS.values():
        assert len({row.name for row in provider.rows if row.source}) == len(provider.rows)
