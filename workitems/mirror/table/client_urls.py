"""Translates the database URL of an application, whatever its client library, into libpq's parameters."""

import difflib
import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

import psycopg

from fencewatch.workitems.mirror.table import client_tls, url_syntax
from fencewatch.workitems.mirror.table.url_syntax import SECRETS, BadSyntax, Parts

_SEARCH_PATH_OPTION = re.compile(r"(?:-c\s*|--)search[_-]path=((?:\\.|\S)+)")
_SOCKET = re.compile(r"(/.*)/\.s\.PGSQL\.(\d+)")


@dataclass(frozen=True, kw_only=True)
class ClientUrl:
    """What a URL means. None of its sentences holds a password."""

    parameters: dict[str, str] = field(default_factory=dict, repr=False)  # libpq's
    schemas: Sequence[str] = ()  # in which to seek the table first, as SQL spells them
    notes: Sequence[str] = ()
    faults: Sequence[str] = ()  # each completes a sentence that begins with the URL's source

    def refusal(self, source: str) -> str:
        """Return all the faults as one message. `source` is the flag or the variable that gave the URL."""
        if len(self.faults) == 1:
            return f"{source} {self.faults[0]}"
        return "\n  - It ".join((f"{source} has {len(self.faults)} faults:", *self.faults))

    @property
    def has_secret(self) -> bool:
        """True if the URL has a password, of the role or of a key."""
        return any(name in self.parameters for name in SECRETS)

    @property
    def without_secrets(self) -> str:
        """A URL with the same meaning, but no password."""
        shown = {name: value for name, value in self.parameters.items() if name not in SECRETS}
        if self.schemas and not search_path_in(self.parameters):
            shown["search_path"] = ",".join(self.schemas)
        return url_syntax.as_url(shown)


def read_url(text: str) -> ClientUrl:
    """Translate a pasted URL, and collect all its faults. A URL with which libpq can connect keeps its meaning."""
    url = url_syntax.unwrapped(text)
    if wrong_scheme := _scheme_fault(url_syntax.scheme_of(url)):
        return ClientUrl(faults=[wrong_scheme])
    try:
        parts = url_syntax.split(url, is_known=_is_known)
    except BadSyntax as error:
        return ClientUrl(faults=[str(error)])
    given = _merged(parts)
    parameters = {name: _value(name, value) for name, value in given.items() if name in _libpq_names()}
    if not parameters or url_syntax.is_torn(given):
        return ClientUrl(faults=[url_syntax.MALFORMED, *_unknown(parts)])
    is_prisma = any(name in given for name in ("schema", "sslaccept", "sslidentity", *_data()["ignored"]["prisma"]))
    options = [(_libpq_name(name), _value(_libpq_name(name), value)) for name, value in parts.written]
    tls = client_tls.translate(parameters, options, written=parts.written, scheme=parts.scheme, is_prisma=is_prisma)
    notes = list(tls.notes)
    if ignored := [name for name in given if _is_ignored(name)]:
        notes.insert(0, f"Fencewatch ignores what the URL sets only for your application: {', '.join(ignored)}.")
    return ClientUrl(
        parameters=tls.parameters,
        schemas=_schemas(given) or search_path_in(parameters),
        notes=notes,
        faults=[*_unknown(parts), *_swallowed(parts), *_bad_values(given | tls.parameters), *tls.faults],
    )


def search_path_in(parameters: Mapping[str, str]) -> list[str]:
    """Return the schemas that libpq's parameter `options` puts on the search path."""
    paths = _SEARCH_PATH_OPTION.findall(parameters.get("options", ""))
    return _listed(re.sub(r"\\(.)", r"\1", paths[-1])) if paths else []


def _scheme_fault(scheme: str) -> str:
    if not scheme or scheme.partition("+")[0] in _data()["schemes"]:
        return ""
    if scheme.partition("+")[0] == "prisma":
        return "leads to Prisma's proxy, which only Prisma can use. Give the direct URL, which begins with postgres://."
    return f"begins with {scheme}://, but Fencewatch reads only PostgreSQL, whose URLs begin with postgresql://."


def _merged(parts: Parts) -> dict[str, str]:
    """Return all that the URL gives, by libpq's names where it has them. The query overrides the rest."""
    given = parts.place | {_libpq_name(name): value for name, value in parts.query}
    if "+" in parts.scheme and (hosts := [value for name, value in parts.query if name == "host"]):
        given |= url_syntax.servers_in(",".join(hosts))  # SQLAlchemy repeats host=name:port for each server
    # Ecto prefers a socket to the socket's directory, and that to the host.
    if socket := _SOCKET.fullmatch(given.get("socket", "")):
        given |= {"host": socket[1], "port": socket[2]}
    elif given.get("socket_dir"):
        given["host"] = given["socket_dir"]
    return given


def _libpq_name(name: str) -> str:
    return str(_data()["renamed"].get(name, name))


def _value(name: str, value: str) -> str:
    if name in _data()["choices"]:
        plain = value.lower().replace("_", "-")
        return str(_data()["values"].get(name, {}).get(plain, plain))
    if name == "options" and value.startswith("-c+"):  # many libraries encode a space as +, which libpq keeps
        return value.replace("+", " ")
    return value


def _schemas(given: Mapping[str, str]) -> list[str]:
    if path := next((given[name] for name in _data()["search_paths"] if given.get(name)), ""):
        return _listed(path)
    return ['"' + given["schema"].replace('"', '""') + '"'] if given.get("schema") else []


def _listed(search_path: str) -> list[str]:
    return re.findall(r'"(?:[^"]|"")+"|[^\s,"\']+', search_path)


def _unknown(parts: Parts) -> Iterator[str]:
    """Yield a fault for each unknown parameter. One that may be the end of a password is named by its position."""
    follows_secret = False
    for number, (name, _) in enumerate(parts.query, start=1):
        if _is_known(name):
            follows_secret = follows_secret or name in SECRETS
        elif follows_secret:
            how = "write & as %26" if parts.scheme else "put the password in single quotes"
            yield f"has an unknown parameter at position {number}. Remove it. If it is a part of the password, {how}."
        elif similar := difflib.get_close_matches(name.lower(), sorted(_known_names()), n=1, cutoff=0.8):
            yield f"has the unknown parameter {name}. Remove it, or write {similar[0]}."
        else:
            yield f"has the unknown parameter {name}. Remove it."


def _swallowed(parts: Parts) -> Iterator[str]:
    """Yield a fault for a parameter that was appended by a second ?. It would be lost with the value that holds it."""
    for name, value in parts.query:
        if _is_known(name) and name not in SECRETS and re.search(r"\?\w+=", value):
            yield f"has a second ? after {name}. Write & between parameters."


def _bad_values(parameters: Mapping[str, str]) -> Iterator[str]:
    for name, choices in _data()["choices"].items():
        if parameters.get(name) and parameters[name] not in choices:
            yield f"has an unknown value for {name}. Write one of {', '.join(choices)}."
    if any(len(port) > 5 or not 0 < int(port) < 2**16 for port in parameters.get("port", "").split(",") if port):
        yield "has a port that is not between 1 and 65535."
    if not re.fullmatch(r"\s*[+-]?\d+(\.\d*)?\s*", parameters.get("connect_timeout", "0")):
        yield "has a connect_timeout that is no number of seconds."
    if "socket" in parameters and not _SOCKET.fullmatch(parameters["socket"]):
        yield "has a socket whose name is not .s.PGSQL.PORT. Name the directory of PostgreSQL's socket in socket_dir."
    if parameters.get("password") == "[YOUR-PASSWORD]":
        yield "still has Supabase's placeholder for the password. Replace it, with its brackets."


def _is_ignored(name: str) -> bool:
    return re.sub(r"\[[\w.]+\]$", "[]", name) in _ignored_names()


def _is_known(name: str) -> bool:
    return name in _known_names() or _is_ignored(name)


@cache
def _data() -> dict[str, Any]:
    return tomllib.loads(Path(__file__).with_name("client_options.toml").read_text())


@cache
def _libpq_names() -> frozenset[str]:
    return frozenset(option.keyword.decode() for option in psycopg.pq.Conninfo.parse(b""))


@cache
def _ignored_names() -> frozenset[str]:
    return frozenset(name for names in _data()["ignored"].values() for name in names)


@cache
def _known_names() -> frozenset[str]:
    others = {"schema", "socket", "socket_dir", *_data()["search_paths"], *_data()["renamed"], *client_tls.NAMES}
    return _libpq_names() | _ignored_names() | others
