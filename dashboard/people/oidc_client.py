"""The exchange with the OpenID provider, by Authlib: discovery, authorization code with PKCE, and the ID token.

Authlib checks state, nonce, signature, issuer, audience, `azp` and expiry. This module adds what it leaves to its caller:
timeouts, https for the discovered endpoints, public-key signatures only, and that there is an ID token at all. Authlib
would keep a provider's metadata and keys for good, so each step gets a new client. A withdrawn key then stops at once.

Authlib's client and `requests` take 10 MB, so they are imported at the first use.
"""

import contextlib
import functools
import math
import re
import threading
import unicodedata
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, cast

from authlib.common.errors import AuthlibBaseError
from django.conf import settings
from django.http import HttpRequest
from django.utils import timezone
from django.views.decorators.debug import sensitive_variables
from joserfc.errors import JoseError

from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.oidc import Provider, is_safe_url
from fencewatch.workitems.errors import FencewatchError

SECONDS = 5  # to connect, and for each read
LEEWAY_SECONDS = 60  # for the provider's clock
ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "Ed25519")
# A provider that hangs must leave threads for the other pages.
_slots = threading.BoundedSemaphore(max(1, getattr(settings, "WEB_THREADS", 8) // 2))
_CLAIM_FAULTS = {
    "aud": "audience",
    "azp": "audience",
    "iss": "issuer",
    "exp": "expired",
    "iat": "clock",
    "nbf": "clock",
}
# The provider's error codes that mean a wrong registration. Other text from outside is neither shown nor logged.
_SET_UP_ERRORS = ("invalid_client", "unauthorized_client", "invalid_scope", "invalid_request")
# The other spellings of an issuer that its ID tokens may have, by the provider's own documentation.
_ISSUER_ALIASES = {"https://accounts.google.com": ["accounts.google.com"]}
_NAME_CLAIMS = ("preferred_username", "upn", "name", "email")  # AD FS sends only `upn`


class Refused(FencewatchError):
    """Single sign-on failed. Try again, or ask an administrator."""

    def __init__(self, code: str, detail: str = "") -> None:
        super().__init__(code)
        self.code, self.detail = code, detail


@dataclass(frozen=True, kw_only=True)
class Claims:
    """The provider's verified statement about a user."""

    issuer: str
    subject: str
    name: str = "user"  # a proposal for the name of a new account
    email: str = ""
    email_verified: bool = True  # also if the provider does not say
    groups: tuple[str, ...] = ()
    groups_fault: str = ""  # missing, userinfo, malformed or overage
    auth_time: float | None = None  # when the user last proved who they are to the provider


def provider() -> Provider:
    """Return the provider's settings. Call it only if single sign-on is on."""
    return cast(Provider, settings.OIDC)


@sensitive_variables()
def begin(request: HttpRequest, *, callback: str, attempt: Mapping[str, Any], is_fresh: bool) -> str:
    """Return the provider's URL for a sign-in, and keep `attempt` for its callback. Raises Refused.

    With `is_fresh`, the provider is asked to authenticate the user again.
    """
    with _client() as client:
        again = {"prompt": "login", "max_age": "0"} if is_fresh else {}
        made = client.create_authorization_url(callback, **again)
        client.save_authorize_data(request, redirect_uri=callback, attempt=dict(attempt), **made)
        return str(made["url"])


def attempt_of(request: HttpRequest) -> dict[str, Any]:
    """Return the attempt that this callback belongs to. Raises Refused if this browser did not begin it."""
    found = _states().get_state_data(request.session, request.GET.get("state"))
    if not found:
        raise Refused("state")
    return dict(found["attempt"])


@sensitive_variables()
def finish(request: HttpRequest) -> Claims:
    """Exchange the callback's code, and return the verified claims. Each attempt works once. Raises Refused."""
    try:
        with _client() as client:
            verified, token = _exchange(client, request)
            more: Mapping[str, Any] | None = {}
            # Some providers keep the ID token short.
            has_groups = provider().groups_claim in verified or _is_overage(verified)
            if not has_groups and "userinfo_endpoint" in client.server_metadata:
                more = _userinfo(client, token)
            return _claims(client.server_metadata["issuer"], verified, more)
    finally:
        _states().clear_state_data(request.session, request.GET.get("state"))


def probe() -> dict[str, Any]:
    """Fetch the provider's metadata and keys as a sign-in does, and return the metadata. Raises Refused."""
    with _client() as client:
        if not client.fetch_jwk_set()["keys"]:
            raise Refused("set_up", "the provider publishes no keys")
        return dict(client.server_metadata)


@sensitive_variables()
def _exchange(client: Any, request: HttpRequest) -> tuple[Mapping[str, Any], Mapping[str, Any]]:
    """Redeem the callback's code. Return the ID token's verified claims, and the token response."""
    issuer = client.server_metadata["issuer"]
    issuers = {"iss": {"values": [issuer, *_ISSUER_ALIASES.get(issuer, [])]}}
    try:
        token = client.authorize_access_token(request, leeway=LEEWAY_SECONDS, claims_options=issuers)
    except AuthlibBaseError as error:
        # A user's refusal arrives in the callback. From the token endpoint, this is Auth0's word for a wrong secret.
        if error.error == "access_denied" and not request.GET.get("error"):
            raise Refused("set_up", "access_denied") from None
        raise
    if "id_token" not in token:  # then `userinfo` would be the response's own, unverified field
        raise Refused("token", "no ID token")
    return token["userinfo"], token


@sensitive_variables()
def _userinfo(client: Any, token: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the userinfo endpoint's claims, or None if it rejects the access token. Authlib compares the subject.

    AD FS and Entra ID reject a token that was issued for another resource. An outage is no such answer and raises,
    since a sign-in without groups takes rights away.
    """
    from requests import HTTPError

    with _refusing(unreadable="userinfo"):
        try:
            return dict(client.userinfo(token=token))
        except HTTPError as error:
            if error.response is not None and error.response.status_code in (401, 403):
                return None
            raise


@contextlib.contextmanager
def _client() -> Iterator[Any]:
    """Yield a client with checked metadata, and turn each failure inside the block into Refused."""
    if not _slots.acquire(timeout=0.5):
        raise Refused("unreachable", "too many calls are waiting")
    try:
        with _refusing(unreadable="malformed"):
            client = _discover()
        with _refusing(unreadable="endpoint"):
            yield client
    finally:
        _slots.release()


@contextlib.contextmanager
def _refusing(*, unreadable: str) -> Iterator[None]:
    """Turn a failed call into Refused. `unreadable` is the code for an answer that makes no sense, and names the step."""
    try:
        yield
    except AuthlibBaseError as error:
        raise _refusal(error) from None
    except OSError as error:  # includes all errors of `requests`
        status = getattr(getattr(error, "response", None), "status_code", 503)
        if isinstance(error, ValueError) or (status < 500 and status != 429):  # no JSON, a redirect or a wrong URL
            raise Refused(unreadable, type(error).__name__) from None
        raise Refused("unreachable", type(error).__name__) from None
    except (JoseError, ValueError, TypeError, LookupError, AttributeError) as error:  # JSON of another shape
        raise Refused(unreadable, type(error).__name__) from None


@functools.cache
def _states() -> Any:
    """Return the store that keeps each attempt's state, nonce and code verifier in the session."""
    from authlib.integrations.django_client import DjangoIntegration

    return DjangoIntegration("oidc")


def _discover() -> Any:
    from authlib.integrations.django_client import DjangoOAuth2App

    chosen = provider()
    client = DjangoOAuth2App(
        _states(),
        _states().name,
        client_id=chosen.client_id,
        client_secret=chosen.client_secret,
        server_metadata_url=chosen.metadata_url or f"{chosen.issuer.rstrip('/')}/.well-known/openid-configuration",
        client_kwargs={
            "scope": " ".join(chosen.scopes),
            "code_challenge_method": "S256",
            "default_timeout": SECONDS,
            "max_redirects": 0,  # a redirect could lead to plain http
        },
        **({"issuer": chosen.issuer} if chosen.metadata_url else {}),  # otherwise Authlib derives it from the URL
    )
    metadata = client.load_server_metadata()
    if metadata["issuer"].rstrip("/") != chosen.issuer.rstrip("/"):
        raise Refused("issuer")
    optional = ["userinfo_endpoint"] if "userinfo_endpoint" in metadata else []
    for name in ("authorization_endpoint", "token_endpoint", "jwks_uri", *optional):
        if not is_safe_url(metadata.get(name), insecure_http=options.INSECURE_HTTP):
            raise Refused("set_up", f"{name} is not an https URL")
    metadata["id_token_signing_alg_values_supported"] = list(ALGORITHMS)
    methods = metadata.get("token_endpoint_auth_methods_supported") or []
    if "client_secret_post" in methods and "client_secret_basic" not in methods:
        client.client_kwargs["token_endpoint_auth_method"] = "client_secret_post"  # noqa: S105
    return client


def _refusal(error: AuthlibBaseError) -> Refused:
    kind, code = type(error).__name__, error.error
    if kind == "MismatchingIssuerError":
        return Refused("issuer")
    if kind == "InvalidIDTokenError":
        claim = getattr(error.__cause__, "claim", None)
        return Refused("expired" if code == "expired_token" else _CLAIM_FAULTS.get(str(claim), "token"), str(code))
    if code in _SET_UP_ERRORS:
        return Refused("set_up", str(code))
    return Refused("state" if code == "invalid_grant" else "denied" if code == "access_denied" else "provider", kind)


def _claims(issuer: str, verified: Mapping[str, Any], userinfo: Mapping[str, Any] | None) -> Claims:
    found = {**(userinfo or {}), **verified}
    subject, at, email = verified["sub"], verified.get("auth_time"), found.get("email")
    if at is None and not provider().needs_auth_time:
        at = timezone.now().timestamp()
    if not _is_text(subject, maximum=255):
        raise Refused("token", "the subject is not a short text")
    groups, fault = found.get(provider().groups_claim), ""
    if groups is None:
        groups, fault = [], "overage" if _is_overage(verified) else "userinfo" if userinfo is None else "missing"
    elif isinstance(groups, str):  # AD FS and others send a lone group without a list
        groups = [groups]
    elif not isinstance(groups, list) or not all(isinstance(group, str) for group in groups):
        groups, fault = [], "malformed"
    return Claims(
        issuer=issuer,  # in one spelling, since it is part of the identity
        subject=subject,
        name=_name(found),
        email=str(email).strip() if _is_text(email, maximum=254) else "",
        email_verified=found.get("email_verified") not in (False, "false"),  # Cognito sends a string
        groups=tuple(group for group in groups if _is_text(group, maximum=300)),  # no other can be mapped
        groups_fault=fault,
        auth_time=at if isinstance(at, int | float) and math.isfinite(at) else None,
    )


def _is_overage(claims: Mapping[str, Any]) -> bool:
    """Return whether the provider says that the groups did not fit into the token, as Entra ID does."""
    elsewhere = claims.get("_claim_names")
    return bool(claims.get("hasgroups")) or (isinstance(elsewhere, dict) and provider().groups_claim in elsewhere)


def _is_text(value: object, *, maximum: int) -> bool:
    return isinstance(value, str) and 0 < len(value) <= maximum and value.isprintable()


def _name(claims: Mapping[str, Any]) -> str:
    """Propose a name in ASCII, which cannot imitate another account's name by similar letters.

    The first claim that loses no letter on the way wins. Failing that, the first of which anything is left.
    """
    texts = [unicodedata.normalize("NFKD", claims[name]) for name in _NAME_CLAIMS if isinstance(claims.get(name), str)]
    texts.sort(key=lambda text: any(letter.isalpha() and not letter.isascii() for letter in text))
    letters = (text.encode("ascii", "ignore").decode().lower() for text in texts)
    return next(filter(None, (re.sub(r"[^a-z0-9@.+_-]+", ".", one)[:100].strip(".-") for one in letters)), "user")
