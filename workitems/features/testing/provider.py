"""A scripted provider, which answers the calls of an `Api` in tests."""

import json
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from types import TracebackType
from typing import Any, Self
from urllib.parse import parse_qsl

import httpx

from fencewatch.workitems.features.presets.paypal import PayPal
from fencewatch.workitems.jobs.analysis.call_graph import ignores_key
from fencewatch.workitems.jobs.classification.sdk import UNKNOWN_REQUEST
from fencewatch.workitems.jobs.providers.api import Api
from fencewatch.workitems.jobs.targets.sent_once import async_http, http

_OF_THE_NETWORK = ("transport", "mounts", "proxy", "verify", "cert", "http2")
_CONNECTING = "connection.connect_tcp.failed"  # the trace event that proves that nothing was sent
_ADD_ONE = "Add one: `with ScriptedProvider(api) as provider: provider.reply(...)`."
_SCRIPT = "_scripted_provider"

type _Step = Callable[[], httpx.Response] | Exception | None  # None: forward the call


class NoScript(BaseException):
    """A job that a test calls directly has reached for its provider. It is no Exception, which the job might catch."""


@dataclass(frozen=True, kw_only=True)
class ProviderRequest:
    """A call that a `ScriptedProvider` received. For `work.call_sdk`, `method` is "SDK" and only the key is known."""

    method: str
    idempotency_key: str | None
    path: str = ""
    params: Mapping[str, str] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    content: bytes = b""

    @property
    def json(self) -> Any:
        """Return the body, parsed as JSON."""
        return json.loads(self.content)

    @property
    def data(self) -> dict[str, str]:
        """Return the body, parsed as a form."""
        return dict(parse_qsl(self.content.decode(), keep_blank_values=True))


class ScriptedProvider:
    """A context manager that answers the calls of an `Api` from a script, in order, and records them in `requests`.

    Lookups take their answers from the same script. The test fails if a call finds the script empty, or if a step is
    left over at the end of the block.
    """

    def __init__(self, api: Api) -> None:
        if not isinstance(api, Api):
            raise TypeError(f"ScriptedProvider takes the Api that the job names in @job(api=...), not {api!r}.")
        self.requests: list[ProviderRequest] = []
        self._api = api
        self._steps: deque[_Step] = deque()
        self._unscripted: list[AssertionError] = []
        self._before: list[dict[str, Any]] = []

    def reply(self, json: Any = None, *, status: int = 200, **options: Any) -> Self:
        """Answer the next call with this JSON body. `options` go to httpx.Response, such as `headers` and `text`."""
        respond = partial(httpx.Response, status, json=json, request=UNKNOWN_REQUEST, **options)
        respond()  # a mistake shows here, and not as an error of the provider
        self._steps.append(respond)
        return self

    def lose_response(self) -> Self:
        """Let the next call time out after it was sent, so that the job cannot know whether the provider acted."""
        return self.raise_error(httpx.ReadTimeout("The script lost this response."))

    def refuse_connection(self) -> Self:
        """Let the next call fail before anything is sent."""
        return self.raise_error(httpx.ConnectError("The script refused this connection."))

    def raise_error(self, error: Exception) -> Self:
        """Raise `error` from the next call, such as an exception of the provider's SDK."""
        self._steps.append(error)
        return self

    def forward(self) -> Self:
        """Really make the next call, to reach a mock server or a mocked SDK."""
        self._steps.append(None)
        return self

    def __enter__(self) -> Self:
        api = self._api
        options = {name: value for name, value in api._of_client.items() if name not in _OF_THE_NETWORK}
        if isinstance(api, PayPal):  # its token request is no part of the script, and the token would be kept
            options.pop("auth", None)
        self._before.append(dict(vars(api)))
        vars(api).update(
            {_SCRIPT: self},
            client=http(**options, transport=_Transport(self)),
            async_client=async_http(**options, transport=_Transport(self)),
            call_sdk=lambda work, function: type(api).call_sdk(api, work, self._for_sdk(function)),
            call_sdk_async=lambda work, function: type(api).call_sdk_async(api, work, self._for_sdk(function)),
        )
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        vars(self._api).clear()
        vars(self._api).update(self._before.pop())
        if error is None or isinstance(error, Exception):
            self._raise_unscripted()
        if error is None and self._steps:
            raise AssertionError(f"{len(self._steps)} of the provider's scripted steps were not used. {self._seen()}")

    def _raise_unscripted(self) -> None:
        """Fail the test for a call without a step, even if the job or the worker caught that error."""
        unscripted, self._unscripted = self._unscripted, []
        if unscripted:
            raise unscripted[0]

    def _seen(self) -> str:
        return f"It received: {', '.join(f'{one.method} {one.path}'.strip() for one in self.requests) or 'nothing'}."

    def _answer(self, request: ProviderRequest) -> httpx.Response | None:
        self.requests.append(request)
        if not self._steps:
            self._unscripted.append(
                AssertionError(
                    f"The job called {self._api._of_client['base_url']}, and no reply is scripted for that call."
                    f" {self._seen()} {_ADD_ONE}"
                )
            )
            raise self._unscripted[-1]
        step = self._steps.popleft()
        if isinstance(step, Exception):
            raise step
        return step() if step else None

    def _for_sdk(self, function: Any) -> Any:
        if not callable(function) or (self._api.drops_repeats and ignores_key(function)):
            return function  # `Api` refuses it without calling it

        def call(key: str) -> Any:
            response = self._answer(ProviderRequest(method="SDK", idempotency_key=key))
            return function(key) if response is None else response

        return call


class _Transport(httpx.BaseTransport, httpx.AsyncBaseTransport):
    def __init__(self, script: ScriptedProvider) -> None:
        self._script, self._api = script, script._api

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        request.read()
        try:
            response = self._answer(request)
        except httpx.ConnectError, httpx.ConnectTimeout:
            request.extensions["trace"](_CONNECTING, {})
            raise
        if response is not None:
            return response
        with http(**self._api._of_client) as client:
            return _decoded(client.send(request))

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        await request.aread()
        try:
            response = self._answer(request)
        except httpx.ConnectError, httpx.ConnectTimeout:
            await request.extensions["trace"](_CONNECTING, {})
            raise
        if response is not None:
            return response
        async with async_http(**self._api._of_client) as client:
            return _decoded(await client.send(request))

    def _answer(self, request: httpx.Request) -> httpx.Response | None:
        header = self._api._key_header
        return self._script._answer(
            ProviderRequest(
                method=request.method,
                idempotency_key=request.headers.get(header) if header else None,
                path=request.url.path,
                params=dict(request.url.params),
                headers=request.headers,
                content=request.content,
            )
        )


def _decoded(response: httpx.Response) -> httpx.Response:
    headers = [pair for pair in response.headers.multi_items() if pair[0] not in ("content-encoding", "content-length")]
    return httpx.Response(response.status_code, headers=headers, content=response.content)


def require_script(api: Api) -> None:
    """Raise NoScript unless a script answers the calls of `api`."""
    if _SCRIPT not in vars(api):
        raise NoScript(f"The job is about to call {api._of_client['base_url']}, and no reply is scripted. {_ADD_ONE}")


@contextmanager
def no_network(api: Api | None) -> Iterator[None]:
    """Fail the test at the end of the block if `api` received a call for which nothing was scripted."""
    if api is None:
        yield
    elif script := vars(api).get(_SCRIPT):
        yield
        script._raise_unscripted()
    else:
        with ScriptedProvider(api):
            yield
