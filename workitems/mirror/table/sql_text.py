"""Checks that a value of a profile is one expression, SET list or statement, so that it cannot alter the SQL around it."""

import re
from collections.abc import Callable, Collection, Iterator, Mapping

from psycopg import sql

_LETTER = r"[A-Za-z_]|[^\x00-\x7f\s]"  # as in PostgreSQL, but a pasted no-break space is a space
_NAME = rf"(?:{_LETTER})(?:{_LETTER}|[0-9])*+"
_WORD = rf"{_NAME}(?:{_LETTER}|[0-9$])*+"
_PIECE = re.compile(
    r"(?P<space>\s++|--[^\n\r]*+|/\*(?:(?!/\*|\*/).)*+\*/)"
    r"|[eE]'(?:[^'\\]|\\.|'')*+'|'(?:[^']|'')*+'"
    rf"|(?P<tag>\$(?:{_NAME})?\$).*?(?P=tag)"
    r'|"(?:[^"]|"")++"'
    r"""|(?P<open>[eE]?'|"|/\*|[$;\x00])"""
    rf"|{_WORD}|.",
    re.DOTALL,
)
_NOT_CLOSED = {";": "has a semicolon", "$": "has a parameter, or a $ quote that is not closed", "\x00": "has a NUL"}
_CLOCKS = r"(pg_catalog\.)?(now|(transaction|statement|clock)_timestamp) ?\( ?\)|current_timestamp\b(\(\d\))?"
_SOON = "(clock_timestamp() + interval '1 second')"


class BadSql(ValueError):
    """A text is not exactly one expression or SET list. The message has no subject, as in "has a semicolon"."""


def literal(text: str) -> str:
    """Return `text` as an SQL string."""
    return sql.Literal(text).as_string().strip()


def expression(text: str) -> str:
    """Return one expression on one line, without its comments. Raises BadSql."""
    first, *others = _between_commas(text)
    if others:
        raise BadSql("must be one expression, but has a comma outside all brackets")
    return "".join(first).strip()


def assignments(text: str) -> dict[str, str]:
    """Return the expressions of a SET list, by the name of the column that each sets. Raises BadSql."""
    found = {}
    for pieces in _between_commas(text):
        target, equals, *rest = [piece for piece in pieces if piece != " "] + [""]
        if equals != "=" or not any(rest) or not (column := name_of(target)):
            raise BadSql(
                "must have the form column = value, column = value, without SET and without t. before a column"
            )
        if column in found:
            raise BadSql(f"sets {column} twice")
        found[column] = "".join(pieces[pieces.index("=") + 1 :]).strip()
    return found


def set_list(text: str) -> str:
    """Return a SET list with each value in brackets, so that none can add a clause to the UPDATE. Raises BadSql."""
    return ", ".join(
        f"{sql.Identifier(column).as_string()} = {value if value.upper() == 'DEFAULT' else f'({value})'}"
        for column, value in assignments(text).items()
    )


def one_line(text: str) -> str:
    """Return a statement on one line, without its comments. Raises BadSql."""
    return ", ".join("".join(pieces).strip() for pieces in _between_commas(text))


def clauses(text: str, keywords: Collection[str]) -> tuple[str, list[tuple[str, str]]]:
    """Split SQL at these keywords, where they are outside brackets. Return the start, and each with its text."""
    found: list[tuple[str, list[str]]] = [("", [])]
    depth, last = 0, ""
    for piece in _pieces(text):
        depth += (piece in ("(", "[")) - (piece in (")", "]"))
        if not depth and piece.lower() in keywords and last not in ("distinct", "."):  # as in IS DISTINCT FROM
            found.append((piece.lower(), []))
        else:
            found[-1][1].append(piece)
        last = last if piece == " " else piece.lower()
    (_, start), *others = [(keyword, "".join(pieces).strip()) for keyword, pieces in found]
    return start, others


def with_columns(text: str, replace: Callable[[str], str]) -> str:
    """Return SQL with `replace(column)` in place of each `t.column`."""
    pieces = list(_pieces(text))
    for at in reversed(range(len(pieces) - 2)):
        is_qualified = at > 0 and pieces[at - 1] == "."
        if name_of(pieces[at]) == "t" and pieces[at + 1] == "." and name_of(pieces[at + 2]) and not is_qualified:
            pieces[at : at + 3] = [replace(pieces[at + 2]), "", ""]
    return "".join(pieces)


def name_of(piece: str) -> str:
    """Return the name that an identifier stands for, or "" if `piece` is something else."""
    if re.fullmatch(r'"(?:[^"]|"")+"', piece):
        return piece[1:-1].replace('""', '"')
    return piece.encode().lower().decode() if re.fullmatch(_WORD, piece) else ""


def names_in(text: str) -> set[str]:
    """Return the identifiers and keywords of an expression or a list."""
    return set(map(name_of, _pieces(text))) - {""}


def without_alias(text: str) -> str:
    """Return an expression without `t.` before its columns, as an index needs it."""
    return _replaced(text, r"t\.", "")


def a_moment_later(text: str) -> str:
    """Return an expression as the next transaction would evaluate it.

    now() is constant within a transaction, so `run_at < now()` is false after `run_at = now()`. One second is added for
    columns that round their times.
    """
    return with_clock(text, _SOON)


def with_clock(text: str, clock: str) -> str:
    """Return an expression with the SQL `clock` in place of now() and its synonyms."""
    return _replaced(_replaced(text, _CLOCKS, clock), r"localtimestamp\b(\(\d\))?", f"{clock}::timestamp")


def with_definitions(text: str, definitions: Mapping[str, str]) -> str:
    """Return SQL with each `$name` replaced by the expression that `definitions` has for it, in brackets."""
    for name, definition in definitions.items():
        if f"${name}" in text:
            text = _replaced(text, rf"\${name}(?![\w$])", f"({definition})")
    return text


def _replaced(text: str, pattern: str, by: str) -> str:
    """Replace each match that begins at a token, and so is outside strings and names."""
    wanted = re.compile(pattern, re.IGNORECASE)
    parts, at = [], 0
    while piece := _PIECE.match(text, at):
        found = wanted.match(text, at)
        parts.append(by if found else piece[0])
        at = (found or piece).end()
    return "".join(parts)


def _pieces(text: str) -> Iterator[str]:
    for piece in _PIECE.finditer(text):
        if piece["open"]:
            raise BadSql(_NOT_CLOSED.get(piece[0], f"has a {piece[0].lstrip('eE')} that is not closed"))
        yield " " if piece["space"] else piece[0]


def _between_commas(text: str) -> list[list[str]]:
    parts: list[list[str]] = [[]]
    depth = 0
    for piece in _pieces(text):
        depth += (piece in ("(", "[")) - (piece in (")", "]"))
        if depth < 0:
            raise BadSql("closes a bracket that is not open")
        if piece == "," and not depth:
            parts.append([])
        elif piece != " " or parts[-1][-1:] not in ([], [" "]):
            parts[-1].append(piece)
    if depth:
        raise BadSql("has a bracket that is not closed")
    if parts == [[]]:
        raise BadSql("is empty")
    return parts
