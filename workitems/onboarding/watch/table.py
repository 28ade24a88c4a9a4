"""Inspects the watched table, and builds the SQL that maps its columns and states to Fencewatch's standard names."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import psycopg
from psycopg import sql

from fencewatch.workitems.onboarding.watch.source import CannotWatch, Source
from fencewatch.workitems.states import State

ONLY_TENANT = "main"  # the tenant id used for a table without a tenant column
_TEXT, _NUMBER, _TIME = "text", "a whole number", "a timestamp"
COLUMNS = {
    "tenant_id": _TEXT,
    "operation_id": _TEXT,
    "state": _TEXT,
    "lease_expires_at": _TIME,
    "updated_at": _TIME,
    "fence": _NUMBER,
    "attempts": _NUMBER,
    "max_attempts": _NUMBER,
    "lease_owner": _TEXT,
    "outcome_code": _TEXT,
    "payload_hash": _TEXT,
    "payload_ref": _TEXT,
}
_LONGEST = {"payload_ref": 2000, "outcome_code": 100}  # characters, as in Fencewatch's work table
REQUIRED = ("operation_id", "state", "lease_expires_at", "updated_at")
_TYPES = {
    _NUMBER: ("smallint", "integer", "bigint", "numeric"),
    _TIME: ("timestamp with time zone", "timestamp without time zone"),
}
# The name is parsed as an SQL identifier first. If no such table exists, it is taken literally.
_FIND = """
SELECT format('%I.%I', n.nspname, c.relname), c.relkind::text, row_security_active(c.oid),
       has_table_privilege(c.oid, 'SELECT'), current_user::text,
       (WITH RECURSIVE part (oid) AS (
            SELECT c.oid UNION SELECT i.inhrelid FROM pg_inherits i JOIN part ON i.inhparent = part.oid)
        SELECT max(pg_relation_size(part.oid)) / current_setting('block_size')::int FROM part),
       (SELECT json_agg(json_build_array(a.attname, quote_ident(a.attname), format_type(t.oid, -1), t.typcategory,
                                         a.attnotnull,
                                         ARRAY(SELECT e.enumlabel FROM pg_enum e WHERE e.enumtypid = t.oid))
                        ORDER BY a.attnum)
          FROM pg_attribute a
          JOIN pg_type d ON d.oid = a.atttypid
          JOIN pg_type t ON t.oid = coalesce(nullif(d.typbasetype, 0), d.oid)
         WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped),
       (SELECT json_agg(ARRAY(SELECT (SELECT a.attname FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum = k)
                                FROM unnest((i.indkey::int2[])[:i.indnkeyatts - 1]) k))
          FROM pg_index i
         WHERE i.indrelid = c.oid AND i.indisunique AND i.indisvalid AND i.indpred IS NULL)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.oid = coalesce(to_regclass($1), to_regclass(quote_ident($2)))
"""
_PART = r'(?:"(?:[^"]|"")+"|[^\s."]+)'


@dataclass(frozen=True, kw_only=True)
class Names:
    """The names of the watched table, its columns and its states in the user's database."""

    table: str = "work_item"
    columns: Mapping[str, str] = field(default_factory=dict)  # from Fencewatch's name to the user's
    states: Mapping[str, str] = field(default_factory=dict)  # from the user's name to Fencewatch's
    time_zone: str = ""  # for timestamps without a zone; empty means the session's


def names_of(table: str, *, columns: Sequence[str] = (), states: Sequence[str] = (), time_zone: str = "") -> Names:
    """Parse the --column and --state options of `fencewatch watch`, of the form STANDARD=YOURS. Raises CannotWatch."""
    of_columns = _pairs("--column", columns, list(COLUMNS))
    of_states = [(yours, usual) for usual, yours in _pairs("--state", states, list(State))]
    for option, pairs in (("--column", of_columns), ("--state", of_states)):
        if twice := [name for name, value in pairs if dict(pairs)[name] != value]:
            raise CannotWatch(f"{option} gives {twice[0]} two meanings. Remove one.")
    return Names(table=table, columns=dict(of_columns), states=dict(of_states), time_zone=time_zone)


def _pairs(option: str, given: Sequence[str], usual: Sequence[str]) -> list[tuple[str, str]]:
    pairs = [(word.partition("=")[0], word.partition("=")[2]) for word in given]
    for word, (name, yours) in zip(given, pairs, strict=True):
        if name not in usual or not yours:
            raise CannotWatch(f"{option} {word}: write NAME=YOURS, where NAME is one of {', '.join(usual)}.")
    return pairs


@dataclass(frozen=True)
class Column:
    """A column of the watched table. `labels` holds its values if it is an enum."""

    name: str
    quoted: str
    type: str
    category: str
    is_not_null: bool
    labels: Sequence[str]


@dataclass(frozen=True, kw_only=True)
class Table:
    """The work table that `fencewatch watch` observes. `columns` maps Fencewatch's column names to its own columns."""

    name: str  # with its schema, quoted for SQL
    pages: int  # of its largest partition
    hides_rows: bool
    columns: Mapping[str, Column]
    states: Mapping[str, str]

    @property
    def absent(self) -> list[str]:
        """The names of Fencewatch's standard work item columns that this watched table lacks."""
        return [name for name in COLUMNS if name not in self.columns]

    @property
    def key(self) -> list[Column]:
        """The columns that identify a row of this watched table: its tenant id, if it has one, and its operation id."""
        return [self.columns[name] for name in ("tenant_id", "operation_id") if name in self.columns]

    @property
    def unfinished(self) -> str:
        """The SQL condition for this table's rows that have not succeeded, used in scans and in the suggested index."""
        state = self.columns["state"]
        done = ", ".join(_literal(yours) for yours, usual in self.states.items() if usual == State.SUCCEEDED)
        condition = f"{state.quoted} NOT IN ({done})"
        return condition if state.is_not_null else f"({condition} OR {state.quoted} IS NULL)"

    @property
    def index(self) -> str:
        """The CREATE INDEX statement, suggested to the user, that makes scanning the unfinished rows cheap."""
        key = ", ".join(column.quoted for column in self.key)
        return f"CREATE INDEX CONCURRENTLY ON {self.name} ({key}) WHERE {self.unfinished};"

    @property
    def selected(self) -> str:
        """A SELECT list giving the columns their standard names. Times are Unix seconds; unmapped states are NULL."""
        own = f"{self.columns['state'].quoted}::text"
        arms = " ".join(f"WHEN {_literal(yours)} THEN '{usual}'" for yours, usual in self.states.items())
        values = {name: self._value(name) for name in COLUMNS} | {"state": f"CASE {own} {arms} END", "own_state": own}
        return ", ".join(f"{value} AS {name}" for name, value in values.items())

    def _value(self, name: str) -> str:
        column = self.columns.get(name)
        if column is None:
            return f"'{ONLY_TENANT}'::text" if name == "tenant_id" else "NULL::int"
        if COLUMNS[name] == _TIME:
            return f"date_part('epoch', {column.quoted}::timestamptz)"
        if COLUMNS[name] == _NUMBER:
            return f"{column.quoted}::bigint"
        is_hash = name == "payload_hash" and column.type == "bytea"
        text = f"encode({column.quoted}, 'hex')" if is_hash else f"{column.quoted}::text"
        return text if column in self.key else f"left({text}, {_LONGEST.get(name, 200)})"


def inspect(source: Source, names: Names) -> Table:
    """Find the table to watch, and validate its columns, states and key. Raises CannotWatch or psycopg.Error."""
    as_sql = names.table if re.fullmatch(rf"{_PART}(\.{_PART})?", names.table) else None
    try:
        found = source.read(_FIND, [as_sql, names.table], {"TimeZone": names.time_zone or "UTC"})
    except psycopg.errors.InvalidParameterValue:
        raise CannotWatch(f"--time-zone {names.time_zone} is not known to the database.") from None
    if not found:
        ((database,),) = source.read("SELECT current_database()::text")
        raise CannotWatch(
            f"there is no table {names.table} in the database {database}. Name it as in SQL: --table jobs.work_item, or"
            " --table"
            ' \'"Jobs"."WorkItem"\'.'
        )
    name, kind, hides_rows, may_read, role, pages, described, unique = found[0]
    if kind not in ("r", "p"):
        raise CannotWatch(f"{name} is not a table. For a view, name its base table, and use --column and --state.")
    if not may_read:
        raise CannotWatch(f"the role {role} may not read {name}. It needs SELECT on the whole table.")
    columns = _columns(name, {one[0]: Column(*one) for one in described or ()}, names.columns)
    table = Table(
        name=name, pages=pages, hides_rows=hides_rows, columns=columns, states=_states(columns["state"], names.states)
    )
    key = [column.name for column in table.key]
    if not any(set(index) <= set(key) for index in unique or ()):
        raise CannotWatch(
            f"{name} has no primary key or unique index on ({', '.join(key)}). Name the columns of its key by --column"
            " tenant_id=… and --column operation_id=…."
        )
    return table


def _columns(table: str, present: Mapping[str, Column], given: Mapping[str, str]) -> dict[str, Column]:
    found = {}
    for usual, kind in COLUMNS.items():
        name = given.get(usual, usual)
        if column := present.get(name):
            if column.type not in _TYPES.get(kind, [column.type]):
                raise CannotWatch(f"the column {name} of {table} has the type {column.type}, but {usual} is {kind}.")
            found[usual] = column
        elif usual in given or usual in REQUIRED:
            raise CannotWatch(
                f"{table} has no column {name}. Name the right one by --column {usual}=NAME. It has these:"
                f" {', '.join(present)}."
            )
    return found


def _states(column: Column, given: Mapping[str, str]) -> dict[str, str]:
    """Map the values of a watched table's state column to Fencewatch's states: as `given`, or else by equal name."""
    if column.labels and (wrong := [yours for yours in given if yours not in column.labels]):
        raise CannotWatch(f"--state names {wrong[0]}, but {column.name} can only be {', '.join(column.labels)}.")
    possible = list(State) if column.category == "S" else [state for state in State if state in column.labels]
    states = {state.value: state.value for state in possible if state not in given.values()} | dict(given)
    if State.SUCCEEDED not in states.values():
        raise CannotWatch(f"name the value that {column.name} has for finished work: --state succeeded=VALUE.")
    return states


def _literal(text: str) -> str:
    return sql.Literal(text).as_string().strip()
