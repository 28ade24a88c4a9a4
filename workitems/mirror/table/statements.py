"""A statement of a write that one SET list cannot do (docs/reference/profiles.md#lists-of-statements)."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple, Self

from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.sql_text import BadSql

OWN_ROW = "t"
MOST_STATEMENTS = 10
_NAME = r'(?:"(?:[^"]|"")+"|[^\s."(),]+)'
_START = re.compile(
    rf"(?P<command>INSERT(?= INTO )|UPDATE|DELETE(?= FROM ))(?: INTO| FROM)? (?P<table>{_NAME}(?:\.{_NAME})?)"
    rf"(?: AS)?(?P<alias> (?!(?:SET|WHERE|VALUES|SELECT|DEFAULT|WITH|OVERRIDING|USING|RETURNING)\b){_NAME})?"
    r" ?(?P<rest>.*)",
    re.IGNORECASE | re.DOTALL,
)
_FORMS = {
    "UPDATE": "UPDATE t SET …, or UPDATE table SET … WHERE …",
    "DELETE": "DELETE FROM t, or DELETE FROM table WHERE …",
}


class _Parts(NamedTuple):
    command: str  # INSERT, UPDATE or DELETE
    table: str  # as it is written
    alias: str  # with a space before it, or ""
    body: str  # an UPDATE's SET list, or all that follows an INSERT's table
    where: str


@dataclass(frozen=True)
class Statement:
    """An INSERT, UPDATE or DELETE that must change one row. It is skipped unless `when`, if it has one, is true."""

    sql: str
    when: str = ""

    @classmethod
    def parse(cls, sql: str, when: str = "") -> Self:
        """Return the statement on one line, and without its comments. Raises BadSql."""
        text = sql_text.one_line(sql.strip().removesuffix(";"))
        _parts_of(text)
        try:
            return cls(text, when and sql_text.expression(when))
        except BadSql as error:
            raise BadSql(f"has a `when` that {error}") from None

    @cached_property
    def _parts(self) -> _Parts:
        return _parts_of(self.sql)

    @property
    def command(self) -> str:
        """INSERT, UPDATE or DELETE."""
        return self._parts.command

    @property
    def table(self) -> str:
        """The table that it changes, as it is written, or `OWN_ROW`."""
        return self._parts.table

    @property
    def is_of_own_row(self) -> bool:
        """True if it changes the row that the profile reads."""
        return self.table == OWN_ROW

    @property
    def removes_row(self) -> bool:
        """True if it deletes the row that the profile reads."""
        return self.is_of_own_row and self.command == "DELETE"

    @property
    def set_list(self) -> str:
        """The SET list of an UPDATE, or else ""."""
        return self._parts.body if self.command == "UPDATE" else ""

    def texts(self, *, table: str, key: str) -> tuple[str, str]:
        """Return the query that locks its rows, or "" if it needs none, and then the statement to run.

        `table` is the profile's, and `key` the condition for its row `t`. Both texts use all parameters of `key`.
        """
        command, target, alias, body, where = self._parts
        if self.is_of_own_row:
            target, alias, where = table, f" {OWN_ROW}", key
        own = f"{table} {OWN_ROW} WHERE {key}"
        # The server cannot tell the type of a parameter that a statement does not use.
        start = f"WITH fencewatch_row AS (SELECT FROM {own}) "

        def bound(sql: str) -> str:
            if self.is_of_own_row:
                return sql
            return sql_text.with_columns(sql, lambda column: f"(SELECT {OWN_ROW}.{column} FROM {own})")

        if command == "INSERT":
            return "", f"{start}INSERT INTO {target}{alias and f' AS{alias}'} {bound(body)}"
        rows = f"WHERE ({bound(where)})"
        lock = f"{start}SELECT FROM {target}{alias} {rows} FOR {'UPDATE' if command == 'DELETE' else 'NO KEY UPDATE'} NOWAIT"
        if command == "DELETE":
            return lock, f"{start}DELETE FROM {target}{alias} {rows}"
        return "" if self.is_of_own_row else lock, f"{start}UPDATE {target}{alias} SET {bound(body)} {rows}"


type Write = str | tuple[Statement, ...]
"""A value of a profile's `[write]`: a SET list, or a list of statements."""


def statements_of(write: Write) -> Sequence[Statement]:
    """Return a write's statements. A SET list has none."""
    return () if isinstance(write, str) else write


def set_lists_of(write: Write) -> list[str]:
    """Return the SET lists that a write applies to the profile's own row."""
    return [write] if isinstance(write, str) else [one.set_list for one in write if one.is_of_own_row and one.set_list]


def text_of(write: Write) -> str:
    """Return all SQL of a write, for people to read."""
    if isinstance(write, str):
        return write
    return "; ".join(f"when {one.when}: {one.sql}" if one.when else one.sql for one in write)


def _parts_of(text: str) -> _Parts:
    found = _START.fullmatch(text)
    if not found:
        raise BadSql("must begin with INSERT INTO, UPDATE or DELETE FROM, and a table")
    command, table, alias, rest = found["command"].upper(), found["table"], found["alias"] or "", found["rest"]
    is_own = sql_text.name_of(table) == OWN_ROW
    if sql_text.name_of(alias.strip()) == OWN_ROW or (is_own and (alias or command == "INSERT")):
        raise BadSql("may use t only for the profile's own row, as in UPDATE t SET … and DELETE FROM t")
    if command == "INSERT":
        if sql_text.clauses(rest, ("update",))[1]:
            raise BadSql("would wait for the lock of a row. Write an INSERT and an UPDATE, each with its `when`")
        return _Parts(command, table, alias, rest, "")
    first, clauses = sql_text.clauses(rest, ("set", "where", "from", "using", "returning"))
    expected = ["set"] if command == "UPDATE" else []
    if first or [word for word, _ in clauses] != (expected if is_own else [*expected, "where"]):
        raise BadSql(f"must have the form {_FORMS[command]}. For other tables' values, use subqueries")
    texts = dict(clauses)
    body = sql_text.set_list(texts["set"]) if "set" in texts else ""
    return _Parts(
        command, OWN_ROW if is_own else table, alias, body, "" if is_own else sql_text.expression(texts["where"])
    )
