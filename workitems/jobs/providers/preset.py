"""The base class and helpers of presets, which are `Api` classes preconfigured for one provider, such as Stripe."""

from collections.abc import Callable, Generator
from dataclasses import replace
from functools import partial
from typing import Any, ClassVar

import httpx

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs.classification.classifier import REFUSALS
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.definition import KeyRecord
from fencewatch.workitems.jobs.providers.api import Api


class Preset(Api):
    """An `Api` preconfigured for one provider. Options that the project passes override the preset's.

    A preset states the provider's idempotency guarantee in a `KeyRecord` that names no verifier. The record has no
    expiry date either, because workers would stop claiming the job type after that date.
    """

    promise: ClassVar[KeyRecord]
    source: ClassVar[str]  # where and when the guarantee was read

    def __init__(self, base_url: str, classifier: Callable[..., Outcome], **options: Any) -> None:
        if (window := options.pop("remembers_keys", self.promise.window)) is not None:
            options.setdefault("checked", replace(self.promise, window=window))
        options.setdefault("classify", partial(classifier, final={*options.get("final", REFUSALS), 402}))
        super().__init__(base_url, **options)
        self.system = next(kind.__name__ for kind in type(self).__mro__ if Preset in kind.__bases__)

    def _secret(self, name: str, given: object) -> str:
        """Return the credential `given`, stripped. Raise BadJobType unless it is one line of printable ASCII."""
        secret = given.strip() if isinstance(given, str) else None
        if secret is None or not (secret.isascii() and secret.isprintable()):  # httpx's error would quote it
            raise BadJobType(f"{type(self).__name__}: {name} must be one line of ASCII text.")
        return secret


class SecretHeader(httpx.Auth):
    """Authentication that sets a header at send time, which keeps the secret out of the client's header repr."""

    def __init__(self, name: str, value: str) -> None:
        self._name, self._value = name, value.strip()

    def auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response]:
        request.headers[self._name] = self._value
        yield request


def with_code(outcome: Outcome, code: object) -> Outcome:
    """Return a refusal with the provider's error `code` in place of the HTTP status. Leave other outcomes unchanged.

    A `code` that looks like free text is ignored, because it may contain personal data and all users can see it.
    """
    is_code = isinstance(code, str) and len(code) <= 60 and code.isascii() and code.replace("_", "").isalnum()
    return replace(outcome, code=str(code).lower()) if outcome.kind == "refused" and is_code else outcome
