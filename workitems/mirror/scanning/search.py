"""Searches the team's table for an operation id, or for a text in the payloads, a stretch at a time.

The text is only ever a parameter. An error's message may quote it, so callers must not show or log one.
"""

import re
import time
import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import psycopg

from fencewatch.workitems.mirror.scanning.limits import Listing, Pair
from fencewatch.workitems.mirror.scanning.scan import job_type_of
from fencewatch.workitems.mirror.scanning.spellings import is_storable, pattern_for
from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.catalog import Column
from fencewatch.workitems.mirror.table.connection import LONGEST_SECONDS, CannotWatch, Reads, is_of_rows
from fencewatch.workitems.mirror.table.rows import BY_PAGES, has_identity
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.table.walk import Extent, Place, Walk, at_places, time_limits, written_since
from fencewatch.workitems.states import LEGACY

STRETCH_SECONDS = 1.0  # no statement begins after this time, or takes longer
STATEMENT_SECONDS = 0.25  # what a statement of the walk should take
EXCERPT, BEFORE_MATCH = 300, 100  # characters
_LARGEST_INTEGER = {"smallint": 2**15, "integer": 2**31, "bigint": 2**63}
_SEPARATOR = "\x01"  # between a tenant and a job type


class Match(NamedTuple):
    """A row that a search has found."""

    key: list[str]
    tenant_id: str
    operation_id: str
    state: str | None  # None if it is not understood
    job_type: str | None
    updated_at: float | None  # in Unix seconds
    excerpt: str | None  # of its payload, around the text


@dataclass(frozen=True, kw_only=True, repr=False)
class Wanted:
    """The texts of a search, and the tenants and job types to which it is limited."""

    texts: Sequence[str]  # a row matches if one of them is its operation id, or with `in_payloads`, is in its payload
    in_payloads: bool
    tenants: Sequence[str] | None  # None means all
    barred_types: Sequence[str] = ()
    barred_pairs: Sequence[Pair] = ()  # job types that are barred only in a tenant


@dataclass(kw_only=True)
class Position:
    """How far a search has come. It first searches the unfinished rows, and then the others, from the table's end."""

    extent: Extent | None = None  # when the search began
    is_at_finished: bool = False
    walk: Walk | None = None  # None while one statement is tried for all rows of that kind
    pages: int = 0  # of the walk
    after: list[str] | None = None  # the key of the last match, if the rows that were read last have more
    is_over: bool = False
    has_skipped: bool = False  # a row that the user may see could not be read

    def begin_again(self) -> None:
        """Go back to where a search begins."""
        vars(self).update(vars(Position()))

    @property
    def share(self) -> float:
        """The part of the finished rows that was searched."""
        return self.walk.share_of(self.pages) if self.walk and self.is_at_finished else 0.0


@dataclass(kw_only=True, repr=False)
class TableSearch:
    """One stretch of a search. It moves `position` on."""

    source: Reads
    table: Table
    listing: Listing
    wanted: Wanted
    position: Position
    _matches: list[Match] = field(default_factory=list)
    _texts: list[str] = field(default_factory=list)  # the ids that are sent, or the one regular expression
    _payload: str = ""  # the SQL for a row's payload as text

    def run(self, *, most: int) -> list[Match]:
        """Return up to `most` further matches. Raises CannotWatch or psycopg.Error."""
        position, ends_at = self.position, time.monotonic() + STRETCH_SECONDS
        if not self.wanted.in_payloads and not self._ids:
            position.is_over = True
            return []
        extent = Extent.of(self.source, self.table)
        if position.extent and position.extent.files != extent.files:
            position.begin_again()  # the table was rewritten, so its rows have moved
        position.extent = position.extent or extent
        self._texts = [self._pattern()] if self.wanted.in_payloads else self._ids
        while not position.is_over and len(self._matches) < most:
            self._read_next(extent, most=most - len(self._matches))
            if time.monotonic() >= ends_at:
                break
        return self._matches

    def _read_next(self, extent: Extent, *, most: int) -> None:
        position, walk = self.position, self.position.walk
        rows = self._read_part(walk, most) if walk else self._read_at_once(most)
        if rows is not None:
            for key, tenant_id, *values, excerpt in rows[:most]:
                if tenant_id is None:
                    position.has_skipped = True
                else:
                    self._matches.append(Match._make((key, tenant_id, *values, _excerpt(*excerpt))))
            position.after = rows[most - 1][0] if len(rows) > most else None
            if position.after:
                return
            if walk:
                walk.advance(seconds=STATEMENT_SECONDS, round_trip=extent.round_trip)
        elif not walk:  # one statement is too slow, or a row makes it fail
            self._begin_walk()
            return
        if walk and not walk.is_over:
            return
        if position.is_at_finished or (not walk and self._asks_all_at_once):
            position.is_over = True
        else:
            position.is_at_finished = True
            self._begin_walk()

    def _begin_walk(self) -> None:
        extent, position = Extent.of(self.source, self.table), self.position
        position.walk, position.pages, position.after = Walk.over(extent), extent.pages, None

    @property
    def _asks_all_at_once(self) -> bool:
        """True if the first statement covers finished rows too: an index may find an id, and a view has no pages."""
        return self.table.is_view or not self.wanted.in_payloads

    def _read_at_once(self, most: int) -> list[Any] | None:
        table, rows = self.table, "true" if self._asks_all_at_once else self.table.unfinished
        if not self.wanted.in_payloads and (column := self._id_column):
            rows = f"t.{column.quoted} = ANY ($1::text[]::{column.type}[]){self._leading_values(column)}"
        seconds = LONGEST_SECONDS if table.is_view else STRETCH_SECONDS
        try:
            return self.source.read(self._statement(rows, most), self._values, time_limits(seconds) | table.settings)
        except psycopg.Error as error:
            if table.is_view and isinstance(error, psycopg.errors.QueryCanceled):
                raise CannotWatch(
                    f"The view takes over {seconds} seconds to read. Attach the table under it."
                ) from None
            if table.is_view or not is_of_rows(error):
                raise
        return None

    def _read_part(self, walk: Walk, most: int) -> list[Any] | None:
        assert self.position.extent is not None
        rows = f"({self.table.unfinished}) IS TRUE"
        if self.position.is_at_finished:  # a row that was written since may have moved past the first walk
            rows = f"(NOT {rows} OR {written_since(self.position.extent.oldest_xid)})"
        settings = time_limits(STRETCH_SECONDS) | self.table.settings
        found = walk.read(
            self.source, self.table, lambda part: self._statement(f"{part} AND {rows}", most), self._values, settings
        )
        if found is None:
            self.position.after = None
        while walk.skipped:
            self.position.has_skipped |= self._may_see(walk.skipped.pop(), settings)
        return found

    def _may_see(self, place: Place, settings: dict[str, str]) -> bool:
        """Return whether the user may see a row that cannot be read. Without a tenant, it is for users of all."""
        if self.wanted.tenants is None:
            return True
        statement = f"SELECT FROM {self.table.name} t WHERE {at_places([place])} AND {self._of_tenants('$1')}"
        try:
            return bool(self.source.read(statement, [list(self.wanted.tenants)], BY_PAGES | settings))
        except psycopg.Error as error:
            if not is_of_rows(error):
                raise
        return False

    @property
    def _values(self) -> list[Any]:
        wanted = self.wanted
        return [
            self._texts,
            None if wanted.tenants is None else list(wanted.tenants),
            list(self.listing.job_types),
            list(wanted.barred_types),
            [_SEPARATOR.join(pair) for pair in wanted.barred_pairs],
            self.position.after,
        ]

    def _statement(self, rows: str, most: int) -> str:
        """Return the query for the matches among `rows`. The CASE keeps the text away from rows that are barred.

        A row whose ids cannot be an item's gets none.
        """
        table, value = self.table, self.table.values
        named = job_type_of(table, self.listing.prefixes)
        job_type = f"""CASE WHEN {named} COLLATE "C" = ANY ($3::text[]) THEN {named} ELSE '{LEGACY}' END COLLATE "C" """
        pair = f"""concat({value["tenant_id"]} COLLATE "C", chr({ord(_SEPARATOR)}), {job_type})"""
        is_open = f"""
    ($2::text[] IS NULL OR {self._of_tenants("$2")})
    AND (cardinality($4::text[]) = 0 OR {job_type} <> ALL ($4::text[]))
    AND (cardinality($5::text[]) = 0 OR {pair} <> ALL ($5::text[]))"""
        if self.wanted.in_payloads:
            is_match = f"{self._payload} ~ ($1::text[])[1]"
            place = f"strpos({self._payload}, substring({self._payload}, ($1::text[])[1]))"
            start = f"greatest(1, {place} - {BEFORE_MATCH})"
            start = f"CASE WHEN length({self._payload}) > {EXCERPT} THEN {start} ELSE 1 END"
            excerpt = f"ARRAY[({start})::text, substr({self._payload}, {start}, {EXCERPT + 1})]"
        else:
            is_match, excerpt = f"""{value["operation_id"]} COLLATE "C" = ANY ($1::text[])""", "ARRAY['1', NULL]"
        has_key = has_identity(value["tenant_id"], value["operation_id"])
        ids = ", ".join(f"CASE WHEN {has_key} THEN {value[name]} END" for name in ("tenant_id", "operation_id"))
        key = f"ARRAY[{', '.join(f't.{one.quoted}::text COLLATE "C"' for one in table.key)}]"
        return f"""
SELECT *
  FROM (SELECT {key} AS key, {ids}, {value["state"]}, {named}, {value["updated_at"]}, {excerpt}
          FROM {table.name} t
         WHERE ({rows}) AND CASE WHEN {is_open} THEN {is_match} END
        OFFSET 0) r
 WHERE $6::text[] IS NULL OR key > $6::text[]
 ORDER BY key
 LIMIT {most + 1}
"""

    def _of_tenants(self, parameter: str) -> str:
        return f"""{self.table.values["tenant_id"]} COLLATE "C" = ANY ({parameter}::text[])"""

    def _pattern(self) -> str:
        """Return the regular expression for the text, and set the SQL for the payload that it is matched with."""
        table, sql = self.table, self.table.profile.read["payload"]
        value = f"SELECT coalesce(({sql}), NULL) FROM {table.name} t WHERE false"  # coalesce gives a domain's base type
        of_type = f"SELECT pg_typeof(({value})) = 'bytea'::regtype"
        ((is_bytea,),) = self.source.read(of_type, (), table.settings)
        self._payload = (f"encode({sql}, 'escape')" if is_bytea else f"({sql})::text") + ' COLLATE "C"'
        return pattern_for(self.wanted.texts, encoding=table.relation.encoding, is_bytea=is_bytea)

    @property
    def _id_column(self) -> Column | None:
        """The column that holds the operation id, if the id is no expression, and has a type whose syntax is known."""
        read, key = self.table.profile.read, self.table.key
        name = key[0].name if len(key) == 1 else ""
        if "operation_id" in read:
            name = sql_text.name_of(sql_text.without_alias(read["operation_id"]).removesuffix("::text"))
        column = self.table.relation.columns.get(name)
        is_known = column and (column.category == "S" or column.type in ("uuid", *_LARGEST_INTEGER))
        return column if is_known else None

    @property
    def _ids(self) -> list[str]:
        """The texts that can be an operation id. The team's server would log another one, with its error."""
        column, encoding = self._id_column, self.table.relation.encoding
        texts = [text for text in self.wanted.texts if is_storable(text, encoding)]
        if column and column.type == "uuid":
            return [str(uuid.UUID(text)) for text in texts if re.fullmatch(r"(?i)[0-9a-f]{8}(-?[0-9a-f]{4}){6}", text)]
        if column and (largest := _LARGEST_INTEGER.get(column.type)):
            return [text for text in texts if re.fullmatch("-?[0-9]{1,19}", text) and abs(int(text)) < largest]
        return texts

    def _leading_values(self, column: Column) -> str:
        """Return a condition with which an index finds `column` although another one comes first in it, or "".

        It lists all values of that one, by one look into the index for each. PostgreSQL 18 does so by itself.
        """
        indexes = [index for _, index in self.table.relation.indexes]
        first = next((index[0] for index in indexes if list(index[1:2]) == [column.name] and index[0]), None)
        if first is None or any(index[0] == column.name for index in indexes):
            return ""
        leading, name = self.table.relation.columns[first], self.table.name
        if not leading.is_not_null or leading.hidden_schema:
            return ""
        lowest = f"SELECT n.{leading.quoted} FROM {name} n {{}} ORDER BY 1 LIMIT 1"
        return f"""
AND t.{leading.quoted} = ANY (ARRAY(
    WITH RECURSIVE fencewatch_leading (value) AS (
        ({lowest.replace("{}", "")})
         UNION ALL
        SELECT ({lowest.replace("{}", f"WHERE n.{leading.quoted} > l.value")})
          FROM fencewatch_leading l WHERE l.value IS NOT NULL)
    SELECT value FROM fencewatch_leading))"""


def _excerpt(start: str, text: str | None) -> str | None:
    if text is None:
        return None
    return f"{'' if start == '1' else '…'}{text[:EXCERPT]}{'…' if len(text) > EXCERPT else ''}"
