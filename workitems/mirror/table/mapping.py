"""Turns a mapping into a profile. A mapped table has a fence and all six states, so each action writes its row."""

import json
import re
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from fencewatch.workitems.mirror.table.catalog import WITHOUT_ZONE, Column, Relation
from fencewatch.workitems.mirror.table.connection import CannotWatch
from fencewatch.workitems.mirror.table.names import COLUMNS, NUMBER, REQUIRED, TIME, Names
from fencewatch.workitems.mirror.table.profile import Profile
from fencewatch.workitems.mirror.table.sql_text import literal
from fencewatch.workitems.states import State

WRITTEN = ("state", "fence", "lease_owner", "lease_expires_at", "max_attempts", "outcome_code", "updated_at")
TYPES = {NUMBER: ("smallint", "integer", "bigint", "numeric"), TIME: ("timestamp with time zone", WITHOUT_ZONE)}
# The SET list that leads to each state. Only a mapping has `fail`, and RAISE_FENCE for a change that keeps the state.
LIST_FOR = {"unknown": "park", "queued": "requeue", "succeeded": "succeed", "failed_terminal": "fail"}
RAISE_FENCE = "raise_fence"
_HASHED_AS_IS = (*TYPES[NUMBER], *TYPES[TIME], "bytea", "uuid")  # other types may have no hash function
_LIKE_ATTEMPTS = re.compile("attempt|tries|retry", re.IGNORECASE)


@dataclass(frozen=True, kw_only=True)
class Mapped:
    """A mapping that fits its table. `columns` has the table's columns by Fencewatch's names."""

    relation: Relation
    names: Names
    columns: Mapping[str, Column]
    states: Mapping[str, str]
    further_key: Sequence[Column] = ()  # the other columns of the table's unique key, such as a partition's date

    @classmethod
    def of(cls, relation: Relation, names: Names) -> Mapped:
        """Validate the mapping's columns, states and key. Raises CannotWatch."""
        columns = _columns(relation.name, relation.columns, names.columns)
        mapped = cls(relation=relation, names=names, columns=columns, states=_states(columns["state"], names.states))
        return mapped if relation.is_view else replace(mapped, further_key=_further_key(mapped))

    @property
    def resolved(self) -> Names:
        """The mapping with every column named, so that renaming a column later is an error and not silently ignored."""
        columns = {name: self.columns[name].name if name in self.columns else "" for name in COLUMNS}
        return replace(self.names, table=self.relation.name, columns=columns)

    @property
    def identity(self) -> list[Column]:
        """The columns that identify an operation: the tenant id, if the table has one, and the operation id."""
        return [self.columns[name] for name in ("tenant_id", "operation_id") if name in self.columns]

    @property
    def written(self) -> dict[str, Column]:
        """The columns that an action may set, by Fencewatch's names."""
        found = {name: self.columns[name] for name in WRITTEN if name in self.columns}
        return {name: column for name, column in found.items() if not column.is_generated}

    @property
    def profile(self) -> Profile:
        """The profile that reads and writes the table as this mapping says."""
        return Profile(
            table=self.relation.name,
            key=tuple(column.name for column in (*self.identity, *self.further_key)),
            read=self._read(),
            write={} if self.harm else self._write(),
            time_zone=self.names.time_zone,
        )

    @property
    def harm(self) -> str:
        """Why an action under this mapping would do harm, with what to do about it. Empty if it would not."""
        if "fence" not in self.written or "state" not in self.written:
            return (
                f"{self.relation.name} has no fence column, so no change could stop an old worker. Name one by"
                " --column fence=…, or use --profile"
            )
        fence = self.columns["fence"]
        if fence == self.columns.get("attempts") or (
            "attempts" not in self.columns and "max_attempts" in self.columns and _LIKE_ATTEMPTS.search(fence.name)
        ):
            return f"the fence {fence.name} also counts the attempts, so each action would use one up. Use --profile"
        for name, column in self.written.items():
            other = next((one for one in self.columns if one != name and self.columns[one] == column), None)
            if other and _text_or_empty(column, None) is None and COLUMNS[name] == COLUMNS[other] == TIME:
                continue  # a lease that cannot be null is not written
            if other:
                return f"{column.name} is both {name} and {other}, so an action would overwrite one. Use --profile"
        return ""

    @property
    def version(self) -> str:
        """The SQL for a hash that changes with every mapped column, and with the mapping. Mirrors store its values."""
        hashed = ", ".join(
            f"t.{column.quoted}{'' if column.type in _HASHED_AS_IS else '::text'}"
            for column in (*self.columns.values(), *self.further_key)
        )
        zone = {"TimeZone": self.names.time_zone} if self.names.time_zone else {}
        seed = zlib.crc32(json.dumps([list(self.columns), sorted(self.states.items()), zone]).encode())
        return f"hash_record_extended(ROW({hashed}), {seed})"

    @property
    def may_be_dead(self) -> str:
        """The SQL condition for a failed row that may have acted, because its table has no state for `unknown`."""
        renamed = {usual for yours, usual in self.names.states.items() if yours.lower() != usual}
        has_doubt = State.UNKNOWN in (*self.names.states.values(), *self.columns["state"].labels)
        if State.FAILED_TERMINAL not in renamed or has_doubt:
            return "false"
        code = self.columns.get("outcome_code")
        return f"(t.{code.quoted}::text IN ('abandoned', 'rejected')) IS NOT TRUE" if code else "true"

    def copied(self, item: Mapping[str, Any], *, outcome_code: str | None, max_attempts: int | None) -> dict[str, str]:
        """Return the assignments that copy the changed `item`'s outcome code and attempt limit to its row, by name.

        `outcome_code` and `max_attempts` are the row's present values.
        """
        written, values = self.written, {}
        if item["outcome_code"] != (outcome_code or None) and "outcome_code" in written:
            values["outcome_code"] = _text_or_empty(written["outcome_code"], item["outcome_code"])
        if max_attempts is not None and item["max_attempts"] > max_attempts and item["state"] == State.QUEUED:
            values["max_attempts"] = str(int(item["max_attempts"]))
        return self._assignments(values)

    def _read(self) -> dict[str, str]:
        read, state = {name: f"t.{column.quoted}" for name, column in self.columns.items()}, self.columns["state"]
        if "payload_hash" in read and self.columns["payload_hash"].type == "bytea":
            read["payload_hash"] = f"encode({read['payload_hash']}, 'hex')"
        arms = " ".join(f"WHEN {literal(yours)} THEN '{usual}'" for yours, usual in self.states.items())
        read["state"] = f"CASE t.{state.quoted}::text {arms} END"
        has_attempts = f"({read.get('attempts', 'NULL::int')} >= {read.get('max_attempts', 'NULL::int')}) IS NOT TRUE"
        done = ", ".join(literal(yours) for yours, usual in self.states.items() if usual == State.SUCCEEDED)
        unfinished = f"{state.quoted} NOT IN ({done})"
        return read | {
            "claimable": f"{read['state']} = 'queued' AND {has_attempts}",
            "unfinished": unfinished if state.is_not_null else f"({unfinished} OR {state.quoted} IS NULL)",
        }

    def _write(self) -> dict[str, str]:
        written = self.written
        fence = {"fence": f"coalesce(t.{written['fence'].quoted}, 0) + 1"}
        lease = {name: _text_or_empty(written[name], None) for name in written if name.startswith("lease_")}
        lists: dict[str, Mapping[str, str | None]] = {RAISE_FENCE: fence}
        for yours, usual in self.states.items():
            if usual in LIST_FOR:
                moved = {"state": literal(yours), "updated_at": "clock_timestamp()"}
                lists.setdefault(LIST_FOR[usual], fence | moved | lease)
        return {name: ", ".join(self._assignments(values).values()) for name, values in lists.items()}

    def _assignments(self, values: Mapping[str, str | None]) -> dict[str, str]:
        written = self.written
        return {
            name: f"{written[name].quoted} = {value}" for name, value in values.items() if value and name in written
        }


def fits(usual: str, column: Column) -> bool:
    """Return whether the column's type suits the standard column `usual`."""
    return column.type in TYPES.get(COLUMNS[usual], [column.type])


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


def _further_key(table: Mapped) -> list[Column]:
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
        f"{table.relation.name} has no primary key or unique index on ({', '.join(identity)}). Name the columns of its key by"
        " --column tenant_id=… and --column operation_id=…."
    )


def _text_or_empty(column: Column, text: str | None) -> str | None:
    """Return the SQL value nearest to `text` that the column takes, or None if it must keep its value."""
    if column.category == "S" and (text is not None or column.is_not_null):
        return f"{literal(text or '')}::{column.full_type}"  # the cast cuts it to the column's length
    if text is None:
        return None if column.is_not_null else "NULL"
    is_number = column.category == "N" and re.fullmatch("[0-9]{1,4}", text)  # a status code; any integer holds it
    return literal(text) if is_number or text in column.labels else None
