"""WSGI middleware that rejects requests with a charset other than UTF-8.

Django applies the request's charset before any of its middleware runs, and crashes on a name such as `hex`.
"""

from collections.abc import Callable, Iterable
from typing import Any

from django.utils.http import parse_header_parameters

type Application = Callable[[dict[str, Any], Callable[..., Any]], Iterable[bytes]]


def only_utf8(application: Application, *, text: str, content_type: str) -> Application:
    """Wrap a WSGI application, so that requests in another charset get status 415 with `text` as the body."""

    def wrapper(environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        if _is_utf8(environ.get("CONTENT_TYPE", "")):
            return application(environ, start_response)
        headers = {"Content-Type": content_type, "Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
        start_response("415 Unsupported Media Type", list(headers.items()))
        return [text.encode()]

    return wrapper


def _is_utf8(content_type: str) -> bool:
    try:
        _, parameters = parse_header_parameters(content_type)
    except ValueError:
        return False
    return str(parameters.get("charset", "utf-8")).strip().lower() == "utf-8"
