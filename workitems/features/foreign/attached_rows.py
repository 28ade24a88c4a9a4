"""Reads what a lookup needs in an attached table itself. The mirror has neither its other columns nor its successes."""

import contextlib
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from fencewatch.workitems.conf import options
from fencewatch.workitems.features.foreign.rows import Row, Selection, Values, accounts, of_tenant_first, reading
from fencewatch.workitems.features.foreign.sources import SourceError
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.catalog import WITH_ZONE, WITHOUT_ZONE
from fencewatch.workitems.mirror.table.connection import parse_url
from fencewatch.workitems.mirror.table.rows import look_up
from fencewatch.workitems.mirror.table.table import NO_TENANT, Table, inspect
from fencewatch.workitems.mirror.writing.changes import TableRefused
from fencewatch.workitems.mirror.writing.transaction import Transaction
from fencewatch.workitems.mirror.writing.twins import ask_twins
from fencewatch.workitems.protocol import Claim

NEIGHBOURS = 5_000  # the rows on each side of a key among which successes are sought first
_SAMPLE = 200
_LIKE_JSON = r"~ '^\s*[[{].*[]}]\s*$'"


@dataclass(frozen=True)
class AttachedRows:
    """`Rows` of the attached table."""

    selection: Selection

    def of(self, claim: Claim) -> Row:
        """Return an item's row. One that is gone has only the ids that the mirror keeps."""
        with self._search() as (search, mirror):
            ((item_id, *_),) = mirror.call("SELECT * FROM fencewatch.mirrored_key(%s)", bytes(claim.op_digest))
            key, profile = mirror.item(item_id).key_in(search.table), search.table.profile
            found = [
                row for row in (search.by_key(key) if key else ()) if row.values["operation_id"] == claim.operation_id
            ]
            row = found[0] if found else Row(values={"payload_ref": claim.payload_ref}, is_gone=True)
            return replace(
                row,
                values={**row.values, "tenant_id": claim.tenant_id, "operation_id": claim.operation_id},
                age=max(row.age, mirror.clock() - claim.window_from.timestamp() if claim.window_from else 0),
                key=key or (),
                item_id=item_id,
                is_tenant_made_up="tenant_id" not in profile.read,
            )

    def successes(self, row: Row | None, *, same: Collection[str]) -> list[Row]:
        """Return other, succeeded rows with `row`'s values for the placeholders `same`; its tenant's if it has any."""
        key, choices = row.key if row else (), accounts(row, same)
        with self._search() as (search, _):

            def near(wanted: Values) -> list[Row]:
                return [one for side in ("<>" if key else "<") for one in search.successes(wanted, key, side)]

            return of_tenant_first(near, row, choices) or search.successes(choices[-1], key, "<>")

    def is_shared(self, row: Row, names: Collection[str]) -> bool:
        """Return whether another row has the same values for these placeholders."""
        with self._search() as (search, _):
            return search.has_twins({name: row.values[name] for name in names})

    def note_twin(self, row: Row) -> None:
        """Search for another row with the same tenant and operation id, and if there is one, store that with the item."""
        with self._search() as (search, mirror):
            if row.key and search.has_operation_twin(row.key):
                mirror.call("SELECT fencewatch.note_shared_identity(%s)", row.item_id)

    def columns(self) -> list[str]:
        """Return the names of the table's columns."""
        with self._search() as (search, _):
            return columns_of(search.table)

    @contextlib.contextmanager
    def _search(self) -> Iterator[tuple[_Search, Mirror]]:
        address = parse_url(options.ATTACHED_URL)
        with reading(), Mirror.connected() as mirror, contextlib.closing(Transaction(address)) as theirs:
            yield _Search(theirs, inspect(theirs, mirror.description()), self.selection), mirror


def columns_of(table: Table) -> list[str]:
    """Return the names that a placeholder may have for this table."""
    return list(dict.fromkeys([*_of_profile(table), *table.relation.columns]))


def _of_profile(table: Table) -> list[str]:
    return ["tenant_id", "operation_id", *["payload_ref"] * ("payload_ref" in table.profile.read)]


class _Search:
    """Builds and runs the statements. Values are parameters, and names come from the catalog."""

    def __init__(self, theirs: Transaction, table: Table, selection: Selection) -> None:
        self.table, self._theirs, self._selection = table, theirs, selection
        self._parameters: list[Any] = []
        times = [one for one in table.relation.columns.values() if one.type in (WITH_ZONE, WITHOUT_ZONE)]
        # Any column may tell when a row was made or when it ended. A time in the future, such as an expiry, tells neither.
        past = [f"CASE WHEN t.{one.quoted} <= now() THEN t.{one.quoted}::timestamptz END" for one in times]
        epochs = [f"date_part('epoch', {one})" for one in past]
        self._times = ", ".join([table.values["updated_at"], table.values["lease_expires_at"], *epochs])
        self._key = [f"t.{one.quoted}" for one in table.found_by]

    def by_key(self, key: Sequence[str]) -> list[Row]:
        return self._rows(f"least({self._times})", f"{self.table.name} t WHERE {self._compared('=', key)}")

    def successes(self, wanted: Values, key: Sequence[str], side: str) -> list[Row]:
        """Return successes from the `side` of a key, `<` or `>`, or with `<>` from the whole table."""
        rows = f"SELECT * FROM {self.table.name} t WHERE {self._compared(side, key)}"
        if side != "<>":
            rows += f" ORDER BY {', '.join(one + ' DESC' * (side == '<') for one in self._key)} LIMIT {NEIGHBOURS}"
        present = " AND ".join(f"{self._value(name)} <> ''" for name in self._selection.names)
        # In this order, because another job type's column need not hold JSON.
        fits = (
            f"CASE WHEN {self._of_job_type()} AND {self.table.values['state']} = 'succeeded'"
            f" THEN {present} AND {self._equal(wanted)} END"
        )
        return self._rows(f"greatest({self._times})", f"({rows}) t WHERE {fits} LIMIT {4 if side == '<>' else _SAMPLE}")

    def has_twins(self, wanted: Values) -> bool:
        same = self._equal({name: value for name, value in wanted.items() if name != "tenant_id"})
        if "tenant_id" in wanted:  # a row without a tenant may be anybody's
            tenant = f"coalesce(nullif({self._value('tenant_id')}, ''), '{NO_TENANT}')"
            same += f" AND {tenant} IN ({self._given(wanted['tenant_id'])}, '{NO_TENANT}')"
        return len(self._read(f"SELECT 1 FROM {self.table.name} t WHERE {same} LIMIT 2")) > 1

    def has_operation_twin(self, key: Sequence[str]) -> bool:
        rows = look_up(self._theirs, self.table, [tuple(key)])
        try:
            return bool(ask_twins(self._theirs, self.table, rows, counts_failed=True)())
        except TableRefused as error:
            raise SourceError(str(error)) from None

    def _rows(self, moment: str, source: str) -> list[Row]:
        names = self._selection.names
        statement = (
            f"SELECT date_part('epoch', clock_timestamp()) - {moment}, {self.table.values['attempts']},"
            f" {', '.join(map(self._value, names))} FROM {source}"
        )
        return [
            Row(values=dict(zip(names, values, strict=True)), age=age or 0.0, attempts=attempts)
            for age, attempts, *values in self._read(statement)
        ]

    def _read(self, statement: str) -> list[Any]:
        parameters, self._parameters = self._parameters, []
        return self._theirs.read(statement, parameters, self.table.settings)

    def _given(self, value: object, kind: str = "text") -> str:
        self._parameters.append(value)
        return f"${len(self._parameters)}::text::{kind}"

    def _value(self, name: str) -> str:
        if name in _of_profile(self.table):
            return self.table.values[name]
        first, *path = name.split(".")
        if (column := self.table.relation.columns.get(first)) is None:
            raise SourceError(f"the work table has no column {first}")
        if not path:
            return f"t.{column.quoted}::text"
        value = f"t.{column.quoted}::jsonb"
        if column.category == "S":  # another job type's rows may hold any text
            is_json = "IS JSON" if self._theirs.server_version >= 160_000 else _LIKE_JSON
            value = f"CASE WHEN t.{column.quoted}::text {is_json} THEN {value} END"
        return f"({value} #>> {self._given('{' + ','.join(path) + '}', 'text[]')})"

    def _equal(self, wanted: Values) -> str:
        conditions = []
        for name, value in wanted.items():
            column = None if name in _of_profile(self.table) else self.table.relation.columns.get(name)
            # In the column's own type, so that the team's index serves.
            own, kind = (f"t.{column.quoted}", column.type) if column else (self._value(name), "text")
            conditions.append(f"{own} = {self._given(value, kind)}")
        return " AND ".join(conditions) or "true"

    def _compared(self, operator: str, key: Sequence[str]) -> str:
        values = [self._given(value, column.type) for value, column in zip(key, self.table.found_by, strict=False)]
        return f"({', '.join(self._key)}) {operator} ({', '.join(values)})" if key else "true"

    def _of_job_type(self) -> str:
        value, selection = self.table.values, self._selection
        if "job_type" in self.table.profile.read:
            return f"{value['job_type']} = {self._given(selection.job_type)}"
        return " AND NOT ".join(
            f"(starts_with({value['operation_id']}, {self._given(of_id)})"
            f" AND starts_with(coalesce({value['payload_ref']}::text, ''), {self._given(of_reference)}))"
            for of_id, of_reference in (selection.prefixes, *selection.narrower)
        )
