"""Sent once: an HTTP client for handlers, and a guard that refuses to send a request a second time."""

import socket
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import httpx

from fencewatch.workitems.errors import BadHandler
from fencewatch.workitems.jobs.http_request import Once

__all__ = ["async_http", "async_once", "http", "once", "refuse_repeats"]

type Trace = Callable[[str, Mapping[str, Any]], None]
type AsyncTrace = Callable[[str, Mapping[str, Any]], Awaitable[None]]


def http(*, base_url: str, timeout: float = 10.0, **options: Any) -> httpx.Client:
    """A client that sends each request once and follows no redirect: a repeat would be an effect without a stamp.

    `timeout` is in seconds, for each of connecting, sending, the first answer and every pause in it. `options` are
    those of httpx.Client. Whatever they are, a request that would be sent again raises InDoubt (`sent_again`).
    """
    return httpx.Client(base_url=base_url, timeout=timeout, **_once_only(options, httpx.HTTPTransport, _watch, timeout))


def async_http(*, base_url: str, timeout: float = 10.0, **options: Any) -> httpx.AsyncClient:
    """As `http`, for `async def` handlers. `options` are those of httpx.AsyncClient.

    Unless you give `limits`, each handler gets a connection: one that waits for it would be in doubt after a while.
    """
    options.setdefault("limits", httpx.Limits(max_connections=None, max_keepalive_connections=100))

    async def watch(request: httpx.Request) -> None:
        request.extensions.setdefault("trace", async_once())

    return httpx.AsyncClient(
        base_url=base_url, timeout=timeout, **_once_only(options, httpx.AsyncHTTPTransport, watch, timeout)
    )


def _once_only(
    options: dict[str, Any], transport: Callable[..., Any], watch: Callable[..., Any], timeout: object
) -> dict[str, Any]:
    hooks: Mapping[str, list[Callable[..., Any]]] = options.pop("event_hooks", {})
    # Without this transport, httpx would send through the proxy in the variable HTTP_PROXY.
    of_transport: dict[str, Any] = {
        name: options[name] for name in ("verify", "cert", "limits", "http1", "http2") if name in options
    }
    # Linux would go on sending a request into a cut network for minutes, also after its timeout and after the end of
    # the process. It would then arrive after people have found no effect.
    if hasattr(socket, "TCP_USER_TIMEOUT") and isinstance(timeout, int | float):
        of_transport["socket_options"] = [
            (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(min(timeout, 86_400) * 1000))
        ]
    return {
        "transport": transport(**of_transport),
        "follow_redirects": False,
        "event_hooks": {**hooks, "request": [*hooks.get("request", []), watch]},
        **options,
    }


def once() -> Trace:
    """For `extensions={"trace": once()}` of one httpx request: raise InDoubt (`sent_again`) if it would be sent again.

    It acts when the first byte is sent, so it notices redirects, answers to a challenge (httpx.DigestAuth) and
    transports that repeat requests. A connection that failed has sent nothing, and may be tried again. It cannot notice
    transports that do not use httpcore, nor proxies and gateways on the way. Source: httpx, "Request extensions",
    trace.
    """
    return Once()


def async_once() -> AsyncTrace:
    """As `once`, for a request of httpx.AsyncClient."""
    return Once().of_async


def refuse_repeats(client: httpx.Client | httpx.AsyncClient) -> None:
    """Refuse a client that is set to repeat requests.

    Call this before `begin`: the item is then released, not in doubt.
    Raises: BadHandler.
    """
    if client.follow_redirects:
        raise BadHandler("a client that follows redirects sends again by itself; set follow_redirects=False.")
    if isinstance(client.auth, httpx.DigestAuth):
        raise BadHandler("httpx.DigestAuth sends each request again to answer a challenge; sign in by other means.")


def _watch(request: httpx.Request) -> None:
    request.extensions.setdefault("trace", once())
