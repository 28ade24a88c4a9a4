"""Splits a pasted database URL into its scheme and its parameters, and writes one from libpq's parameters."""

import re
from collections.abc import Callable, Mapping
from typing import NamedTuple
from urllib.parse import quote, unquote, urlencode

import psycopg
from psycopg.conninfo import conninfo_to_dict

SECRETS = ("password", "sslpassword", "oauth_client_secret", "scram_client_key", "scram_server_key")
MALFORMED = (
    "must have the form postgresql://role:password@host:port/database. In a password, write @ as %40, / as %2F"
    " and & as %26."
)
_HALF_ENCODED = "has a % that stands for itself, beside escapes such as %40. Write that % as %25."
_IN_DOUBT = (
    "has an unknown parameter, or else a password that looks like one. In a password, write @ as %40 and ? as %3F."
)

_SCHEME = r"(?:jdbc:)?[a-z][\w+.-]*"
# What stands before the URL in an .env, YAML or properties file, or in a copied `psql` command.
_LEAD = re.compile(rf"""(?:psql\s+|(?:export\s+)?[\w.]+(?:\s*=\s*|:\s+))(?=["']?(?i:{_SCHEME})://)|[A-Z_]+=(?=["'])""")
_QUOTED = re.compile(r"""(["'`])(.*)\1[;,]?(?:\s+#.*)?""")
_HOST = r"(?:\[[\w:.%]+\]|[\w.%-]*)(?::\d*)?"
_PARAMETER = r"(?:[\w.\[\]%-]+(?:=[^&]*)?)?"
_AFTER_ROLE = re.compile(rf"({_HOST}(?:,{_HOST})*)(?:/([^@?]*))?(?:\?({_PARAMETER}(?:&{_PARAMETER})*))?")
_PASSWORD_WITHIN = re.compile(r"(password|pwd)\s*=", re.IGNORECASE)  # after a wrong separator, such as ;
_KEYWORD = re.compile(r"\b(\w++)\s*=\s*(?:'((?:\\.|[^'\\])*)'|((?:\\.|[^\s'\\])*))(?:\s+|$)")


class BadSyntax(Exception):
    """The text is no URL. The message completes a sentence about it, and quotes nothing of it."""


class Parts(NamedTuple):
    """A URL's decoded parts. A string of keywords, such as `host=db dbname=shop`, has only a `query`."""

    scheme: str
    place: dict[str, str]  # the role, password, host, port and database, under libpq's names
    query: list[tuple[str, str]]
    written: list[tuple[str, str]]  # the query, also if libpq has merged it into `place`, where the last option wins


def unwrapped(text: str) -> str:
    """Return the URL without the spaces, the quotes and the `NAME=` that were copied with it."""
    text = _unquoted(text.strip())
    if (lead := _LEAD.match(text)) and not as_libpq_reads(text):
        text = _unquoted(text[lead.end() :])
    return text


def _unquoted(text: str) -> str:
    quoted = _QUOTED.fullmatch(text)
    return quoted[2].strip() if quoted else text


def scheme_of(url: str) -> str:
    """Return the scheme in lower case, such as `jdbc:postgresql`, or "" if there is none."""
    found = re.match(rf"({_SCHEME})://", url, re.IGNORECASE)
    return found[1].lower() if found else ""


def as_libpq_reads(url: str) -> dict[str, str]:
    """Return the parameters of a URL that libpq understands as it is, or else {}."""
    try:
        parts = {name: str(value) for name, value in conninfo_to_dict(url).items()}
    except psycopg.ProgrammingError, UnicodeError:
        return {}
    return {} if is_torn(parts) or "@" in parts.get("dbname", "") else parts


def is_torn(parameters: Mapping[str, str]) -> bool:
    """Return whether a part of the password may have been taken for a parameter that messages show."""
    # `options` may set a server's setting of any name.
    if any(_PASSWORD_WITHIN.search(value) for name, value in parameters.items() if name not in (*SECRETS, "options")):
        return True
    return "@" in parameters.get("host", "")[1:] or not re.fullmatch("[0-9,]*", parameters.get("port", ""))


def split(url: str, *, is_known: Callable[[str], bool]) -> Parts:
    """Split a URL, also one whose password is not encoded. `is_known` tells a parameter's name. Raises BadSyntax."""
    scheme = scheme_of(url)
    if parameters := as_libpq_reads(url):
        return Parts(scheme, parameters, [], _libpq_query(url) if scheme else _pairs_of_keywords(url))
    if not url.isprintable():
        raise BadSyntax("has a line break or an invisible character.")
    if not scheme:
        keywords = _keywords(url)
        return Parts("", {}, keywords, keywords)
    role, hosts, database, query = _sections(url.partition("://")[2])
    pairs = _pairs(query)
    if scheme.startswith("jdbc:") and not role:  # its driver decodes the parameters as those of a form
        pairs = [(name, value.replace("+", " ")) for name, value in pairs]
    elif "@" in query and not all(is_known(name) for name, _ in pairs):  # then the password may end at that @
        raise BadSyntax(_IN_DOUBT)
    user, _, password = role.partition(":")
    place = {"user": user, "password": password, **servers_in(hosts), "dbname": database}
    pairs = [(name, _decoded(value)) for name, value in pairs]
    return Parts(scheme, {name: _decoded(value) for name, value in place.items() if value}, pairs, pairs)


def _pairs(query: str) -> list[tuple[str, str]]:
    return [(unquote(name), value) for name, _, value in (pair.partition("=") for pair in query.split("&") if pair)]


def _libpq_query(url: str) -> list[tuple[str, str]]:
    """Return the options of a URL that libpq reads. Its password ends at the first @, and may have a ?."""
    query = re.sub("^[^@/]*@", "", url.partition("://")[2]).partition("?")[2]
    return [(name.strip(), unquote(value.strip())) for name, value in _pairs(query)]


def _sections(text: str) -> tuple[str, str, str, str]:
    """Return the role with its password, the hosts, the database and the query.

    The password ends at the first @ that is followed by a valid rest.
    """
    for start in (0, *(found.end() for found in re.finditer("@", text))):
        role, rest = text[:start].removesuffix("@"), _AFTER_ROLE.fullmatch(text, start)
        if rest and not re.search("[/?]", role.partition(":")[0]) and not re.search("[?&]password=", role):
            return role, rest[1], rest[2] or "", rest[3] or ""
    raise BadSyntax(MALFORMED)


def servers_in(hosts: str) -> dict[str, str]:
    """Return libpq's `host` and `port` for a list such as `db1:5432,[::1]:6432`."""
    names, ports = [], []
    for server in hosts.split(","):
        with_port = re.fullmatch(r"(\[.*\]|[^:]*):(\d*)", server)
        names.append((with_port[1] if with_port else server).strip("[]"))
        ports.append(with_port[2] if with_port else "")
    return {"host": ",".join(names)} | ({"port": ",".join(ports)} if any(ports) else {})


def _decoded(text: str) -> str:
    """Decode percent escapes. If no % begins one, the text was not encoded, and is returned as it is."""
    are_escapes = [_is_escape(run) for run in re.findall(r"(?:%[0-9A-Fa-f]{2})+|%", text)]
    if all(are_escapes):
        return unquote(text)
    if any(are_escapes):
        raise BadSyntax(_HALF_ENCODED)
    return text


def _is_escape(run: str) -> bool:
    return run != "%" and not {"\0", "\N{REPLACEMENT CHARACTER}"} & set(unquote(run))


def _keywords(text: str) -> list[tuple[str, str]]:
    if not text or "".join(one[0] for one in _KEYWORD.finditer(text)) != text:
        raise BadSyntax(MALFORMED)
    return _pairs_of_keywords(text)


def _pairs_of_keywords(text: str) -> list[tuple[str, str]]:
    return [(one[1], re.sub(r"\\(.)", r"\1", one[2] or one[3] or "")) for one in _KEYWORD.finditer(text)]


def as_url(parameters: Mapping[str, str]) -> str:
    """Return a URL that libpq reads as these parameters. Secrets among them stand in its query."""
    query = dict(parameters)
    role = f"{quote(query.pop('user'), safe='')}@" if query.get("user") else ""
    server = ""
    if re.fullmatch(r"[\w.-]+", query.get("host", "")) and "," not in query.get("port", ""):
        server = query.pop("host") + (f":{query.pop('port')}" if query.get("port") else "")
    database = quote(query.pop("dbname"), safe="") if query.get("dbname") else ""
    return f"postgresql://{role}{server}/{database}?{urlencode(query, safe='/,:', quote_via=quote)}".removesuffix("?")
