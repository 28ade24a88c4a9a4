"""HTTP clients for handlers that never send a request twice, and guards for other clients."""

import socket
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import httpx

from fencewatch.workitems.errors import BadHandler
from fencewatch.workitems.jobs.http.http_connections import DEFAULT_LIMITS, AsyncTransport, Transport, must_share
from fencewatch.workitems.jobs.http.http_request import Once

__all__ = ["async_http", "async_once", "http", "once", "refuse_repeats"]

type Trace = Callable[[str, Mapping[str, Any]], None]
type AsyncTrace = Callable[[str, Mapping[str, Any]], Awaitable[None]]


def http(*, base_url: str, timeout: float = 10.0, **options: Any) -> httpx.Client:
    """Create an httpx client that never retries or follows redirects, because a resend could be an unrecorded effect.

    `timeout` is in seconds, and applies separately to connecting, sending and each read. `options` go to httpx.Client.
    Whatever they are, an attempt to resend a request raises InDoubt (`sent_again`). Connections are unlimited unless
    you pass `limits`, because a pool timeout would put the outcome in doubt.
    """
    transport = httpx.HTTPTransport if must_share(options) else Transport
    return httpx.Client(base_url=base_url, timeout=timeout, **_once_only(options, transport, _watch, timeout))


def async_http(*, base_url: str, timeout: float = 10.0, **options: Any) -> httpx.AsyncClient:
    """Create an async httpx client that never resends a request. See `http`."""

    async def watch(request: httpx.Request) -> None:
        request.extensions.setdefault("trace", async_once())

    transport = httpx.AsyncHTTPTransport if must_share(options) else AsyncTransport
    return httpx.AsyncClient(base_url=base_url, timeout=timeout, **_once_only(options, transport, watch, timeout))


def _once_only(
    options: dict[str, Any], transport: Callable[..., Any], watch: Callable[..., Any], timeout: object
) -> dict[str, Any]:
    hooks: Mapping[str, list[Callable[..., Any]]] = options.pop("event_hooks", {})
    options.setdefault("limits", DEFAULT_LIMITS)
    # Without this transport, httpx would send through the proxy in the variable HTTP_PROXY.
    of_transport: dict[str, Any] = {
        name: options[name] for name in ("verify", "cert", "limits", "http1", "http2") if name in options
    }
    # Otherwise Linux retransmits into a network partition for minutes, even after the timeout or the process's exit.
    # The request could then arrive after an operator has found no effect.
    if hasattr(socket, "TCP_USER_TIMEOUT") and isinstance(timeout, int | float):
        of_transport["socket_options"] = [
            (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(min(timeout, 86_400) * 1000))
        ]
    if proxy := options.pop("proxy", None):  # httpx would mount a transport of its own
        options["mounts"] = {"all://": transport(proxy=proxy, **of_transport), **(options.get("mounts") or {})}
    return {
        "transport": transport(**of_transport),
        "follow_redirects": False,
        "event_hooks": {**hooks, "request": [*hooks.get("request", []), watch]},
        **options,
    }


def once() -> Trace:
    """Return an httpx trace hook for one request, which raises InDoubt (`sent_again`) instead of resending it.

    Pass it as `extensions={"trace": once()}`. It fires before the first byte is sent, so it catches redirects,
    authentication challenges (httpx.DigestAuth) and retrying transports. A failed connection has sent nothing, and may
    be retried. It cannot see transports that bypass httpcore, nor proxies and gateways. Source: httpx, "Request
    extensions", trace.
    """
    return Once()


def async_once() -> AsyncTrace:
    """Return the trace hook of `once` for a request of httpx.AsyncClient."""
    return Once().of_async


def refuse_repeats(client: httpx.Client | httpx.AsyncClient) -> None:
    """Raise BadHandler if an HTTP client may resend requests by itself. Call this before `begin` and any sending."""
    if client.follow_redirects:
        raise BadHandler("a client that follows redirects sends again by itself; set follow_redirects=False.")
    if isinstance(client.auth, httpx.DigestAuth):
        raise BadHandler("httpx.DigestAuth sends each request again to answer a challenge; sign in by other means.")


def _watch(request: httpx.Request) -> None:
    request.extensions.setdefault("trace", once())
