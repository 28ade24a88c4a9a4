"""A comparison in a table of a million items. With `-s`, it prints its seconds."""

import datetime
import io
import time

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.reports import comparison
from fencewatch.workitems.features.reports.columns import guessed, read
from fencewatch.workitems.features.reports.provider_file import describe
from tests.factories.items import guard_off
from tests.factories.people import add_person
from tests.factories.provider_files import AT, unknown_payments
from tests.factories.query_plans import count_scans

pytestmark = pytest.mark.long

# One item succeeds each ten seconds, half of them before the unknown ones.
SUCCEEDED = """
INSERT INTO work_item OVERRIDING SYSTEM VALUE
SELECT r.*
  FROM work_item w, generate_series(1, 1000000) n, LATERAL (SELECT w.effect_at + (n - 500000) * interval '10 s') t (at),
       jsonb_populate_record(w, jsonb_build_object(
           'operation_id', 'op-' || n, 'item_id', 1000 + n, 'op_digest', sha256(int8send(n)), 'state', 'succeeded',
           'idempotency_key', gen_random_uuid(), 'first_effect_at', at, 'effect_at', at, 'updated_at', at)) r
 WHERE w.operation_id = 'lost'
"""
REPORT = """
COPY (SELECT effect_at AS created, idempotency_key, -12.5 AS amount, 'paid' AS status FROM work_item
       WHERE state = 'succeeded' AND updated_at >= %s AND updated_at < %s ORDER BY updated_at) TO STDOUT (FORMAT csv, HEADER)
"""


def test_a_large_file_is_compared_and_a_small_one_reads_no_whole_table(superuser, tenants):
    unknown_payments(superuser, tenants[0], "lost")
    ada = add_person("ada", tenants[0])
    with guard_off(superuser):
        superuser.execute(SUCCEEDED)
    superuser.execute("VACUUM ANALYZE work_item")
    for lines, more, finding in (
        (5_000, b"", "absent"),
        (5_000, b"2026-01-01 12:00:00+00,strange,-1,paid\n", "not_covered"),
        (500_000, b"", "absent"),
        (499_998, b"2026-01-01 12:00:00+00,strange,-1,paid\n", "not_covered"),
    ):
        half = datetime.timedelta(seconds=5 * lines)
        with superuser.cursor().copy(REPORT, [AT - half, AT + half]) as copy:
            file = io.BytesIO(b"".join(copy) + more)
        described, scans = describe(file), count_scans(superuser)
        with operator_context(ada.pk, writes=True):
            report = comparison.keep(file, described, job_type="test.job", tenant=None)
        columns = guessed(described)
        understood, started = read(file, described, columns), time.perf_counter()
        with operator_context(ada.pk, writes=True):
            comparison.compare(report, understood, columns, complete=True)
            assert comparison.findings(report) == {finding: 1}
        print(
            f"{described.lines:,} lines, {'one' if more else 'none'} unexplained: {time.perf_counter() - started:.1f} s"
        )
        assert lines > 5_000 or count_scans(superuser) == scans
