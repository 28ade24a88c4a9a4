"""The whole life of items in one database: enqueued, done, archived and removed."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import psycopg

from fencewatch.demo import servers
from tests.benchmarks.load.queue import ENGINE, IS_LEFT, Program, Queue, ask, told
from tests.benchmarks.server import Void
from tests.benchmarks.sizing.meter import Figures, Meter

PROGRAMS = "tests.benchmarks.sizing.programs"
STEP = 2_000  # items that wait at most, while the table is filled
VACUUMS = 5  # while it is filled; autovacuum looks only once a minute
# name: task, items, items of one enqueue, items a second
LOADS = {"steady": ("c", 5_000, 100, 1_000), "type A": ("a", 2_000, 100, 500), "single": ("c", 300, 1, 50)}
ARCHIVED = 0.1  # the share of the items that go on to the archive, and are removed from there

_BYTES = """
SELECT pg_table_size('work_item') AS table, pg_indexes_size('work_item') AS indexes,
       pg_total_relation_size('item_key') AS key, pg_total_relation_size('payload') AS payload,
       (SELECT sum(pg_total_relation_size(relid))::bigint FROM pg_partition_tree('work_event')) AS history,
       pg_total_relation_size('archived_item') AS archive, pg_total_relation_size('tombstone') AS tombstone,
       pg_indexes_size('item_key') AS digests
"""
_CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND usename ~ '^fencewatch_'"
# Time passes without a change of rows, which would make their tables larger.
_BORN_OLD = """
ALTER TABLE payload ALTER stored_at SET DEFAULT clock_timestamp() - interval '2 days';
ALTER TABLE tombstone ALTER written_at SET DEFAULT clock_timestamp() - interval '2 hours'
"""
_DUE = """
CREATE OR REPLACE FUNCTION fencewatch.kept_since(of_kind text, of_type text DEFAULT '', of_state text DEFAULT '')
RETURNS timestamptz LANGUAGE sql STABLE RETURN CASE of_kind WHEN '{kind}' THEN timestamptz '{until}' ELSE '-infinity' END
"""


def measure(server: servers.Postgres, queue: Queue, *, size: int) -> Figures:
    """What one item costs in a table of this size. Raises: Void."""
    queue.run("prepare")
    with queue.connect() as superuser:
        superuser.execute(_BORN_OLD)
        meter = Meter(server=server, superuser=superuser)
        with (
            queue.started(ENGINE, "work") as worker,
            queue.started(PROGRAMS, "producer") as producer,
            queue.started(PROGRAMS, "keeper") as keeper,
        ):
            told(worker)
            ask(worker)
            told(keeper)
            _work(Crew(meter=meter, queue=queue, producer=producer, worker=worker, keeper=keeper), size=size)
        _keep(meter, queue, items=int(size * ARCHIVED))
    return meter.figures


@dataclass(kw_only=True)
class Crew:
    meter: Meter
    queue: Queue
    producer: Program
    worker: Program
    keeper: Program
    enqueued: int = 0

    def do(self, task: str, items: int, batch: int, rate: int) -> None:
        """Enqueue items, and wait until their handlers have run."""
        ask(self.producer, f"{task} {items} {batch} {rate}")
        self.enqueued += items
        self.queue.await_handlers(self.worker, self.enqueued)

    @contextmanager
    def measuring(self, name: str, *, items: int) -> Iterator[None]:
        programs = {"producer": self.producer.pid, "worker": self.worker.pid, "keeper": self.keeper.pid}
        with self.meter.measuring(name, items=items, programs=programs):
            yield
            self.meter.figures[f"{name}: connections"] = self.meter.one(_CONNECTIONS)
            while self.meter.one(IS_LEFT):
                time.sleep(0.05)
        _require(self.meter, "work_item WHERE state = 'succeeded' AND attempts = 1", self.enqueued)


def _work(crew: Crew, *, size: int) -> None:
    crew.do("c", 2, 1, 1)  # everything is loaded and connected
    with (
        _growth(crew.meter, "table", "indexes", "key", "payload", "history", "digests", items=size),
        crew.measuring("bulk", items=size),
    ):
        for _ in range(VACUUMS):
            for _ in range(size // VACUUMS // STEP):
                crew.do("c", STEP, 1_000, 10**9)
            crew.meter.superuser.execute("VACUUM work_item, work_event, item_key, payload")
    crew.meter.superuser.execute("ANALYZE")
    for name, load in LOADS.items():
        with crew.measuring(name, items=load[1]):
            crew.do(*load)


def _keep(meter: Meter, queue: Queue, *, items: int) -> None:
    """Call the keeper's functions under its role, without its pauses, for the oldest items."""
    everything = meter.one("SELECT count(*) FROM work_item")
    until = meter.one("SELECT updated_at FROM work_item ORDER BY 1 OFFSET %s LIMIT 1", items)
    items = meter.one("SELECT count(*) FROM work_item WHERE updated_at < %s", until)
    with psycopg.connect(queue.url, user="fencewatch_keeper", autocommit=True) as keeper:

        def whole_round(step: str) -> None:
            meter.superuser.execute("UPDATE archive_round SET began_at = '-infinity', after_end = NULL")
            meter.superuser.execute("UPDATE retention_round SET began_at = '-infinity', ended_at = '-infinity'")
            while keeper.execute(f"SELECT is_over FROM fencewatch.{step}".encode()).fetchone() != (True,):
                pass

        meter.superuser.execute(_DUE.format(kind="work_table", until=until))
        with _growth(meter, "archive", "tombstone", items=items), meter.measuring("archive", items=items, programs={}):
            whole_round("archive(500)")  # writes tombstones
            whole_round("archive(500)")
        _require(meter, "archived_item", items)
        meter.superuser.execute("VACUUM ANALYZE work_item, archived_item, tombstone")
        with meter.measuring("look", items=everything, programs={}):
            whole_round("retire(64, false)")
        meter.superuser.execute(_DUE.format(kind="work", until=until))
        for name in ("mark", "remove"):
            with meter.measuring(name, items=items, programs={}):
                whole_round("retire(64, false)")
            meter.figures[f"{name}: database"] -= meter.figures["look: database"] * (everything - items) / items
            meter.superuser.execute("UPDATE tombstone SET written_at = DEFAULT")
        _require(meter, "archived_item", 0)
        _require(meter, "payload", everything - items)


def _require(meter: Meter, rows: str, wanted: int) -> None:
    if (found := meter.one(f"SELECT count(*) FROM {rows}")) != wanted:
        raise Void(f"{found:,} rows of {rows} instead of {wanted:,}")


@contextmanager
def _growth(meter: Meter, *parts: str, items: int) -> Iterator[None]:
    sizes = f"SELECT to_jsonb(s) FROM ({_BYTES}) s"
    before = meter.one(sizes)
    yield
    after = meter.one(sizes)
    meter.figures.update({part: (after[part] - before[part]) / items for part in parts})
