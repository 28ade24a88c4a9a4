"""Templates in a TOML file of job types: `${VARIABLE}` is an environment variable, `{name}` a value of a row."""

import os
import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Self
from urllib.parse import quote, unquote

from fencewatch.workitems.features.foreign.toml_file import Table

_MARK = re.compile(r"(\$?\{[^{}]*\}|[{}])")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,99}")
_COLUMN = re.compile(r"[^\W\d]\w{0,62}(\.[\w-]{1,100}){0,10}")  # with dots, a path in its JSON
_ABSOLUTE = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:/|[/\\]")

type Identifiers = Mapping[str, str]
type Allowed = Collection[str] | None  # the valid placeholders; None: any column


class NotSent(Exception):
    """A request was not sent, because an item's identifier is unsafe in it, like `../` in a URL. It is never quoted."""


@dataclass(frozen=True)
class Template:
    """A parsed template, such as a URL with `{operation_id}` in it. Literal `texts` alternate with `placeholders`."""

    texts: tuple[str, ...] = field(repr=False)  # with environment variables already expanded
    placeholders: tuple[str, ...]

    @classmethod
    def read(cls, table: Table, key: str, allowed: Allowed = (), *, has_braces: bool = False) -> Self:
        """Parse the template at `key` in a TOML section. With `has_braces`, other braces are text. Raises BadFile."""
        texts, placeholders = [""], []
        for place, part in enumerate(_MARK.split(table.text(key, maximum=2_000).strip())):
            if place % 2 == 0:
                texts[-1] += part
            elif part.startswith("$"):
                texts[-1] += _variable(table, key, part[2:-1])  # braces in the variable's value are literal
            elif is_allowed(part[1:-1], allowed):
                placeholders.append(part[1:-1])
                texts.append("")
            elif has_braces:
                texts[-1] += part
            else:
                shown = f"the placeholder {part}" if _NAME.fullmatch(part[1:-1]) else "a brace that is no placeholder"
                names = "".join(f"{{{name}}}, " for name in names_of(allowed))
                table.refuse(key, f"has {shown}. It may have {names}${{VARIABLE}} and no others.")
        return cls(tuple(texts), tuple(placeholders))

    def fill(self, write: Callable[[str, str], str]) -> str:
        """Render the template. `write(name, text_so_far)` returns the value of each placeholder."""
        text = self.texts[0]
        for name, after in zip(self.placeholders, self.texts[1:], strict=True):
            text += write(name, text) + after
        return text

    def text(self, identifiers: Identifiers) -> str:
        """Render the template without any escaping."""
        return self.fill(lambda name, _: identifiers[name])

    def require_plain_in_quotes(self, identifiers: Identifiers) -> None:
        """Raise NotSent if a value could end the quotes of a search language, as in `ref:'{operation_id}'`."""
        has_quotes = re.search("['\"]", unquote("".join(self.texts)))
        for name in self.placeholders:
            if has_quotes and re.search(r"""['"\\]""", identifiers[name]):
                raise NotSent(f"{name} has a quote or a backslash, which would change the search")

    def url(self, identifiers: Identifiers) -> str:
        """Fill this URL template with percent-encoded identifiers; `payload_ref` keeps its slashes. Raises NotSent."""

        def write(name: str, before: str) -> str:
            value = identifiers[name]
            if "?" in before:
                return quote(value, safe="")
            if name != "payload_ref":
                return quote(_in_path(value, name), safe="")
            return quote(_below(unquote(value[len(before) :]) if value.startswith(before) else value))

        self.require_plain_in_quotes(identifiers)
        return self.fill(write)

    def object_url(self, identifiers: Identifiers) -> str:
        """Render `s3://bucket/key`. Object keys are not URLs, so nothing is escaped. Raises NotSent."""

        def write(name: str, before: str) -> str:
            value = identifiers[name]
            if name == "payload_ref":
                return _below(value.removeprefix(before))
            if "/" in value:
                raise NotSent(f"{name} has a slash, which would lead into another folder")
            return _in_path(value, name)

        return self.fill(write)

    def header(self, identifiers: Identifiers) -> str:
        """Render a header value. Raises NotSent unless it is printable ASCII without surrounding spaces."""
        value = self.text(identifiers)
        if not (value.isascii() and value.isprintable() and value == value.strip()):
            raise NotSent("an identifier has characters that a header cannot hold")
        return value

    def ends_with(self, name: str) -> bool:
        """Return whether the placeholder `name` is in the last segment of this URL's path, as in /refunds/{name}.json."""
        path = self.fill(lambda placeholder, _: "\0" if placeholder == name else "x").partition("?")[0]
        return "\0" in path.rstrip("/").rpartition("/")[2]

    def has_slash_in_path(self, identifiers: Identifiers) -> bool:
        """Return whether any of an item's `identifiers` that this template puts in a URL's path contains a slash."""
        return any(
            "/" in identifiers[name] and "?" not in "".join(self.texts[: place + 1])
            for place, name in enumerate(self.placeholders)
        )


def is_allowed(name: str, allowed: Allowed) -> bool:
    """Return whether `name` is a valid placeholder."""
    return bool(_COLUMN.fullmatch(name)) if allowed is None else name in allowed


def names_of(allowed: Allowed) -> Collection[str]:
    """Return the valid placeholders, for a message."""
    return ("tenant_id", "operation_id", "any_column") if allowed is None else allowed


def _variable(table: Table, key: str, name: str) -> str:
    if not _NAME.fullmatch(name):
        table.refuse(key, "has a ${…} without the name of an environment variable.")
    value = os.environ.get(name, "").strip()
    if not value:
        table.refuse(key, f"needs the environment variable {name}, which is not set.")
    if not value.isprintable():
        table.refuse(key, f"needs the environment variable {name} to be one line of text.")
    return value


def _in_path(value: str, name: str) -> str:
    # Escaping is not enough: many servers and proxies decode %2E and %2F first, and then resolve the path.
    parts = {part.partition(";")[0] for part in re.split(r"[/\\]", unquote(unquote(value)))}
    if not value or parts & {".", ".."}:
        raise NotSent(f"{name} would lead out of the declared path")
    return value


def _below(reference: str) -> str:
    if _ABSOLUTE.match(reference):
        raise NotSent("payload_ref names another place than the declared one")
    return _in_path(reference, "payload_ref")
