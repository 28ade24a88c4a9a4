"""The preset for Adyen's Checkout API."""

import re
from collections.abc import Collection
from datetime import timedelta
from typing import Any

import httpx

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs.classification.classifier import REFUSALS, at, classify, json_of
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.definition import KeyRecord
from fencewatch.workitems.jobs.providers.preset import Preset, SecretHeader, with_code


class Adyen(Preset):
    """The `Api` preset for Adyen. It has no lookup, so pending operations are settled by webhook.

    `live_prefix` is the account's prefix for live URLs; without it, calls go to the test platform. The other options
    are those of `Api`. See docs/guides/providers.md, "Presets".
    """

    promise = KeyRecord(
        window=timedelta(days=7),  # older copies of the page say 31
        source="https://docs.adyen.com/development-resources/api-idempotency",
        scope="company account, in one region",
    )
    source = f"{promise.source}, stored copy read on 2026-12-25"

    def __init__(
        self,
        api_key: str,
        *,
        live_prefix: str | None = None,
        version: int = 72,
        base_url: str | None = None,
        **options: Any,
    ) -> None:
        if live_prefix and not re.fullmatch(r"[\w-]+", live_prefix, re.ASCII):
            raise BadJobType("Adyen: live_prefix is only the first part of the URL, as in 1797a841fbb37ca7-Shop.")
        live = f"https://{live_prefix}-checkout-live.adyenpayments.com/checkout"
        address = f"{live if live_prefix else 'https://checkout-test.adyen.com'}/v{version}"
        auth = SecretHeader("X-API-Key", self._secret("api_key", api_key))
        super().__init__(base_url or address, classify_adyen, **{"auth": auth, **options})


def classify_adyen(response: httpx.Response, *, final: Collection[int] = REFUSALS) -> Outcome:
    """Classify a response from Adyen, taking its error codes into account. An `active` payment link is a success."""
    outcome = classify(response, final=final, succeeded=("active",))
    code = at(json_of(response), "errorCode")
    return with_code(outcome, f"adyen_{code}" if isinstance(code, str) else None)  # some look like an HTTP status
