"""The copy of a tenant's rows on the target shard, built inside one open transaction and invisible until its commit.

Each round brings the copy up to one snapshot of the source. The first round sends every row, and later ones only the
rows written since the previous round.
"""

from fencewatch.workitems.features.cluster.moving.session import NotMoved, Session
from fencewatch.workitems.features.cluster.moving.tables import ARCHIVE, HISTORY, MOVED, TOKENS, WORK, Table

# A staging schema that exists only within the copy's transaction. It is needed because the owner role may not create
# temporary tables, and COPY cannot write to a table with row security.
_SCHEMA = "fencewatch_arriving"
_NUMBERS = {"item_id": WORK.name} | {table.number: table.name for table in MOVED if table.number and table.key}
_TIMELINES = "SELECT ARRAY(SELECT unnest(safe_timelines()) ORDER BY 1)"


class Copy:
    """An incremental copy of a moving tenant's rows, from its old shard (`reader`) to its new one (`target`).

    The attribute `rows` has the number of copied rows per table.
    """

    def __init__(self, *, reader: Session, target: Session) -> None:
        self.rows = {table.name: 0 for table in MOVED}
        self._reader, self._target = reader, target
        self._columns = {table.name: list(reader.columns(table.name)) for table in MOVED}
        self._safe: list[int] = reader.value(_TIMELINES)
        self._timeline_there: int = target.value("SELECT timeline()")
        self._snapshot = ""
        # The target's planner statistics do not include this tenant yet.
        target.run(f"BEGIN; SET LOCAL enable_seqscan = off; SET LOCAL enable_nestloop = off; CREATE SCHEMA {_SCHEMA}")
        for name, columns in self._columns.items():
            target.run(f"CREATE UNLOGGED TABLE {_SCHEMA}.{name} AS SELECT {', '.join(columns)} FROM {name} LIMIT 0")
        for number in _NUMBERS:
            target.run(f"CREATE UNLOGGED TABLE {_SCHEMA}.{number} (was bigint PRIMARY KEY, becomes bigint)")

    def catch_up(self, *, is_last: bool = False) -> int:
        """Copy the rows changed since the last call to the target shard, and return their number. Raises NotMoved."""
        self._reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        snapshot = self._reader.value("SELECT pg_current_snapshot()::text")
        if self._reader.value(_TIMELINES) != self._safe:
            raise NotMoved("somebody has just decided about a failover. Try again.")
        sent = sum(self._sync_table(table) for table in MOVED if is_last or table is not TOKENS)
        self._reader.run("COMMIT")
        self._snapshot = snapshot
        if is_last:
            self._target.run(f"DROP SCHEMA {_SCHEMA} CASCADE")
        return sent

    def _sync_table(self, table: Table) -> int:
        """Copy one table's changed rows. Each is deleted and reinserted, since the target's triggers reject UPDATE."""
        name, key = table.name, ", ".join(table.key)
        arrived = f"{_SCHEMA}.{name}"
        query = self._query(table)
        if key:
            wanted, written = self._reader.run(
                f"SELECT count(*), count(*) FILTER (WHERE {self._is_new(table)}) FROM {name} s WHERE {table.rows}"
            ).fetchall()[0]
            if not written and wanted == self.rows[name]:
                return 0
        sent = self._reader.send(query, to=self._target, into=arrived)
        self._renumber(table)
        if key and self.rows[name]:
            self._remove(table, f"SELECT {self._values(table, table.key)} FROM {arrived} s")
            if self.rows[name] + sent != wanted:
                self._remove_vanished(table)
        self._add(table)
        self._target.run(f"TRUNCATE {arrived}")
        if key and self.rows[name] != wanted:
            raise NotMoved(f"the copy of {name} has {self.rows[name]:,} rows, not {wanted:,}. Try again.")
        return sent

    def _is_new(self, table: Table) -> str:
        if not self._snapshot or table is TOKENS:
            return "true"
        # This also matches some rows that the last round already saw. They are sent again.
        oldest = int(self._snapshot.partition(":")[0])
        since = f"age(s.xmin) BETWEEN 0 AND (SELECT age('{oldest}'::xid8::xid))"
        if table is not HISTORY:
            return since
        return f"{since} AND s.xid >= {oldest} AND NOT txid_visible_in_snapshot(s.xid, '{self._snapshot}')"

    def _query(self, table: Table) -> str:
        columns, tables = {column: f"s.{column}" for column in self._columns[table.name]}, f"{table.name} s"
        if table in (WORK, ARCHIVE):
            columns |= {"timeline_shift": "o.timeline_shift", "enqueue_timeline": "o.enqueue_timeline"}
            # The target does not know that an operation enqueued in a resend period may be older than its row.
            columns["enqueued_at"] = (
                "CASE WHEN o.enqueue_timeline < 1 THEN first_enqueued(s.enqueued_at) ELSE s.enqueued_at END"
            )
            tables += (
                f", on_other_server(s.fence, s.timeline_shift, s.enqueue_timeline, ARRAY{self._safe}::bigint[],"
                f" {self._safe[-1]}, {self._timeline_there}) o"
            )
        return f"SELECT {', '.join(columns.values())} FROM {tables} WHERE {table.rows} AND {self._is_new(table)}"

    def _renumber(self, table: Table) -> None:
        """Give the copied rows new ids from the target shard's sequences, keeping the order of their old ids."""
        for number in _NUMBERS.keys() & self._columns[table.name]:
            self._target.run(
                f"INSERT INTO {_SCHEMA}.{number} SELECT s.{number},"
                " nextval((SELECT pg_get_serial_sequence(%s, %s)::regclass))"
                f" FROM (SELECT DISTINCT {number} FROM {_SCHEMA}.{table.name} WHERE {number} IS NOT NULL) s"
                f" WHERE {_renumbered(number)} IS NULL ORDER BY s.{number}",
                _NUMBERS[number],
                number,
            )

    def _values(self, table: Table, columns: tuple[str, ...]) -> str:
        return ", ".join(_renumbered(one) if one in _NUMBERS else table.anew.get(one, f"s.{one}") for one in columns)

    def _remove(self, table: Table, keys: str) -> None:
        key, same = ", ".join(table.key), " AND ".join(f"t.{column} = k.{column}" for column in table.key)
        places = f"SELECT (SELECT t.ctid FROM {table.name} t WHERE {same}) FROM ({keys} OFFSET 0) k ({key})"
        removal = f"DELETE FROM {table.name} WHERE ctid = ANY (ARRAY({places}))"
        if table in (WORK, ARCHIVE):
            removal = (
                f"WITH gone AS ({removal} RETURNING op_digest)"
                " DELETE FROM item_key WHERE op_digest = ANY (ARRAY(TABLE gone))"
            )
        self.rows[table.name] -= self._target.run(removal).rowcount

    def _remove_vanished(self, table: Table) -> None:
        """Delete a table's copied rows from the target shard if the source shard no longer has their keys."""
        key, kept = ", ".join(table.key), f"{_SCHEMA}.kept"
        self._target.run(f"CREATE UNLOGGED TABLE {kept} AS SELECT {key} FROM {table.name} LIMIT 0")
        self._reader.send(f"SELECT {key} FROM {table.name} WHERE {table.rows}", to=self._target, into=kept)
        self._remove(
            table,
            f"SELECT {key} FROM {table.name} WHERE {table.rows}"
            f" EXCEPT SELECT {self._values(table, table.key)} FROM {kept} s",
        )
        self._target.run(f"DROP TABLE {kept}")

    def _add(self, table: Table) -> None:
        columns = tuple(column for column in self._columns[table.name] if column != HISTORY.number)
        arrived, order = f"{_SCHEMA}.{table.name} s", f"ORDER BY s.{table.number}" if table.number else ""
        self.rows[table.name] += self._target.run(
            f"INSERT INTO {table.name} ({', '.join(columns)}) OVERRIDING SYSTEM VALUE"
            f" SELECT {self._values(table, columns)} FROM {arrived} {order}"
        ).rowcount
        if table in (WORK, ARCHIVE):
            self._target.run(
                f"INSERT INTO item_key SELECT op_digest, tenant_digest, tenant_id, operation_id FROM {arrived}"
            )


def _renumbered(number: str) -> str:
    return f"(SELECT n.becomes FROM {_SCHEMA}.{number} n WHERE n.was = s.{number})"
