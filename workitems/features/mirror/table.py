"""Inspects the team's table, and builds the SQL that reads its rows under Fencewatch's names."""

import json
import re
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

import psycopg
from psycopg import sql

from fencewatch.workitems.features.mirror.names import COLUMNS, NUMBER, REQUIRED, TIME, Names
from fencewatch.workitems.features.mirror.source import CannotWatch, Reads
from fencewatch.workitems.states import State

ONLY_TENANT = "main"  # the tenant id used for a table without a tenant column
WRITTEN = ("state", "fence", "lease_owner", "lease_expires_at", "max_attempts", "outcome_code", "updated_at")
_LONGEST = {"payload_ref": 2000, "outcome_code": 100, "job_type": 100}  # characters, as in Fencewatch's work table
_TYPES = {
    NUMBER: ("smallint", "integer", "bigint", "numeric"),
    TIME: ("timestamp with time zone", "timestamp without time zone"),
}
_HASHED_AS_IS = (*_TYPES[NUMBER], *_TYPES[TIME], "bytea", "uuid")  # other types may have no hash function
# The name is parsed as an SQL identifier first. If no such table exists, it is taken literally.
_FIND = """
SELECT format('%I.%I', n.nspname, c.relname), c.oid::bigint, c.relkind::text,
       (WITH RECURSIVE base (oid) AS (   -- the tables under a view
            SELECT c.oid
             UNION
            SELECT d.refobjid FROM base
              JOIN pg_rewrite w ON w.ev_class = base.oid
              JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = w.oid
               AND d.refclassid = 'pg_class'::regclass)
        SELECT bool_or(CASE t.oid WHEN c.oid THEN row_security_active(t.oid) ELSE t.relrowsecurity END)
          FROM base JOIN pg_class t USING (oid)),
       has_table_privilege(c.oid, 'SELECT'), quote_ident(current_user), pg_is_in_recovery(),
       (SELECT json_agg(json_build_array(a.attname, quote_ident(a.attname), format_type(t.oid, -1), t.typcategory,
                                         a.attnotnull OR d.typnotnull,
                                         ARRAY(SELECT e.enumlabel FROM pg_enum e WHERE e.enumtypid = t.oid),
                                         format_type(a.atttypid, a.atttypmod), a.attgenerated <> '',
                                         has_column_privilege(c.oid, a.attnum, 'UPDATE'))
                        ORDER BY a.attnum)
          FROM pg_attribute a
          JOIN pg_type d ON d.oid = a.atttypid
          JOIN pg_type t ON t.oid = coalesce(nullif(d.typbasetype, 0), d.oid)
         WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped),
       (SELECT json_agg(json_build_array(
                   i.indisunique,
                   ARRAY(SELECT (SELECT a.attname FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum = k)
                           FROM unnest((i.indkey::int2[])[:i.indnkeyatts - 1]) k)) ORDER BY i.indexrelid)
          FROM pg_index i
         WHERE i.indrelid = c.oid AND i.indisvalid AND i.indpred IS NULL)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.oid = coalesce(to_regclass($1), to_regclass(quote_ident($2)))
"""
_PART = r'(?:"(?:[^"]|"")+"|[^\s."]+)'


@dataclass(frozen=True)
class Column:
    """A column of the team's table. `labels` holds its values if it is an enum."""

    name: str
    quoted: str
    type: str  # without a length, and without a domain
    category: str
    is_not_null: bool
    labels: Sequence[str]
    full_type: str
    is_generated: bool
    may_update: bool


class Relation(NamedTuple):
    """The catalog's description of a table or a view."""

    name: str  # with its schema, quoted for SQL
    oid: int
    kind: str
    hides_rows: bool
    may_read: bool
    role: str  # quoted for SQL
    is_standby: bool
    columns: Mapping[str, Column]
    indexes: Sequence[tuple[bool, Sequence[str | None]]]  # whether it is unique, and its columns


@dataclass(frozen=True, kw_only=True)
class Table:
    """The team's work table. `columns` maps Fencewatch's column names to its own columns."""

    relation: Relation
    names: Names
    columns: Mapping[str, Column]
    states: Mapping[str, str]
    further_key: Sequence[Column] = ()  # what its unique key has besides the identity, such as a partition's date

    @property
    def name(self) -> str:
        """The table's name with its schema, quoted for SQL."""
        return self.relation.name

    @property
    def is_view(self) -> bool:
        """True for a view, a materialized view or a foreign table."""
        return self.relation.kind not in ("r", "p")

    @property
    def absent(self) -> list[str]:
        """The names of Fencewatch's standard columns that this table lacks."""
        return [name for name in COLUMNS if name not in self.columns and name != "job_type"]

    @property
    def resolved(self) -> Names:
        """The mapping with every column named, so that one which is later renamed is missed, and not passed over."""
        columns = {name: self.columns[name].name if name in self.columns else "" for name in COLUMNS}
        return replace(self.names, table=self.name, columns=columns)

    @property
    def identity(self) -> list[Column]:
        """The columns that identify an operation: the tenant id, if the table has one, and the operation id."""
        return [self.columns[name] for name in ("tenant_id", "operation_id") if name in self.columns]

    @property
    def key(self) -> list[Column]:
        """The columns that identify a row."""
        return [*self.identity, *self.further_key]

    @property
    def written(self) -> dict[str, Column]:
        """The columns that an action may set, by Fencewatch's names."""
        found = {name: self.columns[name] for name in WRITTEN if name in self.columns}
        return {name: column for name, column in found.items() if not column.is_generated}

    @property
    def read_only(self) -> str:
        """Why no action can be sent to this table, with what to do about it. Empty if actions can be sent."""
        if self.is_view:
            return f"{self.name} is no table. To act, attach the table under it"
        if "fence" not in self.written or "state" not in self.written:
            return f"{self.name} has no fence column, so no change could stop an old worker. Name one: --column fence=…"
        if self.relation.is_standby:
            return "--url names a replica. To act, name the primary"
        if lacking := [column.quoted for column in self.written.values() if not column.may_update]:
            role = self.relation.role
            return (
                f"the role {role} may not update {self.name}. To act, it needs:"
                f" GRANT UPDATE ({', '.join(lacking)}) ON {self.name} TO {role};"
            )
        return ""

    @property
    def settings(self) -> dict[str, str]:
        """The PostgreSQL settings under which this table's times are read and written."""
        return {"TimeZone": self.names.time_zone} if self.names.time_zone else {}

    @property
    def unfinished(self) -> str:
        """The SQL condition for this table's rows that have not succeeded, used in scans and in the suggested index."""
        state = self.columns["state"]
        done = ", ".join(literal(yours) for yours, usual in self.states.items() if usual == State.SUCCEEDED)
        condition = f"{state.quoted} NOT IN ({done})"
        return condition if state.is_not_null else f"({condition} OR {state.quoted} IS NULL)"

    @property
    def index(self) -> str:
        """The CREATE INDEX statement, suggested to the user, that makes scanning the unfinished rows cheap."""
        how = "" if self.relation.kind == "p" else " CONCURRENTLY"  # PostgreSQL has that only for a single partition
        key = ", ".join(column.quoted for column in self.key)
        return "" if self.is_view else f"CREATE INDEX{how} ON {self.name} ({key}) WHERE {self.unfinished};"

    @cached_property
    def values(self) -> dict[str, str]:
        """An SQL expression for each standard column, for `version` and for `own_state`, on a row with the alias `t`.

        Times are Unix seconds. An unmapped state is NULL. `version` changes with every mapped column, and with the
        mapping.
        """
        own = f"t.{self.columns['state'].quoted}::text"
        arms = " ".join(f"WHEN {literal(yours)} THEN '{usual}'" for yours, usual in self.states.items())
        hashed = ", ".join(
            f"t.{column.quoted}{'' if column.type in _HASHED_AS_IS else '::text'}"
            for column in (*self.columns.values(), *self.further_key)
        )
        seed = zlib.crc32(json.dumps([list(self.columns), sorted(self.states.items()), self.settings]).encode())
        return {name: self._value(name) for name in COLUMNS} | {
            "state": f"CASE {own} {arms} END",
            "own_state": own,
            "version": f"hash_record_extended(ROW({hashed}), {seed})",
        }

    def _value(self, name: str) -> str:
        column = self.columns.get(name)
        if column is None:
            return f"'{ONLY_TENANT}'::text" if name == "tenant_id" else "NULL::int"
        if COLUMNS[name] == TIME:
            return f"date_part('epoch', t.{column.quoted}::timestamptz)"
        if COLUMNS[name] == NUMBER:
            return f"t.{column.quoted}::bigint"
        is_hash = name == "payload_hash" and column.type == "bytea"
        text = f"encode(t.{column.quoted}, 'hex')" if is_hash else f"t.{column.quoted}::text"
        return text if name in ("tenant_id", "operation_id") else f"left({text}, {_LONGEST.get(name, 200)})"


def inspect(source: Reads, names: Names) -> Table:
    """Find the table, and validate its columns, states and key. Raises CannotWatch or psycopg.Error."""
    relation = find(source, names)
    if relation is None:
        ((database,),) = source.read("SELECT current_database()::text")
        raise CannotWatch(
            f"there is no table {names.table} in the database {database}. Name it as in SQL: --table jobs.work_item, or"
            " --table"
            ' \'"Jobs"."WorkItem"\'.'
        )
    if not relation.may_read:
        raise CannotWatch(
            f"the role {relation.role} may not read {relation.name}. It needs SELECT on the whole table:"
            f" GRANT SELECT ON {relation.name} TO {relation.role};"
        )
    columns = _columns(relation.name, relation.columns, names.columns)
    table = Table(relation=relation, names=names, columns=columns, states=_states(columns["state"], names.states))
    return table if table.is_view else replace(table, further_key=_further_key(table))


def find(source: Reads, names: Names) -> Relation | None:
    """Describe the table or view that `names` names, or return None. Raises CannotWatch or psycopg.Error."""
    as_sql = names.table if re.fullmatch(rf"{_PART}(\.{_PART})?", names.table) else None
    try:
        found = source.read(_FIND, [as_sql, names.table], {"TimeZone": names.time_zone} if names.time_zone else {})
    except psycopg.errors.InvalidParameterValue:
        raise CannotWatch(f"--time-zone {names.time_zone} is not known to the database.") from None
    except psycopg.errors.InsufficientPrivilege:
        ((role,),) = source.read("SELECT quote_ident(current_user)")
        schema = re.findall(_PART, names.table)[0]
        raise CannotWatch(
            f"the role {role} may not use the schema {schema}. It needs: GRANT USAGE ON SCHEMA {schema} TO {role};"
        ) from None
    if not found or found[0][2] not in "rpvmf":
        return None
    *about, described, indexes = found[0]
    return Relation(*about, {one[0]: Column(*one) for one in described or ()}, indexes or ())  # type: ignore[call-arg]


def fits(usual: str, column: Column) -> bool:
    """Return whether the column's type suits the standard column `usual`."""
    return column.type in _TYPES.get(COLUMNS[usual], [column.type])


def _columns(table: str, present: Mapping[str, Column], given: Mapping[str, str]) -> dict[str, Column]:
    found = {}
    for usual, kind in COLUMNS.items():
        name = given.get(usual, usual)
        if column := present.get(name):
            if not fits(usual, column):
                raise CannotWatch(f"the column {name} of {table} has the type {column.type}, but {usual} is {kind}.")
            found[usual] = column
        elif given.get(usual) or usual in REQUIRED:
            or_none = "" if usual in REQUIRED else f", or say that there is none by --column {usual}="
            raise CannotWatch(
                f"{table} has no column {name}. Name the right one by --column {usual}=NAME{or_none}. It has these:"
                f" {', '.join(present)}."
            )
    return found


def _states(column: Column, given: Mapping[str, str]) -> dict[str, str]:
    """Map the values of the state column to Fencewatch's states: as `given`, or else by equal name."""
    if column.labels and (wrong := [yours for yours in given if yours not in column.labels]):
        raise CannotWatch(f"--state names {wrong[0]}, but {column.name} can only be {', '.join(column.labels)}.")
    possible = list(State) if column.category == "S" else [state for state in State if state in column.labels]
    states = {state.value: state.value for state in possible if state not in given.values()} | dict(given)
    if State.SUCCEEDED not in states.values():
        raise CannotWatch(f"name the value that {column.name} has for finished work: --state succeeded=VALUE.")
    return states


def _further_key(table: Table) -> list[Column]:
    """Return the fewest columns that make the identity a unique key. An index must find rows by their identity."""
    identity, present = [column.name for column in table.identity], table.relation.columns
    keys = [
        [present[name] for name in index if name and name not in identity]
        for is_unique, index in table.relation.indexes
        if is_unique and None not in index
    ]
    keys = [further for further in keys if all(column.is_not_null for column in further)]
    if "tenant_id" not in (*table.columns, *table.names.columns):  # anything but a time may be the tenant
        keys = [further for further in keys if all(column.category == "D" for column in further)]
    if [] in keys or (keys and any(identity[-1] in index for _, index in table.relation.indexes)):
        return min(keys, key=len)
    raise CannotWatch(
        f"{table.name} has no primary key or unique index on ({', '.join(identity)}). Name the columns of its key by"
        " --column tenant_id=… and --column operation_id=…."
    )


def literal(text: str) -> str:
    """Return `text` as an SQL string."""
    return sql.Literal(text).as_string().strip()
