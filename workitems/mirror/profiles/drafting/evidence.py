"""Collects what a table's definition and rows reveal about how its workers use it."""

import re
from collections.abc import Iterable
from dataclasses import replace
from functools import cached_property

from fencewatch.workitems.mirror.profiles.drafting.fields import BLANKS, Field
from fencewatch.workitems.mirror.profiles.drafting.roles import kinds_of, roles_of
from fencewatch.workitems.mirror.profiles.drafting.sample import Sample
from fencewatch.workitems.mirror.profiles.drafting.vocabulary import ROLES
from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.catalog import Column, Relation
from fencewatch.workitems.mirror.table.connection import Reads

MOST_VALUES = 40
_DEFINITION = """
WITH this AS (SELECT $1::bigint::oid AS oid), own AS (SELECT a.* FROM pg_attribute a JOIN this ON a.attrelid = this.oid)
SELECT 'check', coalesce((SELECT attname::text FROM own WHERE conkey = ARRAY[attnum]), ''), pg_get_constraintdef(k.oid)
  FROM pg_constraint k JOIN this ON conrelid = this.oid WHERE contype = 'c'
 UNION ALL
SELECT 'check', attname, replace(pg_get_constraintdef(k.oid), '(VALUE', '(' || quote_ident(attname))
  FROM own JOIN pg_constraint k ON contypid = atttypid WHERE contype = 'c'
 UNION ALL
SELECT 'reference', attname, confrelid::regclass::text
  FROM own JOIN pg_constraint ON conrelid = attrelid AND conkey = ARRAY[attnum] WHERE contype = 'f'
 UNION ALL
SELECT 'primary', '', attname FROM own JOIN pg_constraint ON conrelid = attrelid AND attnum = ANY (conkey) WHERE contype = 'p'
 UNION ALL
SELECT 'default', attname, pg_get_expr(adbin, adrelid) FROM own JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
 UNION ALL
SELECT 'comment', attname, col_description(attrelid, attnum) FROM own
 UNION ALL
SELECT CASE WHEN indisunique THEN 'unique' ELSE 'index' END, '', pg_get_expr(indpred, indrelid)
  FROM pg_index JOIN this ON indrelid = this.oid
 UNION ALL
SELECT 'trigger', '', tgname FROM pg_trigger JOIN this ON tgrelid = this.oid WHERE NOT tgisinternal AND tgtype & 16 <> 0
 UNION ALL
SELECT 'locks', '', o.oid::regclass::text FROM this JOIN pg_class c USING (oid) JOIN pg_class o USING (relnamespace)
 WHERE o.oid <> c.oid AND o.relkind = 'r' AND o.relname ~* '(^|_)(lock|lease|claim|worker|heartbeat)s?$'
 UNION ALL
SELECT DISTINCT kind, '', o.oid::regclass::text   -- tables that refer to this one, by a foreign key or a column's name
  FROM this JOIN pg_class c USING (oid) JOIN pg_class o USING (relnamespace) JOIN pg_attribute a ON a.attrelid = o.oid,
       unnest(ARRAY['child', 'child with attempts']) kind
 WHERE o.oid <> c.oid AND o.relkind IN ('r', 'p') AND NOT o.relispartition
   AND (replace(lower(a.attname), '_', '') = rtrim(replace(lower(c.relname), '_', ''), 's') || 'id'
        OR EXISTS (SELECT FROM pg_constraint WHERE (conrelid, confrelid) = (o.oid, c.oid)))
   AND (kind = 'child' OR EXISTS (SELECT FROM pg_index i JOIN pg_attribute n ON n.attrelid = i.indrelid
                                   WHERE i.indrelid = o.oid AND i.indisunique AND n.attnum = ANY (i.indkey)
                                     AND n.attname ~* 'attempt(?!_?id)|try|number'))
 UNION ALL
SELECT 'parent with state', '', confrelid::regclass::text
  FROM pg_constraint JOIN this ON conrelid = this.oid JOIN pg_attribute ON attrelid = confrelid
 WHERE attname ~* '(status|state)$'
"""
_STRING = "'(?:[^']|'')*+'"
_CAST = r"\)?(?:::[a-z ]+?)?"


class Evidence:
    """A table's columns by role, its definition and its rows. `doubts` collects the questions for the table's owner."""

    def __init__(self, source: Reads, relation: Relation, *, time_zone: str) -> None:
        self.relation = relation
        self.doubts: list[str] = []
        self.sample = Sample(source, relation, {"TimeZone": time_zone})
        self._definition = source.read(_DEFINITION, [relation.oid])
        self.fields = self._fields()
        self._check_marks()
        self._check_start()

    def declared(self, kind: str, of: Field | None = None) -> list[str]:
        """Return the table's checks, index conditions and so on, or only those of one column."""
        rows = [(column, text) for found, column, text in self._definition if found == kind and text]
        return sorted(text for column, text in rows if of is None or column == of.column.name)

    def default_of(self, column: Column) -> str:
        """Return the SQL of a column's default, or ""."""
        return "".join(self.declared("default", Field(column)))

    def having(self, *roles: str) -> list[Field]:
        """Return the columns that the table has for these roles."""
        return [self.fields[role] for role in roles if role in self.fields]

    def mark(self, *roles: str) -> Field | None:
        """Return the first column of these roles that can be empty, because only such a column can mark a state."""
        return next((field for field in self.having(*roles) if field.empty), None)

    def compared(self, conditions: Iterable[str], operators: str = "=|<>") -> list[str]:
        """Return the values with which these conditions, as the server prints them, compare the status."""
        values = rf"(?:ANY|ALL) \(+ARRAY\[(?:{_STRING}|[^]'])*|\(?{_STRING}|\d+"
        pattern = rf"(?<!\w){re.escape(str(self.fields['status']))}{_CAST} (?:{operators}) ({values})"
        return [value for text in conditions for found in re.findall(pattern, text) for value in _constants(found)]

    @cached_property
    def allowed(self) -> list[str]:
        """All values that the status column allows, or an empty list if its definition does not restrict them."""
        status = self.fields["status"]
        return self.compared(self.declared("check", status), "=") or list(status.column.labels)

    @cached_property
    def default(self) -> str | None:
        """The status of a new row."""
        texts = [text for text in self.declared("default", self.fields["status"]) if re.match(r"['\d]", text)]
        return _constants(texts[0])[0] if texts else None

    @cached_property
    def values(self) -> list[str]:
        """The values that the status has or may have."""
        if self.allowed:
            return self.allowed
        seen = self.sample.select(
            f"{self.fields['status']}::text", f"GROUP BY 1 ORDER BY count(*) DESC, 1 LIMIT {MOST_VALUES}"
        )
        named = self.compared(text for kind in ("check", "index", "unique") for text in self.declared(kind))
        return sorted({value for value in (self.default, *named, *(one for (one,) in seen)) if value is not None})

    @cached_property
    def limit(self) -> str:
        """The SQL for a row's attempt limit, taken from a column, an index or a check. Empty if none gives it."""
        if "attempts" not in self.fields:
            return ""
        if "limit" in self.fields:
            return str(self.fields["limit"])
        attempts = self.fields["attempts"]
        for of_index, texts in ((True, self.declared("index")), (False, self.declared("check", attempts))):
            if found := re.search(rf"(?<!\w){re.escape(str(attempts))} <(=?) (\d+)", " ".join(texts)):
                return str(int(found[2]) + bool(found[1]) - (not of_index))
        return ""

    @cached_property
    def first_count(self) -> int:
        """The count of attempts that a new row has."""
        default = self.default_of(self.fields["attempts"].column)
        return int(default) if default.isdecimal() else 0

    def is_tied(self, field: Field, value: str) -> bool:
        """Return whether a check relates a column to this value of the status."""
        return value in self.compared(
            one for one in self.declared("check") if field.column.name in sql_text.names_in(one)
        )

    def _fields(self) -> dict[str, Field]:
        columns = self.relation.columns
        names = roles_of({name: kinds_of(name, one.type, one.category) for name, one in columns.items()})
        found = {role: columns[name] for role, name in names.items()}
        times = {role: column for role, column in found.items() if "time" in ROLES[role][0]}
        for role, column in times.items():
            if column.category == "S" and self.sample.value(
                rf"bool_or({column.quoted} !~ '^(\d{{4}}-\d\d-\d\d[T ]|$)')"
            ):
                self.doubts.append(f"{column.name} is left out, because its text is no ISO time.")
                del found[role]
        unix = {
            role: self.sample.value(f"max({one.quoted})") or 0 for role, one in times.items() if one.category == "N"
        }
        if unix and not any(unix.values()):
            self.doubts.append("No row shows whether times are Unix seconds or milliseconds. Check each to_timestamp.")
        for role, largest in unix.items():
            name, quoted = times[role].name, times[role].quoted
            smallest = self.sample.value(f"min({quoted}) FILTER (WHERE {quoted} > 0)") or largest
            if _per_second(name, smallest) != _per_second(name, largest):
                self.doubts.append(f"{name} ranges from {smallest} to {largest}. Check its unit in each to_timestamp.")
        return {
            role: Field(column, _per_second(column.name, unix[role] or max(unix.values())) if role in unix else 1)
            for role, column in found.items()
        }

    def _check_marks(self) -> None:
        """Keep a column's default or blank value from being read as a sign that the row has ended or is claimed."""
        for role in ("done", "dead", "cancelled", "lease", "locked"):
            mark = self.fields.get(role)
            if not mark or mark.empty != "NULL":
                continue
            default = "".join(self.declared("default", mark)).partition("::")[0]
            blank = BLANKS.get(mark.column.category)
            if blank and (default in (blank, f"'{blank}'") or self.sample.value(f"bool_or({mark} = {blank})")):
                self.fields[role] = replace(mark, has_blanks=True)
            elif default not in ("", "NULL") and role not in ("lease", "locked"):
                self.doubts.append(f"{mark.column.name} has a default, so it is not read as the end of a row.")
                del self.fields[role]

    def _check_start(self) -> None:
        """Treat the start column as the due time if some of its values are in the future.

        A time without a zone gets a wider margin, because it may only seem to be some hours ahead.
        """
        start = self.fields.get("started")
        if not start or "due" in self.fields:
            return
        margin = "5 minutes" if "with time zone" in start.column.type else "27 hours"
        if self.sample.value(f"bool_or({start.time} > now() + interval '{margin}')"):
            self.doubts.append(f"Is {start.column.name} when a row is due? The draft assumes so, as some lie ahead.")
            self.fields["due"] = self.fields.pop("started")


def _per_second(name: str, largest: float) -> int:
    if not largest:
        return 1000 if name.lower().endswith(("ms", "millis")) else 1
    return next((unit for unit in (1, 10**3, 10**6) if largest < 3 * 10**11 * unit), 10**9)


def _constants(sql: str) -> list[str]:
    found = re.findall(rf"({_STRING})|\b(\d+)\b", sql)  # the server quotes a negative number
    return [number or text[1:-1].replace("''", "'") for text, number in found]
