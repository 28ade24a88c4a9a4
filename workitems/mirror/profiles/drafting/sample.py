"""Runs queries on the rows of a table of any size in bounded time, by sampling a large table."""

import contextlib
from collections.abc import Mapping
from typing import Any

import psycopg

from fencewatch.workitems.mirror.table.catalog import Relation
from fencewatch.workitems.mirror.table.connection import Reads

WHOLE_PAGES, SAMPLE_PAGES, FIRST_ROWS = 25_000, 1_000, 5_000
_PAGES = """
SELECT (coalesce((SELECT sum(pg_relation_size(relid)) FROM pg_partition_tree($1::bigint::oid)),
                 pg_relation_size($1::bigint::oid)) / current_setting('block_size')::int)::bigint
"""


class Sample:
    """All rows of a small table. For a large or slow table, pages from all over it plus its last pages."""

    def __init__(self, source: Reads, relation: Relation, settings: Mapping[str, str]) -> None:
        self._source, self._settings, self._name = source, settings, relation.name
        ((pages,),) = source.read(_PAGES, [relation.oid])
        self._ways = [relation.name] if pages <= WHOLE_PAGES else []
        if pages > SAMPLE_PAGES:
            rows = f"SELECT * FROM {relation.name}"
            spread = f"{rows} TABLESAMPLE SYSTEM ({100 * SAMPLE_PAGES / pages}) REPEATABLE (0)"
            end = f"'({pages - SAMPLE_PAGES // 4},0)'"  # unfinished rows are mostly the newest
            self._ways.append(f"({spread} WHERE ctid < {end} UNION ALL {rows} WHERE ctid >= {end})")
        self._ways.append(f"(SELECT * FROM {relation.name} LIMIT {FIRST_ROWS})")

    @property
    def is_whole(self) -> bool:
        """True if every answer so far was about all rows."""
        return self._name in self._ways

    def select(self, values: str, clauses: str = "") -> list[Any]:
        """Run a SELECT on the rows `t`. Return no rows if even the smallest sample is too slow."""
        while self._ways:
            with contextlib.suppress(psycopg.errors.QueryCanceled):
                return self._source.read(f"SELECT {values} FROM {self._ways[0]} t {clauses}", (), self._settings)
            del self._ways[0]
        return []

    def value(self, aggregate: str) -> Any:
        """Return one aggregate of the rows, or None."""
        return next((value for (value,) in self.select(aggregate)), None)
