"""How long the stop is for a large database of format 1. With `-s` this prints the time."""

import time
from pathlib import Path

import psycopg
import pytest

from tests.upgrades.format_1 import filled_installation

pytestmark = [pytest.mark.long, pytest.mark.programs]

# A tenth of the items stays queued, and a hundredth becomes unknown.
FILL = """
INSERT INTO payload (tenant_id, payload_ref, body)
SELECT 'north', 'many' || n, convert_to(repeat('x', 200), 'UTF8') FROM generate_series(1, 200000) n;
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type)
SELECT 'north', 'many' || n, sha256('x'), 'many' || n, 'pay' FROM generate_series(1, 200000) n;
UPDATE work_item SET state = 'claimed', fence = fence + 1, stamping_fence = fence + 1, attempts = 1, lease_owner = 'many',
       lease_expires_at = now() + interval '1 hour'
 WHERE operation_id ~ '^many.*[1-9]$';
UPDATE work_item SET effect_fence = fence, effect_at = now() WHERE lease_owner = 'many';
UPDATE work_item SET state = CASE WHEN operation_id ~ '01$' THEN 'unknown' ELSE 'succeeded' END, outcome_code = 'ended'
 WHERE lease_owner = 'many'
"""
COUNTS = "SELECT (SELECT count(*) FROM work_item), (SELECT count(*) FROM work_event)"
SIZES = "SELECT pg_database_size(current_database()) / 1000000, (pg_current_wal_lsn() - '0/0')::bigint / 1000000"


def test_200000_items_are_upgraded(tmp_path: Path) -> None:
    with filled_installation(tmp_path, on_disk=True) as shop:
        with psycopg.connect(shop.variables["WORKER_DATABASE_URL"], options="-c fencewatch.worker=stamps") as worker:
            worker.execute(FILL)
        shop.ask("VACUUM FULL ANALYZE")
        ((items, events),), ((size, wal),) = shop.ask(COUNTS), shop.ask(SIZES)
        started = time.monotonic()
        shop.set_up()
        seconds = time.monotonic() - started
        ((size_after, wal_after),) = shop.ask(SIZES)
        print(
            f"{items:,} items, {events:,} events: {seconds:.0f} s, {size} to {size_after} MB, {wal_after - wal} MB of WAL"
        )
        assert items > 200_000
        assert shop.ask(COUNTS) == [(items, events)]
        shop.require_upgraded()
