"""Leads every request of httpx to the loopback port in MOCK_PORT, so that examples keep their own addresses."""

import os

import httpx

_send = httpx.HTTPTransport.handle_request


def _to_mock(transport: httpx.HTTPTransport, request: httpx.Request) -> httpx.Response:
    request.url = request.url.copy_with(scheme="http", host="127.0.0.1", port=int(os.environ["MOCK_PORT"]))
    return _send(transport, request)


httpx.HTTPTransport.handle_request = _to_mock
