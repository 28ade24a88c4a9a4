"""A payment API of the histories. It may finish a payment later, decline it, or limit the rate."""

import json
from collections.abc import Callable

import httpx

from tests.histories.targets import REMEMBERS_SECONDS, Payment, World

RETRY_AFTER = 30  # seconds


class Payments:
    """``drops_repeats``: it makes one payment for a key, for as long as it remembers it; otherwise one for each call."""

    def __init__(self, name: str, world: World, fault_at: Callable[[str], str], *, drops_repeats: bool) -> None:
        self._name, self._world, self._fault_at, self._drops_repeats = name, world, fault_at, drops_repeats
        self.transport = httpx.MockTransport(self._answer)

    def _answer(self, request: httpx.Request) -> httpx.Response:
        if request.method == "GET":
            self._fault_at("look")
            return self._look_up(*request.url.path.split("/")[-2:])
        key, operation = request.headers["Idempotency-Key"], json.loads(request.content)["operation"]
        reply = self._world.call(lambda: self.reply_to(key, operation))
        self._fault_at("reply")
        return reply

    def reply_to(self, key: str, operation: str) -> httpx.Response:
        """Take a call. `World.next_reply` is a status that turns it away, or the status of the new payment."""
        status = self._world.next_reply
        if status.isdigit():
            return httpx.Response(int(status), headers={"Retry-After": str(RETRY_AFTER)} if status == "429" else {})
        if self._drops_repeats and (known := self._under(key)):
            return httpx.Response(200, json=_shown(known[0]))
        reference = f"pay_{len(self._world.payments)}"
        payment = Payment(
            api=self._name, key=key, reference=reference, operation=operation, made_at=self._world.seconds
        )
        self._world.payments.append(payment)
        self._world.end(payment, status)
        return httpx.Response(200, json=_shown(payment))

    def _look_up(self, by: str, value: str) -> httpx.Response:
        if self._world.next_reply in ("429", "500"):
            return httpx.Response(int(self._world.next_reply), headers={"Retry-After": str(RETRY_AFTER)})
        found = self._under(value) if by == "by-key" else [one for one in self._own() if one.reference == value]
        if not found:
            return httpx.Response(404)
        return httpx.Response(200, json=_shown(found[0]) if len(found) == 1 else [_shown(one) for one in found])

    def _own(self) -> list[Payment]:
        return [payment for payment in self._world.payments if payment.api == self._name]

    def _under(self, key: str) -> list[Payment]:
        """The payments of a key. Only an API that drops repeats has a window, after which it forgets the key."""
        since = self._world.seconds - REMEMBERS_SECONDS if self._drops_repeats else -1
        return [payment for payment in self._own() if payment.key == key and payment.made_at > since]


def _shown(payment: Payment) -> dict[str, str]:
    return {"id": payment.reference, "key": payment.key, "status": payment.status}
