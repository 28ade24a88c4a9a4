"""The team's table under its profile, and the SQL that reads its rows under Fencewatch's names."""

import contextlib
import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

import psycopg

from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.catalog import WITH_ZONE, WITHOUT_ZONE, Column, Relation, find
from fencewatch.workitems.mirror.table.connection import CannotWatch, Reads
from fencewatch.workitems.mirror.table.grants import Lack, lacks_of
from fencewatch.workitems.mirror.table.mapping import Mapped
from fencewatch.workitems.mirror.table.names import COLUMNS, NUMBER, TIME, Names
from fencewatch.workitems.mirror.table.profile import DEAD, READ, ROW_STATES, WHY_NOT, Description, Mistake, Profile
from fencewatch.workitems.mirror.table.statements import Statement, set_lists_of, statements_of

ONLY_TENANT = "main"  # the tenant id used for a table without tenants
NO_TENANT = "(no tenant)"  # and for a row whose profile gives it none
UNKNOWN_SCHEMA = "the queue has a schema that its profile was not tested with"
UNTESTED_WORKER = "the profile's writes were tested with the queue's statements, but not with its own workers"
# A profile's `updated_at` may call now(), to count a due time once it has passed. Evaluate it at two fixed times, so
# that only a write changes it.
STILL_CLOCKS = {"updated_early": "to_timestamp(0)", "updated_late": "to_timestamp(2147483647)"}
_LONGEST = {"payload_ref": 2000, "outcome_code": 100, "job_type": 100}  # characters, as in Fencewatch's work table
# A traceback names its exception at one end or the other. Bytes are cut much faster than characters.
_EXCERPT = r"""
(SELECT CASE WHEN length(b) <= 12000 THEN b ELSE substr(b, 1, 6000) || '\x00'::bytea || substr(b, length(b) - 5999) END
   FROM (SELECT convert_to({}, getdatabaseencoding()) OFFSET 0) whole (b))"""
_STATE_COLUMN = re.compile(r'CASE ((?:t\.)?(?:\w+|"(?:[^"]|"")+"))(?:::text)? WHEN ', re.IGNORECASE)


@dataclass(frozen=True, kw_only=True)
class Table:
    """The team's work table. `mapped` is the mapping from which its profile was made, if it was made from one."""

    relation: Relation
    profile: Profile
    mapped: Mapped | None = None
    is_known: bool = True  # False if a library's schema is none that its profile was tested with
    schema_version: str = ""  # of such a schema, if it tells
    lacks: Mapping[Statement, Lack] = field(default_factory=dict)  # the writes' statements that the role may not run

    @property
    def name(self) -> str:
        """The table's name with its schema, quoted for SQL."""
        return self.relation.name

    @property
    def is_view(self) -> bool:
        """True for a view, a materialized view or a foreign table."""
        return self.relation.is_view

    @property
    def absent(self) -> list[str]:
        """The names of Fencewatch's standard columns that this table lacks."""
        present = {*self.profile.read, "operation_id", "job_type"}
        present |= {"payload_hash"} if "payload" in present else set()
        return [name for name in COLUMNS if name not in present]

    @property
    def resolved(self) -> Description:
        """What to store of the profile or the mapping. It names the table with its schema."""
        return self.mapped.resolved if self.mapped else replace(self.profile, table=self.name)

    @property
    def key(self) -> list[Column]:
        """The columns that identify a row."""
        return [self.relation.columns[name] for name in self.profile.key]

    @property
    def found_by(self) -> list[Column]:
        """The columns by which an item finds its row. Under a mapping, several rows may share them."""
        return self.mapped.identity if self.mapped else self.key

    @property
    def written(self) -> list[Column]:
        """The columns that an action may set. If it sets none, one that the role must be able to update to lock a row."""
        if self.mapped:
            return list(self.mapped.written.values())
        set_lists = (text for write in self.profile.write.values() for text in set_lists_of(write))
        names, columns = (
            {name for text in set_lists for name in sql_text.assignments(text)},
            self.relation.columns.values(),
        )
        if self.profile.write and not names:
            return sorted((one for one in columns if not one.is_generated), key=lambda one: one.may_update)[-1:]
        return [column for column in columns if column.name in names]

    @property
    def unknown_schema(self) -> str:
        """The sentence about a library's schema that is not known, with its version and the known ones."""
        known = self.profile.library.known_versions if self.profile.library else ""
        parts = (self.schema_version and f"it has {self.schema_version}", known and f"the profile knows {known}")
        return ": ".join(filter(None, (UNKNOWN_SCHEMA, ", and ".join(filter(None, parts)))))

    @property
    def read_only(self) -> str:
        """Why no action can be sent to this table, with what to do about it. Empty if actions can be sent."""
        if self.is_view:
            return f"{self.name} is no table. To act, attach the table under it"
        if self.mapped and self.mapped.harm:
            return self.mapped.harm
        consent = f"To act all the same, restart `fencewatch attach` with --profile {shlex.quote(self.profile.source)}"
        if not self.is_known and not self.profile.allows_unknown_schema:
            return f"{self.unknown_schema}. {consent}"
        if (library := self.profile.library) and not (library.is_worker_tested or self.profile.allows_untested_worker):
            return f"{UNTESTED_WORKER}. {consent}"
        if self.relation.is_standby:
            return "--url names a replica. To act, name the primary"
        if lacking := [column.quoted for column in self.written if not column.may_update]:
            role = self.relation.role
            return (
                f"the role {role} may not update {self.name}. To act, it needs:"
                f" GRANT UPDATE ({', '.join(lacking)}) ON {self.name} TO {role};"
            )
        if self.written and (policy := self.relation.lacking_policy):
            return f"row security lets the role {self.relation.role} update no row. To act, it needs: {policy}"
        return ""

    @property
    def settings(self) -> dict[str, str]:
        """The PostgreSQL settings under which this table is read and written."""
        settings = {"TimeZone": self.profile.time_zone} if self.profile.time_zone else {}
        # Without its own operators, a key such as citext is sorted in one order and compared in another.
        schemas = [column.hidden_schema for column in self.key if column.hidden_schema]
        # A library's profile and its triggers name the tables beside this one without their schema.
        own = [] if self.mapped else re.findall(r'^(?:(?:"[^"]*")+|[^.]+)', self.name)
        if own or schemas:
            settings["search_path"] = ", ".join(filter(None, (*own, self.relation.search_path, *schemas)))
        return settings

    def without_zone(self, sql: str) -> list[str]:
        """Return the names of the timestamps without a zone that an expression or a list uses."""
        used = sql_text.names_in(sql)
        return [one.name for one in self.relation.columns.values() if one.type == WITHOUT_ZONE and one.name in used]

    @property
    def times_in_ids(self) -> list[str]:
        """The names of the columns whose text, and so a row's key or operation id, depends on the time zone."""
        used = {*self.profile.key, *sql_text.names_in(self.profile.read.get("operation_id", ""))}
        return [one.name for one in self.relation.columns.values() if one.type == WITH_ZONE and one.name in used]

    @property
    def state(self) -> str:
        """The SQL for a row's state, which is NULL if it is not understood."""
        return f"CASE ({self.profile.state})::text {' '.join(f"WHEN '{one}' THEN '{one}'" for one in ROW_STATES)} END"

    @property
    def unfinished(self) -> str:
        """The SQL condition for this table's rows that have not succeeded, used in scans and in the suggested index."""
        return self.profile.read.get("unfinished") or f"{self._text('state')} IS DISTINCT FROM 'succeeded'"

    @property
    def was_tried(self) -> str:
        """The SQL condition for a queued row that is retrying, as `failing_since` in conversion.py decides it."""
        read, value = self.profile.read, self.values
        if "failing_since" in read:
            has_failed = f"{value['failing_since']} IS NOT NULL"
        elif "attempts" not in read and "error" in read:
            has_failed = f"{self._text('error')} <> ''"
        else:
            has_failed = f"{value['attempts']} > 0"
        has_attempts = f"({value['attempts']} >= nullif({value['max_attempts']}, 0)) IS NOT TRUE"
        return f"({has_failed} AND {has_attempts}) IS TRUE"

    @property
    def index(self) -> str:
        """The CREATE INDEX statement that makes scanning the unfinished rows cheap, or "" if none can be suggested."""
        if self.is_view or "unfinished" not in self.profile.read:
            return ""
        # PostgreSQL cannot index a partitioned table concurrently.
        how = "" if self.relation.kind == "p" else " CONCURRENTLY"
        key = ", ".join(column.quoted for column in self.key)
        return f"CREATE INDEX{how} ON {self.name} ({key}) WHERE {sql_text.without_alias(self.unfinished)};"

    @cached_property
    def values(self) -> dict[str, str]:
        """An SQL expression for each field of `rows.Row`, on a row with the alias `t`.

        Times are Unix seconds. A state that is not understood is NULL, and `own_state` is the table's word for it.
        """
        read, state = self.profile.read, self._text("state")
        column = _STATE_COLUMN.match(read["state"])
        reasons = (f"'{name}', {self._why_not(name)}" for name in dict.fromkeys((*WHY_NOT, *self.profile.write)))
        values = {name: self._value(name) for name in (*COLUMNS, "due_at", "failing_since")} | {
            "state": self.state,
            "own_state": f"{column[1]}::text" if column else state,
            "xid": "NULL::bigint" if self.is_view else "t.xmin::text::bigint",
            "is_claimable": f"(({read['claimable']}) IS TRUE)",
            "may_have_lost_attempt": self._may_have_lost_attempt,
            "claim": f"hashtextextended({self._text('claim')}, 0)",
            "error": f"hashtextextended({self._text('error')}, 0)",
            "error_excerpt": _EXCERPT.format(self._text("error" if "error" in read else "outcome_code")),
            "payload": "NULL::text",
            "why_not": f"jsonb_strip_nulls(jsonb_build_object({', '.join(reasons)}))",
            "may_get_reason": self._may_get_reason,
            "rerun_command": f"left({self._text('rerun_command')}, 300)",
            "key": f"ARRAY[{', '.join(f't.{one.quoted}::text' for one in self.key)}]",
        }
        values |= {name: sql_text.with_clock(values["updated_at"], clock) for name, clock in STILL_CLOCKS.items()}
        if self.mapped:
            return values | {"state": state, "version": self.mapped.version}
        if "operation_id" not in read:
            key = ", ".join(f"t.{one.quoted}" for one in self.key)
            values["operation_id"] = f"({key})::text"  # several columns give (a,b)
        if "tenant_id" in read:
            values["tenant_id"] = f"coalesce(nullif({values['tenant_id']}, ''), '{NO_TENANT}')"
        values["version"] = self._version(values)  # before the payload, so that no scan reads payloads
        if "payload" in read:  # the team's own payload_hash need not change when the payload does
            payload = f"convert_to({self._text('payload')}, getdatabaseencoding())"
            digest = f"encode(sha256({payload}), 'hex')"
            values |= {"payload": digest} if "payload_hash" in read else {"payload_hash": digest}
        return values

    @cached_property
    def later_values(self) -> dict[str, str] | None:
        """`values`, with the state and `claimable` as of a moment later. None if neither reads the clock."""
        read = self.profile.read
        later = {name: sql_text.a_moment_later(read[name]) for name in ("state", "claimable")}
        if later.items() <= read.items():
            return None
        return replace(self, profile=replace(self.profile, read={**read, **later})).values

    @property
    def _may_have_lost_attempt(self) -> str:
        """The SQL of that key for a dead row. It is NULL for any other row, and if the profile lacks the key."""
        if (condition := self.profile.read.get("may_have_lost_attempt")) is None:
            return "NULL::boolean"
        return f"CASE WHEN ({self.profile.read['state']})::text = '{DEAD}' THEN ({condition}) IS TRUE END"

    @property
    def _may_get_reason(self) -> str:
        """The SQL condition for a row that needs a conditional statement of a write that has a `why_not_…`."""
        guarded = (write for name, write in self.profile.write.items() if WHY_NOT.get(name) in self.profile.read)
        statements = (one for write in guarded for one in statements_of(write) if one.when)
        whens = [f"({one.when})" for one in statements if one not in self.lacks or self.lacks[one].can_test_when]
        return f"(({' OR '.join(whens) or 'false'}) IS TRUE)"

    def _why_not(self, name: str) -> str:
        """Return the SQL for the reason against a write: the profile's own, or else a statement that the role may not run."""
        reasons = [f"nullif(left({self._text(WHY_NOT.get(name, ''))}, 300), '')"]
        statements = () if self.read_only else statements_of(self.profile.write.get(name, ""))
        if lacks := {one: self.lacks[one] for one in statements if one in self.lacks}:
            grants = " ".join(dict.fromkeys(grant for lack in lacks.values() for grant in lack.grants))
            applies = " OR ".join(
                f"({one.when if one.when and lack.can_test_when else 'true'})" for one, lack in lacks.items()
            )
            reason = sql_text.literal(
                f"The role {self.relation.role} lacks privileges for this. Run {grants} as the owner."
            )
            reasons.append(f"CASE WHEN {applies} THEN {reason} END")
        return f"coalesce({', '.join(reasons)})"

    def _version(self, values: dict[str, str]) -> str:
        """Return the SQL for a hash that changes with each write to the row, and with the profile.

        The hash includes xmin, because a row without counters can run again and return to the same values. A lease in
        another table keeps changing after the row's claim has ended, so it counts only while the row is claimed.
        """

        def hashed(*names: str) -> str:
            return f"hash_record_extended(ROW({', '.join(values[name] for name in names)}), 0)"

        by_state = (
            f"CASE ({self.profile.state})::text WHEN 'claimed' THEN {hashed('lease_expires_at', 'lease_owner', 'claim')}"
            f" WHEN 'queued' THEN {values['is_claimable']}::int"
            " WHEN 'dead' THEN 2 WHEN 'unknown' THEN 3 WHEN 'quarantined' THEN 4 WHEN 'failed_terminal' THEN 5 END"
        )
        written = hashed("updated_at", "outcome_code", "max_attempts", "job_type") if self.is_view else "t.xmin::text"
        always = ", ".join(values[name] for name in ("key", "tenant_id", "fence", "attempts", "payload_hash"))
        if self.profile.keeps_state_elsewhere:  # so xmin does not show another run
            always += f", {values['claim']}"
        seed = int(replace(self.profile, table=self.name).fingerprint[:15], 16)
        return f"hash_record_extended(ROW({always}, {written}, {by_state}), {seed})"

    def _text(self, name: str) -> str:
        return f"({self.profile.read.get(name, 'NULL')})::text"

    def _value(self, name: str) -> str:
        sql = self.profile.read.get(name)
        if sql is None:
            return f"'{ONLY_TENANT}'::text" if name == "tenant_id" else "NULL::int"
        if READ[name] == TIME:
            return f"date_part('epoch', ({sql})::timestamptz)"
        if READ[name] == NUMBER:
            return f"({sql})::bigint"
        text = self._text(name)
        return text if name in ("tenant_id", "operation_id") else f"left({text}, {_LONGEST.get(name, 200)})"


def inspect(source: Reads, described: Description) -> Table:
    """Find the table, and validate what the catalog can tell. Raises CannotWatch or psycopg.Error."""
    relation = relation_of(source, described)
    if not relation.may_read:
        raise CannotWatch(
            f"the role {relation.role} may not read {relation.name}. It needs SELECT on the whole table:"
            f" GRANT SELECT ON {relation.name} TO {relation.role};"
        )
    if isinstance(described, Names):
        mapped = Mapped.of(relation, described)
        table = Table(relation=relation, profile=mapped.profile, mapped=mapped)
    else:
        if mistake := next(key_mistakes(relation, described), None):
            raise CannotWatch(f"the profile's {mistake}")
        table = Table(relation=relation, profile=described)
    for column in table.key:
        if column.hidden_schema and not column.may_use_type:
            raise CannotWatch(
                f"the role {relation.role} may not use the type of {column.name}. It needs:"
                f" GRANT USAGE ON SCHEMA {column.hidden_schema} TO {relation.role};"
            )
    table = replace(table, lacks=lacks_of(source, relation, table.profile.statements, table.settings))
    return table if has_known_schema(source, table) else with_unknown_schema(source, table)


def with_unknown_schema(source: Reads, table: Table) -> Table:
    """Return a library's table whose schema is not known, with the version that it tells. Raises psycopg.Error."""
    version = None
    if (library := table.profile.library) and library.version:
        with contextlib.suppress(psycopg.ProgrammingError, psycopg.DataError):
            ((version,),) = source.read(f"SELECT left(({library.version})::text, 100)", (), table.settings)
    return replace(table, is_known=False, schema_version=" ".join((version or "").split()))


def has_known_schema(source: Reads, table: Table) -> bool:
    """Return False if the table is a library's, in a schema that was not tested. Raises psycopg.Error."""
    if not table.profile.library:
        return True
    try:
        return source.read(f"SELECT ({table.profile.library.known})", (), table.settings) == [(True,)]
    except psycopg.errors.InsufficientPrivilege:
        raise
    except psycopg.ProgrammingError, psycopg.DataError:  # the library keeps its version in another way
        return False


def relation_of(source: Reads, described: Description) -> Relation:
    """Return the table or view of a profile or a mapping. Raises CannotWatch or psycopg.Error."""
    relation = find(source, described.table, time_zone=described.time_zone)
    if relation is None:
        ((database,),) = source.read("SELECT current_database()::text")
        how = "--table " if isinstance(described, Names) else ""
        raise CannotWatch(
            f"there is no table {described.table} in the database {database}. Name it as in SQL: {how}jobs.work_item, or"
            f""" {how}'"Jobs"."WorkItem"'."""
        )
    return relation


def key_mistakes(relation: Relation, profile: Profile) -> Iterator[Mistake]:
    """Yield why the profile's key does not name one row."""
    unique = [index for is_unique, index in relation.indexes if is_unique and None not in index]
    # A library may create its key's index only on each partition.
    is_exempt = relation.is_view or (profile.library is not None and relation.kind == "p" and not unique)
    if missing := [name for name in profile.key if name not in relation.columns]:
        yield Mistake("key", f"{relation.name} has no column {missing[0]}. It has these: {', '.join(relation.columns)}")
    elif not is_exempt and not any(set(index) <= set(profile.key) for index in unique):
        others = " or ".join(f"({', '.join(map(str, index))})" for index in unique)
        advice = f"Use {others}" if others else "Create one"
        yield Mistake("key", f"{relation.name} has no unique index on ({', '.join(profile.key)}). {advice}")
