"""Bearer tokens and rate limits of the HTTP API. The limits are in the database, so all processes share them."""

import datetime
from typing import Any

from django.http import HttpRequest
from django.views.decorators.debug import sensitive_variables
from ninja.security.base import AuthBase

from fencewatch.dashboard.api.problems import Problem
from fencewatch.dashboard.people import sign_in_limits
from fencewatch.dashboard.people.sign_in import client_ip
from fencewatch.dashboard.people.sign_in_limits import Limit
from fencewatch.workitems.conf import options

FAILURES_PER_MINUTE = 30
_CHALLENGE = 'Bearer realm="fencewatch"'


class Bearer(AuthBase):
    """A kind of bearer token. Subclasses implement `identify`, whose result becomes `request.auth`."""

    openapi_type = "http"
    openapi_scheme = "bearer"

    def identify(self, request: HttpRequest, token: str, *, acts: bool) -> Any | None:
        """Return the token's holder after calling `count`, or None if it is not a valid token of this kind."""
        raise NotImplementedError

    @sensitive_variables()
    def __call__(self, request: HttpRequest, *, acts: bool = True) -> Any:
        """Return the holder of the request's token, or raise a problem. `acts` says that the endpoint changes things."""
        scheme, _, token = request.headers.get("Authorization", "").strip().partition(" ")
        if scheme.lower() != "bearer" or not token.strip():
            detail = "Send a token in the header `Authorization: Bearer …`."
            raise Problem(401, "token_required", detail, headers={"WWW-Authenticate": _CHALLENGE})
        holder = self.identify(request, token.strip(), acts=acts)
        if holder is not None:
            return holder
        # Only invalid tokens meet this limit, so strangers at the same address cannot lock out a valid one.
        count("failures", client_ip(request), per_minute=FAILURES_PER_MINUTE)
        raise Problem(
            401,
            "invalid_token",
            "The token is not valid here. It has expired, was revoked or is of another kind. Make a new one.",
            headers={"WWW-Authenticate": f'{_CHALLENGE}, error="invalid_token"'},
        )


def count(*subject: str, per_minute: int | None = None) -> None:
    """Count a request against the rate limit of `subject`. Raise a problem with status 429 if it is used up."""
    maximum = per_minute or options.API_REQUESTS_PER_MINUTE
    limit = Limit(
        subject=("api", str(maximum), *subject), tries=maximum, refill_every=datetime.timedelta(minutes=1) / maximum
    )
    if not sign_in_limits.take([limit]):
        wait = max(1, sign_in_limits.wait([limit]))
        what = "requests with an invalid token" if subject[0] == "failures" else "requests"
        detail = f"The limit is {maximum:,} {what} a minute. Wait as long as Retry-After says."
        raise Problem(429, "rate_limited", detail, headers={"Retry-After": str(wait)})


def insufficient_scope(detail: str) -> Problem:
    """Return the problem for a valid token that may not be used for this endpoint."""
    headers = {"WWW-Authenticate": f'{_CHALLENGE}, error="insufficient_scope"'}
    return Problem(403, "insufficient_scope", detail, headers=headers)
