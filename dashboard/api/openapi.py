"""The API's OpenAPI document: django-ninja's, with the tokens, errors and headers that endpoints.py adds."""

import functools
from typing import Any

from django.http import HttpRequest, HttpResponse, JsonResponse

from fencewatch.dashboard.api.endpoints import ENDPOINTS, answering, api, not_allowed
from fencewatch.dashboard.api.problems import MEDIA_TYPE
from fencewatch.dashboard.processes.request_buffer import MAX_API_BYTES

_TEXT = {"type": "string"}
_RETRY = {"description": "The seconds to wait.", "schema": {"type": "integer", "minimum": 1}}
_CHALLENGE = {"description": "The challenge of RFC 6750.", "schema": _TEXT}
_ERRORS: dict[int, tuple[str, dict[str, Any]]] = {
    400: ("The request or its JSON is malformed.", {}),
    401: ("The token is missing or not valid.", {"WWW-Authenticate": _CHALLENGE | {"required": True}}),
    403: ("The token's scope or the user's roles do not allow this.", {"WWW-Authenticate": _CHALLENGE}),
    404: ("There is no such thing, or the caller may not see it.", {}),
    405: ("The path does not take this method.", {"Allow": {"required": True, "schema": _TEXT}}),
    408: ("The request took too long to arrive.", {}),
    409: ("It changed after the caller saw it, or the idempotency key was used with other input.", {}),
    413: (f"The body has more than {MAX_API_BYTES:,} bytes.", {}),
    414: ("The request line is too long.", {}),
    415: ("The body is not declared as JSON in UTF-8.", {}),
    422: ("The input is not valid, or the action is refused.", {}),
    429: ("A rate limit is used up.", {"Retry-After": _RETRY | {"required": True}}),
    431: ("The headers are too large, or too many.", {}),
    500: ("An unexpected error.", {}),
    503: ("A database is down, slow, locked or suspended.", {"Retry-After": _RETRY | {"required": True}}),
}
_EVERYWHERE = (400, 401, 403, 404, 405, 408, 413, 414, 415, 422, 429, 431, 500, 503)
_PROBLEM = {
    "type": "object",
    "description": "An error, as in RFC 9457.",
    "required": ["type", "title", "status", "code", "detail"],
    "properties": {
        "type": _TEXT,
        "title": _TEXT,
        "status": {"type": "integer"},
        "code": _TEXT | {"description": "The stable name of the error or refusal."},
        "detail": _TEXT | {"description": "The cause and the fix, for people. Its wording may change."},
        "errors": {
            "type": "array",
            "description": "With `invalid_request`: each fault and its place.",
            "items": {"type": "object", "required": ["at", "message"], "properties": {"at": _TEXT, "message": _TEXT}},
        },
        "state": _TEXT | {"description": "If an action on an item was not applied: the item's state."},
        "fence": _TEXT | {"description": "If an action on an item was not applied: the item's fence."},
        "repeated": {"type": "boolean", "description": "True if this is the first answer to a repeated request."},
        "missing_shards": {"type": "array", "items": _TEXT},
    },
}


@functools.cache
def document() -> dict[str, Any]:
    """Return the OpenAPI document without `servers`. Its paths are relative to /api/v1."""
    found = dict(api.get_openapi_schema(path_prefix=""))
    schemes = {}
    for operation in (operation for path in found["paths"].values() for operation in path.values()):
        about = ENDPOINTS[operation["operationId"]]
        scheme = type(about.auth).__name__
        schemes[scheme] = about.auth.openapi_security_schema
        operation["security"] = [{scheme: []}]
        operation["responses"] = {str(status): one for status, one in operation["responses"].items()} | {
            str(status): {"$ref": f"#/components/responses/{status}"}
            for status in sorted({*_EVERYWHERE, *about.errors})
        }
    content = {MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/Problem"}}}
    found["components"]["schemas"]["Problem"] = _PROBLEM
    found["components"]["securitySchemes"] = schemes
    found["components"]["responses"] = {
        str(status): {"description": text, "content": content} | ({"headers": headers} if headers else {})
        for status, (text, headers) in _ERRORS.items()
    }
    return found


@answering
def serve(request: HttpRequest) -> HttpResponse:
    """Send the OpenAPI document. It needs no token, because it is the same in every installation."""
    if request.method != "GET":
        raise not_allowed(["GET"])
    return JsonResponse(document() | {"servers": [{"url": request.path.removesuffix("/openapi.json")}]})
