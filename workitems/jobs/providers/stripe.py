"""The preset for Stripe's API v1."""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any

import httpx

from fencewatch.workitems.errors import BadHandler
from fencewatch.workitems.jobs.classification.classifier import REFUSALS, at, classify, json_of
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.definition import KeyRecord
from fencewatch.workitems.jobs.providers.preset import Preset, SecretHeader, with_code
from fencewatch.workitems.jobs.work import Work

# The API path of an object, by the prefix of its id.
_PATHS = {
    "ch": "charges",
    "cn": "credit_notes",
    "cs": "checkout/sessions",
    "cus": "customers",
    "ii": "invoiceitems",
    "in": "invoices",
    "pi": "payment_intents",
    "po": "payouts",
    "py": "charges",
    "pyr": "refunds",
    "re": "refunds",
    "seti": "setup_intents",
    "sub": "subscriptions",
    "tr": "transfers",
    "tu": "topups",
}
_MADE = ("active", "draft", "issued", "past_due", "paused", "trialing", "uncollectible", "void")


class Stripe(Preset):
    """An `Api` preconfigured for Stripe. It also takes `Api`'s options. See docs/guides/providers.md, "Presets"."""

    promise = KeyRecord(
        window=timedelta(hours=24),
        source="https://docs.stripe.com/api/idempotent_requests",
        scope="account",
        mismatch="400 idempotency_error",
    )
    source = f"{promise.source}, stored copy read on 2026-12-25"

    def __init__(self, api_key: str, *, base_url: str = "https://api.stripe.com", **options: Any) -> None:
        auth = SecretHeader("Authorization", f"Bearer {self._secret('api_key', api_key)}")
        super().__init__(base_url, classify_stripe, **{"auth": auth, "look_up": by_stripe_id, **options})

    def prepare(self, options: dict[str, Any], key: str) -> dict[str, Any]:
        """Encode `json`, `data` and `params` in Stripe's nested form, such as `metadata[order]=7`."""
        prepared = dict(options)
        bodies = [prepared.pop(name) for name in ("json", "data") if name in prepared]
        if not all(isinstance(body, Mapping) for body in bodies):
            raise BadHandler("Stripe takes a dict as json or data; send a finished body as content.")
        if bodies:
            prepared["data"] = {name: value for body in bodies for name, value in _form(body)}
        if isinstance(prepared.get("params"), Mapping):
            prepared["params"] = dict(_form(prepared["params"]))
        return prepared


def classify_stripe(response: httpx.Response, *, final: Collection[int] = REFUSALS) -> Outcome:
    """Classify a response from Stripe, considering its error codes and its invoice and subscription statuses."""
    body = json_of(response)
    is_offer = at(body, "object") in ("checkout.session", "invoice")  # creating it is the effect; payment comes later
    outcome = classify(
        response,
        final=final,
        succeeded=(*_MADE, "open") if is_offer else _MADE,
        pending=("incomplete",),
        refused=("incomplete_expired",),
    )
    if outcome.code == "no_status" and outcome.reference and at(body, "object"):
        return Outcome.succeeded(reference=outcome.reference)  # such as a transfer, which exists only if it was made
    if outcome.kind == "refused" and response.status_code == 402 and at(body, "error", "type") == "card_error":
        # Stripe saves a decline under the key, so an earlier call was declined too, or will be when it arrives.
        outcome = replace(outcome, conclusive=True)
    return with_code(outcome, at(body, "error", "code") or at(body, "last_payment_error", "code"))


def by_stripe_id(work: Work) -> str | None:
    """Return the lookup path of the Stripe object that the job created, or None if its id was never recorded."""
    for reference in work.references:  # Stripe has no search by idempotency key
        if (found := re.fullmatch(r"([a-z]+)_\w+", reference, re.ASCII)) and found[1] in _PATHS:
            return f"/v1/{_PATHS[found[1]]}/{reference}"
    return None


def _form(value: Any, name: str = "") -> Iterator[tuple[str, str]]:
    if isinstance(value, Mapping | list | tuple):
        for part, inner in value.items() if isinstance(value, Mapping) else enumerate(value):
            yield from _form(inner, f"{name}[{part}]" if name else str(part))
    elif value is not None:
        yield name, _text(value.value if isinstance(value, Enum) else value, name)


def _text(value: object, name: str) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, datetime):
        return str(int(value.timestamp()))
    if isinstance(value, float | Decimal):
        return format(Decimal(str(value)), "f")  # Stripe refuses an exponent
    if isinstance(value, set | frozenset):  # a retry in another process would send another order under the same key
        raise BadHandler(f"{name} is a set, which has no order; send a list.")
    return str(value)
