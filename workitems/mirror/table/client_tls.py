"""Translates other clients' TLS options to libpq's. Of several options, the strictest wins, whatever their order."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

NAMES = ("requiressl", "ssl", "sslaccept", "sslfactory", "sslidentity", "uselibpqcompat")
VERIFIED = "verify-full"

type Options = Sequence[tuple[str, str]]

_MODES = ("disable", "allow", "prefer", "require", "verify-ca", VERIFIED)
# The values of libpq's parameters that protect a connection, from the laxest to the strictest.
_ORDERS = {
    "sslmode": _MODES,
    "channel_binding": ("disable", "prefer", "require"),
    "gssencmode": ("disable", "prefer", "require"),
    "ssl_min_protocol_version": ("TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"),
}
# The sslmode that each value of another option asks for, or "" if it asks for none.
_MODE_OF = {
    "ssl": {
        **{mode: mode for mode in _MODES},  # asyncpg takes these
        **dict.fromkeys(("true", "1", ""), VERIFIED),
        **dict.fromkeys(("false", "0"), ""),
        "no-verify": "require",
    },
    "requiressl": {"1": "require", "0": ""},
    "sslaccept": {"strict": VERIFIED, "accept_invalid_certs": ""},
    "sslfactory": {
        "org.postgresql.ssl.libpqfactory": "",
        "org.postgresql.ssl.nonvalidatingfactory": "require",
        "org.postgresql.ssl.defaultjavasslfactory": VERIFIED,
    },
}
_JAVA_ROOTS = ("sslfactory", "org.postgresql.ssl.DefaultJavaSSLFactory")
# Many clients share these schemes, so the URL does not tell whether its application verifies the server.
_SHARED_SCHEMES = ("postgresql", "postgres", "pg")
_WAIVERS = {
    ("sslmode", "no-verify"),
    ("ssl", "no-verify"),
    ("uselibpqcompat", "true"),
    ("sslaccept", "accept_invalid_certs"),
}


class Tls(NamedTuple):
    """All of libpq's parameters, and the notes and faults of those for TLS."""

    parameters: dict[str, str]
    notes: list[str]
    faults: list[str]


def translate(
    parameters: Mapping[str, str], options: Options, *, written: Options, scheme: str, is_prisma: bool
) -> Tls:
    """Add to libpq's `parameters` what the URL's `options` say about TLS.

    `options` has libpq's names and values where they exist, and `written` those of the URL. Both keep repetitions.
    """
    result, notes = dict(parameters), []
    if is_prisma and "sslcert" in result and not result.keys() & {"sslkey", "sslrootcert"}:
        result["sslrootcert"] = result.pop("sslcert")  # Prisma's name for the authority's certificate
    if _JAVA_ROOTS in options:
        result.setdefault("sslrootcert", "system")
    # JDBC's ssl=true asks only for encryption if the URL also says how to check the server.
    is_switch = scheme in _SHARED_SCHEMES or (scheme.startswith("jdbc:") and _says_how_to_check(options))
    asked = [*options, *(("sslmode", _mode_of(name, value, is_switch=is_switch)) for name, value in options)]
    for name, order in _ORDERS.items():
        if values := {value for option, value in asked if option == name and value}:
            # An unknown value comes first, so that it is refused.
            result[name] = min(values.difference(order), default="") or max(values, key=order.index)
        if len(values) > 1:
            notes.append(f"The URL's TLS options differ, so Fencewatch uses the strictest: {name}={result[name]}.")
    if scheme in _SHARED_SCHEMES and _may_be_weaker(result) and _WAIVERS.isdisjoint(written):
        notes.append(
            "This URL does not make Fencewatch verify the server's identity, although node-postgres would. To verify"
            f" it, add sslmode={VERIFIED} to the URL."
        )
    return Tls(result, notes, list(_faults(options)))


def _says_how_to_check(options: Options) -> bool:
    return any(
        name == "sslmode" or (name == "sslfactory" and _MODE_OF[name].get(value.lower())) for name, value in options
    )


def _mode_of(name: str, value: str, *, is_switch: bool) -> str:
    """Return the sslmode that an option other than sslmode asks for, or ""."""
    if (name, value.lower()) == ("ssl", "true") and is_switch:
        return "require"
    if (name, value) == ("sslrootcert", "system"):
        return VERIFIED
    return _MODE_OF.get(name, {}).get(value.lower(), "")


def _may_be_weaker(parameters: Mapping[str, str]) -> bool:
    """Return whether node-postgres verifies the server, as it does after any TLS option, and libpq does not."""
    has_option = bool(parameters.keys() & {"sslmode", "sslrootcert", "sslcert", "sslkey"})
    return has_option and parameters.get("sslmode") not in ("disable", VERIFIED)


def _faults(options: Options) -> Iterator[str]:
    for name, value in options:
        is_unknown = name in _MODE_OF and value.lower() not in _MODE_OF[name]
        if is_unknown and name == "sslfactory":
            yield f"names a Java class in sslfactory. Write sslmode={VERIFIED} and sslrootcert=FILE in its place."
        elif is_unknown:
            yield f"has an unknown value for {name}. Write sslmode={VERIFIED} in its place."
        elif name == "sslidentity":
            yield (
                "names a PKCS #12 file in sslidentity, which Fencewatch cannot read. Convert it by `openssl pkcs12 -in"
                " FILE -out client.pem -nodes`, and write sslcert=client.pem and sslkey=client.pem in its place."
            )
