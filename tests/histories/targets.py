"""
The outside systems of the histories, one of each kind. They count what they did for each operation.

A call may stay on its way after its caller has given up or died. It is then in `calls_on_their_way`, and the history
says when it arrives.
"""

import json
import re
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

import httpx
from botocore.exceptions import ClientError

REMEMBERS_SECONDS = 24 * 3600  # for how long a provider knows a key


@dataclass(kw_only=True)
class Payment:
    """The operation that one call has created at the API. Its status is pending, succeeded or failed; only the first one changes."""

    api: str
    key: str
    reference: str
    operation: str
    made_at: float
    status: str = "pending"


class World:
    """``fault_at`` says what goes wrong with a call; see `Process.fault_at`."""

    def __init__(self, fault_at: Callable[[str], str]) -> None:
        self._fault_at = fault_at
        self.seconds = 0.0
        self.reset()

    def reset(self) -> None:
        self.acted: Counter[str] = Counter()  # by operation
        self.paid_by_old_workers: Counter[str] = Counter()
        self.calls_on_their_way: list[Callable[[], object]] = []
        self.records: dict[str, dict[str, Any]] = {}  # of the conditional store
        self.keys: dict[tuple[str, str], float] = {}  # by provider and key: the time of the effect
        self.seconds = 0.0
        self.payments: list[Payment] = []  # at all APIs, the oldest first
        self.next_reply = "succeeded"  # what the APIs make of calls: see `Payments.reply_to`

    def call[T](self, deliver: Callable[[], T]) -> T:
        """Send a call. It arrives at once, unless the history plans a fault."""
        match self._fault_at("call"):
            case "is cut off":
                raise httpx.ConnectError("no connection")
            case "is late":
                self.calls_on_their_way.append(deliver)
                raise httpx.ReadTimeout("no answer yet")
            case "gets no answer":
                deliver()
                raise httpx.ReadTimeout("no answer")
            case _:
                return deliver()

    def act(self, operation: str) -> None:
        """A plain external system: it acts at every call."""
        self.acted[operation] += 1

    def end(self, payment: Payment, status: str) -> None:
        payment.status = status
        if status == "succeeded":
            self.act(payment.operation)

    def pending(self) -> Counter[str]:
        """By operation: how many effects may still come from calls that have arrived."""
        return Counter(payment.operation for payment in self.payments if payment.status == "pending")

    def pay(self, provider: str, key: str, operation: str) -> int:
        """An idempotent API: it acts once for a key, for as long as it remembers the key."""
        if not self.knows(provider, key):
            self.keys[provider, key] = self.seconds
            self.act(operation)
        return 201

    def knows(self, provider: str, key: str) -> bool:
        return self.seconds - self.keys.get((provider, key), -REMEMBERS_SECONDS) < REMEMBERS_SECONDS

    def provider(self, name: str) -> httpx.MockTransport:
        """A provider's HTTP interface. POST acts, GET looks a key up. The body names the operation, for the count."""

        def answer(request: httpx.Request) -> httpx.Response:
            if request.method == "POST":
                key, operation = request.headers["Idempotency-Key"], json.loads(request.content)["operation"]
                return httpx.Response(self.call(lambda: self.pay(name, key, operation)))
            self._fault_at("look")
            return httpx.Response(200 if self.knows(name, request.url.path.rpartition("/")[2]) else 404)

        return httpx.MockTransport(answer)

    def put_item(self, **request: Any) -> Mapping[str, Any]:
        """A conditional write, with the arguments of DynamoDB's client."""

        def land() -> Mapping[str, Any]:
            self._require(request["Item"]["pk"]["S"], request)
            self.records[request["Item"]["pk"]["S"]] = request["Item"]
            self.act(request["Item"]["operation"]["S"])
            return {}

        return self.call(land)

    def update_item(self, **request: Any) -> Mapping[str, Any]:
        """Set attributes of a record. Returns the whole record."""
        self._fault_at("look")
        key = request["Key"]["pk"]["S"]
        self._require(key, request)
        names, values = request["ExpressionAttributeNames"], request["ExpressionAttributeValues"]
        changed = {names[n]: values[v] for n, v in re.findall(r"(#\w+) = (:\w+)", request["UpdateExpression"])}
        self.records[key] = {"pk": {"S": key}, **self.records.get(key, {}), **changed}
        return {"Attributes": self.records[key]}

    def _require(self, key: str, request: Mapping[str, Any]) -> None:
        """Evaluate the request's condition on the present record."""
        record = self.records.get(key, {})
        names, values = request["ExpressionAttributeNames"], request["ExpressionAttributeValues"]

        def compared(found: re.Match[str]) -> str:
            name, operator, value = names[found[1]], found[2], values[found[3]]
            if name not in record:
                return "False"
            ((kind, present),), ((_, given),) = record[name].items(), value.items()
            fits = int(present) <= int(given) if operator == "<=" else present == given
            return str(fits if kind == "N" or operator == "=" else False)

        condition = re.sub(r"(#\w+) (<=|=) (:\w+)", compared, request["ConditionExpression"])
        condition = re.sub(
            r"attribute_not_exists\((#\w+)\)", lambda found: str(names[found[1]] not in record), condition
        )
        if not eval(condition.replace("OR", "or").replace("AND", "and"), {}):  # noqa: S307 - only words of this file
            raise ClientError({"Error": {"Code": "ConditionalCheckFailedException"}, "Item": record}, "PutItem")

    def store(self) -> Any:
        """The client for the adapter. It sends each request once."""
        config = SimpleNamespace(retries={"total_max_attempts": 1})
        return SimpleNamespace(
            meta=SimpleNamespace(config=config), put_item=self.put_item, update_item=self.update_item
        )
