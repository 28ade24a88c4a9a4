"""Keeps each item with its row when a new profile describes the attached table, or refuses that profile.

The check compares rows, not SQL text: a renamed column or a reworded expression passes if it reads the same ids.
"""

import contextlib
import json
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

import psycopg

from fencewatch.workitems.mirror.store.attachment import stored_names
from fencewatch.workitems.mirror.table.catalog import Column, find
from fencewatch.workitems.mirror.table.connection import CannotWatch, Reads
from fencewatch.workitems.mirror.table.mapping import Mapped
from fencewatch.workitems.mirror.table.profile import Description, Profile
from fencewatch.workitems.mirror.table.row_errors import Place, places, select, sort_out
from fencewatch.workitems.mirror.table.rows import MOST_TENANT_BYTES, OF_VIEW, has_identity
from fencewatch.workitems.mirror.table.table import NO_TENANT, Table

ITEMS_AT_ONCE = 1_000
MOST_PARKED = 50_000  # rows that are compared with tombstones
_HAS_TOMBSTONES = "SELECT FROM fencewatch.mirrored_row WHERE tombstone IS NOT NULL AND is_open LIMIT 1"
_IDS = ("tenant_id", "operation_id")
_ITEMS = """
SELECT item_id, tenant_id, operation_id, coalesce(item_operation, operation_id), row_key, version IS NULL
  FROM fencewatch.mirrored_row WHERE item_id > %s AND tombstone IS NULL ORDER BY item_id LIMIT %s
"""
# A twin is another row with the same operation id. An item that moves to a tenant may lose the suffix of its name that
# shows that it has a twin, so record that first.
_MARK_TWINS = "UPDATE fencewatch.mirrored_row SET had_twin = true WHERE item_operation IS NOT NULL"
# Clear the flag again only if all other rows with the item's operation id are known to be in other tenants.
_PART_TWINS = """
UPDATE fencewatch.mirrored_row m SET had_twin = false
  FROM (SELECT item_id, count(*) OVER everywhere > 1 AND bool_and(tenant_id <> %s) OVER everywhere
                        AND count(*) OVER (PARTITION BY operation_id, tenant_id) = 1 AS is_alone
          FROM fencewatch.mirrored_row WHERE had_twin WINDOW everywhere AS (PARTITION BY operation_id)) o
 WHERE m.item_id = o.item_id AND o.is_alone
"""


class _Item(NamedTuple):
    item_id: int
    tenant_id: str
    operation_id: str
    item_operation: str
    row_key: list[str] | None
    has_vanished: bool
    attempts: int | None = None  # of its row, if only the new profile reads them

    @property
    def place(self) -> int:
        """The position of this item's row among those with the same key, from 1 (`rows.Row.item_operation`)."""
        rest = self.item_operation.removeprefix(self.operation_id)
        return int(rest.removeprefix(" (row ").removesuffix(")")) if rest.startswith(" (row ") else 1

    def named_with_key(self) -> _Item:
        """Return the item with its row's key appended to its name, as fencewatch.with_item_names does for a twin."""
        key = ",".join(self.row_key) if self.row_key else f"lost, item {self.item_id}"
        return self._replace(item_operation=f"{self.operation_id} (key {key})")


class _Identity(NamedTuple):
    """A row as the new profile reads it."""

    tenant_id: str
    operation_id: str
    key: list[str]
    is_valid: bool | None
    attempts: int | None


def follow(connection: psycopg.Connection[Any], source: Reads, table: Table) -> None:
    """Give each item the key that its row has under `table`'s profile, and its tenant if the table had none.

    `connection` has the owner's role. Call `attachment.attach` next, in the same transaction. Raises CannotWatch or
    psycopg.Error, and then changes nothing.
    """
    before = stored_names(connection)
    if table.mapped and isinstance(before, Profile):
        raise CannotWatch(
            "a profile describes the attached table, and a mapping would lose what was decided under it."
            " Change the profile, and name it by --profile."
        )
    if before is None or table.mapped:
        return
    change = _Change(source, before, table)
    if before.table != table.name and find(source, before.table, time_zone=before.time_zone):
        raise _refusal("table", f"it names {table.name}, but {before.table} is attached")
    if before.table == table.name and change.keeps_key and not change.reworded:
        return
    with connection.transaction():
        connection.execute("SET LOCAL lock_timeout = '10s'")
        connection.execute("LOCK fencewatch.work_item IN EXCLUSIVE MODE")  # no scan and no action meanwhile
        if change.adds_tenant:
            connection.execute(_MARK_TWINS)
        expected = found = 0
        has_tenant: set[bool] = set()  # for the rows that had a tenant: whether they still have one
        for items in _batches(connection):
            rows = change.rows_of(items)
            expected, found = expected + sum(not item.has_vanished for item in items), found + len(rows)
            had_tenant = rows.keys() & {item.item_id for item in items if item.tenant_id != NO_TENANT}
            has_tenant |= {rows[item_id].tenant_id != NO_TENANT for item_id in had_tenant}
            followed = [change.followed(item, rows.get(item.item_id))._asdict() for item in items]
            connection.execute("SELECT fencewatch.follow_items(%s::jsonb)", [json.dumps(followed)])
        if expected and not found and change.renamed:
            raise _refusal(change.renamed, "it finds none of the rows that Fencewatch has read before")
        if change.reworded and connection.execute(_HAS_TOMBSTONES).rowcount:
            change.require_tombstones(connection, is_proved=found > 0)
        if change.adds_tenant:
            connection.execute(_PART_TWINS, [NO_TENANT])
        elif has_tenant == {False} and "tenant_id" in change.reworded:
            raise _refusal("read.tenant_id", "it gives no tenant to any row that had one")


def _batches(connection: psycopg.Connection[Any]) -> Iterator[list[_Item]]:
    after = 0
    while items := [_Item(*row) for row in connection.execute(_ITEMS, [after, ITEMS_AT_ONCE])]:
        yield items
        after = items[-1].item_id


def _refusal(key: str, cause: str) -> CannotWatch:
    return CannotWatch(
        f"the profile's {key}: {cause}. Decisions, holds and the audit log would lose their rows, so nothing was"
        " changed. Correct the profile, or attach the table to a new installation."
    )


@dataclass(frozen=True)
class _Change:
    """The step from the stored description to the profile of `table`."""

    source: Reads
    before: Description
    table: Table
    _arrived: set[tuple[str, str]] = field(default_factory=set)  # the identities of the items that have moved

    @cached_property
    def _former_ids(self) -> dict[str, str]:
        read = self.before.read if isinstance(self.before, Profile) else self.before.columns
        return {name: read[name] for name in _IDS if read.get(name)}

    @cached_property
    def _former_key(self) -> Sequence[str]:
        return self.before.key if isinstance(self.before, Profile) else list(self._former_ids.values())

    @property
    def keeps_key(self) -> bool:
        """True if the items' stored keys are those of the new profile."""
        return isinstance(self.before, Profile) and self.before.key == self.table.profile.key

    @property
    def renamed(self) -> str:
        """The profile's key, "table" or "key", whose former value names something that is gone. Empty if neither."""
        if self.before.table != self.table.name:
            return "table"
        return "" if self.table.relation.columns.keys() >= set(self._former_key) else "key"

    @cached_property
    def reworded(self) -> list[str]:
        """The ids that the new profile may read differently.

        If any other id differs, the row itself has changed, and a scan will pick that up.
        """
        is_same = self.keeps_key and not self.renamed and not self._changes_zone
        return [name for name in _IDS if not is_same or self._former_ids.get(name) != self.table.profile.read.get(name)]

    def followed(self, item: _Item, row: _Identity | None) -> _Item:
        """Return the item as the new profile names it. Raises CannotWatch if that is another identity."""
        if row is None:
            item = item._replace(row_key=item.row_key if self.keeps_key else None)
            return self._in_tenant(item, NO_TENANT) if self.adds_tenant else item
        may_differ = self.adds_tenant or row.tenant_id == NO_TENANT  # a clean-up may have set it to null
        for name in self.reworded:
            if getattr(row, name) != getattr(item, name) and not (name == "tenant_id" and may_differ):
                raise self._other_id(name)
        item = item._replace(row_key=row.key)
        if not isinstance(self.before, Profile) and not self.before.columns.get("attempts"):
            item = item._replace(attempts=row.attempts)
        if (
            item.item_operation != item.operation_id
            and not self.keeps_key
            and "operation_id" in self.table.profile.read
        ):
            item = item.named_with_key()
        if self.adds_tenant and not row.is_valid:
            raise _refusal("read.tenant_id", f"it gives a row a tenant of more than {MOST_TENANT_BYTES} bytes")
        return self._in_tenant(item, row.tenant_id) if self.adds_tenant else item

    @property
    def adds_tenant(self) -> bool:
        """True if only the new profile reads a tenant."""
        return "tenant_id" in self.table.profile.read and "tenant_id" not in self._former_ids

    @property
    def _changes_zone(self) -> bool:
        return bool(self.table.times_in_ids) and self.before.time_zone != self.table.profile.time_zone

    def _in_tenant(self, item: _Item, tenant_id: str) -> _Item:
        """Return the item moved to `tenant_id`. It drops its name's suffix if it is the first there with its id."""
        if tenant_id == item.tenant_id or item.place > 1:
            return item._replace(tenant_id=tenant_id)
        is_first = (tenant_id, item.operation_id) not in self._arrived
        self._arrived.add((tenant_id, item.operation_id))
        moved = item._replace(tenant_id=tenant_id, item_operation=item.operation_id)
        return moved if is_first else moved.named_with_key()

    def _other_id(self, name: str) -> CannotWatch:
        if self._changes_zone:
            cause = f"its ids contain {self.table.times_in_ids[0]}, which reads differently in this time zone"
            return _refusal("key", f"{cause}. Name the former one: --time-zone {self.before.time_zone or 'ZONE'}")
        if name in self.table.profile.read:
            return _refusal(f"read.{name}", f"it gives a row another {name} than before")
        if name in self._former_ids:
            return _refusal(f"read.{name}", f"it is missing, and was {self._former_ids[name]}")
        return _refusal("key", "it gives a row another operation id. Keep the former one by read.operation_id")

    def require_tombstones(self, connection: psycopg.Connection[Any], *, is_proved: bool) -> None:
        """Raise CannotWatch if the rows of removed items would get other ids, and so come back without their decisions.

        `is_proved` is true if the rows of some items were found with their ids unchanged.
        """
        table, value = self.table, self.table.values
        key = " or ".join(f"read.{name}" for name in self.reworded)

        def read(rows: Sequence[Place]) -> list[Any]:
            chosen = select(table, rows)
            statement = f"SELECT {value['tenant_id']}, {value['operation_id']}, {value['key']} FROM {table.name} t"
            return self.source.read(f"{statement} WHERE {chosen.condition}", chosen.values, chosen.settings | OF_VIEW)

        is_parked = f"({table.unfinished}) AND {value['state']} NOT IN ('queued', 'claimed')"
        try:
            of_parked = f"FROM {table.name} t WHERE {is_parked} LIMIT {MOST_PARKED}"
            parked, _ = sort_out(places(self.source, table, of_parked, (), OF_VIEW), read)
        except psycopg.DataError:  # its message would quote a row
            raise _refusal(key, "it cannot read some rows") from None
        rows = json.dumps([dict(zip((*_IDS, "row_key"), row, strict=True)) for row in parked])
        ((found, lost),) = connection.execute("SELECT * FROM fencewatch.match_tombstones(%s::jsonb)", [rows])
        if lost if self.keeps_key else parked and not (found or is_proved):
            raise _refusal(key, "it gives other ids to rows whose items retention or an erasure has removed")

    def rows_of(self, items: Sequence[_Item]) -> dict[int, _Identity]:
        """Read the rows of these items by their former keys. Return those that still exist, by item id."""
        keyed = [(item, key) for item in items if not item.has_vanished and (key := self._key_of(item))]
        if not keyed:
            return {}

        def read(some: Sequence[tuple[_Item, Sequence[str]]]) -> list[tuple[Any, ...]]:
            columns = [list(column) for column in zip(*(key for _, key in some), strict=True)]
            # The former key may no longer have an index, so allow the longer timeout of a view.
            rows = self.source.read(self._statement, columns, OF_VIEW | self.table.settings)
            return [(some[number - 1][0].item_id, *identity) for number, *identity in rows]

        rows, failing = sort_out(keyed, read)
        # An unreadable row keeps its item only if it keeps its key. Otherwise it would come back without its decisions.
        if failing and not self.keeps_key:
            key = self.renamed or " or ".join(f"read.{name}" for name in self.reworded)
            raise _refusal(key, "it cannot read a row that Fencewatch has read before")
        found = defaultdict(list)
        for item_id, *identity in rows:
            found[item_id].append(_Identity(*identity))
        return {
            item.item_id: found[item.item_id][item.place - 1]
            for item, _ in keyed
            if len(found[item.item_id]) >= item.place
        }

    def _key_of(self, item: _Item) -> Sequence[str] | None:
        return item.row_key if isinstance(self.before, Profile) else [getattr(item, name) for name in self._former_ids]

    @cached_property
    def _statement(self) -> str:
        columns, value = dict(enumerate(self._former_columns(), start=1)), self.table.values
        same = " AND ".join(f"t.{column.quoted} = fencewatch_{n}::{column.type}" for n, column in columns.items())
        return f"""
SELECT fencewatch_n, {value["tenant_id"]}, {value["operation_id"]}, {value["key"]},
       {has_identity(value["tenant_id"], value["operation_id"])}, least(greatest({value["attempts"]}, 0), 1e9)::int
  FROM unnest({", ".join(f"${n}::text[]" for n in columns)}) WITH ORDINALITY
       AS fencewatch_wanted ({", ".join(f"fencewatch_{n}" for n in columns)}, fencewatch_n)
  JOIN {self.table.name} t ON {same}
 ORDER BY {", ".join(f"t.{column.quoted}" for column in self._former_order())}
"""

    def _former_columns(self) -> list[Column]:
        """Return the columns of the former key. For those that are gone, the key's new ones stand in, in order."""
        present = self.table.relation.columns
        missing = [name for name in self._former_key if name not in present]
        new = [column for column in self.table.key if column.name not in self._former_key]
        if len(new) < len(missing):
            raise _refusal("key", f"it has no column in place of {missing[-1]}, by which the rows were found")
        renamed = dict(zip(missing, new, strict=False))
        return [renamed.get(name) or present[name] for name in self._former_key]

    def _former_order(self) -> Sequence[Column]:
        """Return the columns by which rows with one identity were numbered."""
        if not isinstance(self.before, Profile):
            with contextlib.suppress(CannotWatch):
                return Mapped.of(self.table.relation, self.before).further_key or self.table.key
        return self.table.key
