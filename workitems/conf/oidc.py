"""The settings of single sign-on by OpenID Connect (docs/operate/single-sign-on.md)."""

from dataclasses import dataclass, field
from urllib.parse import urlsplit

from django.core.exceptions import ImproperlyConfigured

from fencewatch.workitems.conf import environment

LOOPBACK = ("localhost", "127.0.0.1", "::1")


@dataclass(frozen=True, kw_only=True)
class Provider:
    """An OpenID provider, and Fencewatch's registration there."""

    issuer: str
    client_id: str
    client_secret: str = field(repr=False)
    metadata_url: str = ""  # only if it is not the standard one below the issuer
    scopes: tuple[str, ...] = ("openid", "profile", "email")
    groups_claim: str = "groups"
    hours: int = 24  # the life of tokens and of rights from groups after a sign-in
    needs_auth_time: bool = True  # False: each answer without `auth_time` counts as a recent sign-in


def is_safe_url(url: object, *, insecure_http: bool) -> bool:
    """Return whether `url` uses https, or with `insecure_http` plain http on the loopback address."""
    if not isinstance(url, str) or not url.isprintable() or " " in url or "\\" in url:
        return False
    try:
        parts = urlsplit(url)
    except ValueError:
        return False
    is_local = insecure_http and parts.scheme == "http" and parts.hostname in LOOPBACK
    return bool(parts.hostname) and parts.username is None and (parts.scheme == "https" or is_local)


def read(*, insecure_http: bool, people_table: str, serves_pages: bool) -> tuple[Provider | None, bool]:
    """Return the provider, or None without single sign-on, and whether passwords are on. Raises ImproperlyConfigured."""
    required = {
        name: environment.text(name, f"dashboard: {about}")
        for name, about in (
            ("FENCEWATCH_OIDC_ISSUER", "the OpenID provider's issuer URL; switches single sign-on on"),
            ("FENCEWATCH_OIDC_CLIENT_ID", "the client id at the OpenID provider"),
            ("FENCEWATCH_OIDC_CLIENT_SECRET", "the client secret at the OpenID provider"),
        )
    }
    metadata_url = environment.text(
        "FENCEWATCH_OIDC_METADATA_URL",
        "dashboard: the URL of the provider's metadata, if not the issuer's standard one",
    )
    scopes = environment.text("FENCEWATCH_OIDC_SCOPES", "dashboard: the scopes to request", "openid profile email")
    claim = environment.text("FENCEWATCH_OIDC_GROUPS_CLAIM", "dashboard: the claim that lists groups", "groups")
    hours = environment.number(
        "FENCEWATCH_OIDC_MAX_AGE_HOURS",
        "dashboard: how long tokens and rights from groups work after a user's last single sign-on",
        24,
        minimum=10,  # five sixths of it outlast a session
        maximum=720,
    )
    needs_auth_time = environment.flag(
        "FENCEWATCH_OIDC_REQUIRE_AUTH_TIME",
        "dashboard: `off` counts an ID token without `auth_time` as a recent sign-in",
        default=True,
    )
    passwords = environment.flag("FENCEWATCH_PASSWORDS", "dashboard: `off` allows only single sign-on", default=True)
    if not serves_pages or not any(required.values()):  # workers and commands need no client secret
        return None, passwords
    if missing := [name for name, value in required.items() if not value]:
        raise ImproperlyConfigured(
            f"{missing[0]} is missing: single sign-on needs issuer, client id and client secret."
        )
    issuer, client_id, client_secret = required.values()
    if not is_safe_url(issuer, insecure_http=insecure_http) or any(
        part in issuer for part in ("?", "#", "/.well-known")
    ):
        raise ImproperlyConfigured(
            "FENCEWATCH_OIDC_ISSUER must be an https:// URL without a query and without /.well-known/. Plain http works"
            " only on the loopback address, with FENCEWATCH_INSECURE_HTTP. A metadata URL goes into"
            " FENCEWATCH_OIDC_METADATA_URL."
        )
    if metadata_url and not is_safe_url(metadata_url, insecure_http=insecure_http):
        raise ImproperlyConfigured("FENCEWATCH_OIDC_METADATA_URL must be an https:// URL.")
    if people_table:
        raise ImproperlyConfigured(
            "FENCEWATCH_OIDC_ISSUER cannot be used with FENCEWATCH_PEOPLE_TABLE: single sign-on creates accounts, and"
            " Fencewatch never writes to your project's users. Mount the pages in your project to use its sign-in, or"
            " run `fencewatch setup --people own`."
        )
    provider = Provider(
        issuer=issuer,
        client_id=client_id,
        client_secret=client_secret,
        metadata_url=metadata_url,
        scopes=tuple(dict.fromkeys(["openid", *scopes.replace(",", " ").split()])),
        groups_claim=claim,
        hours=hours,
        needs_auth_time=needs_auth_time,
    )
    return provider, passwords
