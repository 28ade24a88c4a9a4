"""Preset: an Api that knows what one provider promises."""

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
    """An option of `Api` that the project gives replaces the preset's own.

    Its promise names nobody who has verified it, and never expires: no release may stop a project's jobs by its age.
    """

    promise: ClassVar[KeyRecord]
    source: ClassVar[str]  # where the promise was read, and when

    def __init__(self, base_url: str, classifier: Callable[..., Outcome], **options: Any) -> None:
        if (window := options.pop("remembers_keys", self.promise.window)) is not None:
            options.setdefault("checked", replace(self.promise, window=window))
        options.setdefault("classify", partial(classifier, final={*options.get("final", REFUSALS), 402}))
        super().__init__(base_url, **options)
        self.system = next(kind.__name__ for kind in type(self).__mro__ if Preset in kind.__bases__)

    def _secret(self, name: str, given: object) -> str:
        """Without the line end of a file. An error of httpx about a bad header would quote it. Raises: BadJobType."""
        secret = given.strip() if isinstance(given, str) else None
        if secret is None or not (secret.isascii() and secret.isprintable()):
            raise BadJobType(f"{type(self).__name__}: {name} must be one line of ASCII text.")
        return secret


class SecretHeader(httpx.Auth):
    """Sets a header as a request is sent. Among the client's `headers`, the value would show in their repr."""

    def __init__(self, name: str, value: str) -> None:
        self._name, self._value = name, value.strip()

    def auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response]:
        request.headers[self._name] = self._value
        yield request


def with_code(outcome: Outcome, code: object) -> Outcome:
    """A refusal with the provider's own code in place of the HTTP status. Free text is left out: everybody sees it."""
    is_code = isinstance(code, str) and len(code) <= 60 and code.isascii() and code.replace("_", "").isalnum()
    return replace(outcome, code=str(code).lower()) if outcome.kind == "refused" and is_code else outcome
