"""Measures how long it takes to seal and check the audit log. `make bench` prints the results."""

import time
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.features.audit import seals

ENTRIES = 100_000


@pytest.mark.bench
def test_every_entry_is_sealed_and_checked(database: Any, capsys: pytest.CaptureFixture[str]) -> None:
    with connections["owner"].cursor() as cursor:
        started = time.perf_counter()
        cursor.execute(
            "SELECT count(fencewatch.enter('test', 'applied', why => 'x' || n, of_subject =>"
            " jsonb_build_object('n', n)))"
            " FROM generate_series(1, %s) n",
            [ENTRIES],
        )
        appended = time.perf_counter() - started
    started = time.perf_counter()
    while seals.seal():
        pass
    sealed = time.perf_counter() - started
    started = time.perf_counter()
    found = seals.verify()
    verified = time.perf_counter() - started
    assert (found.faults, found.entries, found.unsealed) == ((), ENTRIES, 0)
    with capsys.disabled():
        print(
            f"\naudit log: {ENTRIES / appended:,.0f} entries/s appended, {ENTRIES / sealed:,.0f} sealed,"
            f" {ENTRIES / verified:,.0f} checked ({ENTRIES:,} in {verified:.1f} s); sealing takes"
            f" {sealed / appended:.2f} of appending's time"
        )
