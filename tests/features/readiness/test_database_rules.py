"""The checks try to break the rules of the database. They name each rule that somebody has taken away."""

import time
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from django.db import IntegrityError, connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.features.readiness import database_rules as rules
from fencewatch.workitems.features.readiness.acknowledgement import acknowledged_late
from fencewatch.workitems.features.readiness.result import Result
from fencewatch.workitems.protocol import writes
from tests.factories import many_items
from tests.factories.items import JOB_TYPE, add_job_type, enqueue

CHECKS: dict[str, Callable[[str], Result]] = {
    "tenant_in_key": rules.tenant_in_key,
    "payload_bound": rules.payload_bound,
    "claimed_once": rules.claimed_once,
    "late_write_refused": rules.late_write_refused,
    "attempts_end": rules.attempts_end,
    "guard_in_place": rules.guard_in_place,
    "acknowledged_late": acknowledged_late,
}
# A change by a superuser, and what the sentence of a check names because of it.
BROKEN = (
    ("DROP POLICY worker_read ON work_item", "guard_in_place", "policy worker_read on work_item"),
    ("ALTER TABLE work_item DROP CONSTRAINT claimed_iff_leased", "guard_in_place", "constraint claimed_iff_leased"),
    ("ALTER TABLE work_item DISABLE TRIGGER guard_claim", "guard_in_place", "trigger guard_claim on work_item"),
    ("ALTER TABLE work_item DISABLE TRIGGER guard_claim", "claimed_once", "while the lease of another worker runs"),
    ("ALTER TABLE work_item DISABLE TRIGGER guard_claim", "attempts_end", "more often than its job type allows"),
    (
        "ALTER TABLE work_item DROP CONSTRAINT work_item_pkey, ADD PRIMARY KEY (operation_id)",
        "tenant_in_key",
        "operation_id",
    ),
    (
        "GRANT UPDATE (payload_hash) ON work_item TO fencewatch_worker; ALTER TABLE work_item DISABLE TRIGGER USER",
        "payload_bound",
        "can change the payload hash",
    ),
)


def found(code: str) -> Result:
    return rules.run_check(CHECKS[code], "worker")


def test_an_untouched_database_passes_and_nothing_is_left(superuser: Any) -> None:
    tables = ("work_item", "work_event", "tenant", "job_type", "audit_entry", "item_key", "probe")
    count = "SELECT " + ", ".join(f"(SELECT count(*) FROM {table})" for table in tables)
    before = superuser.execute(count).fetchone()
    results = {code: found(code) for code in CHECKS}
    assert {code: result for code, result in results.items() if not result.passed} == {}
    assert superuser.execute(count).fetchone() == before


@pytest.mark.parametrize(("change", "code", "named"), BROKEN, ids=[f"{code} {named}" for _, code, named in BROKEN])
def test_a_rule_that_is_gone_is_named(change: str, code: str, named: str, superuser: Any) -> None:
    superuser.execute(change)
    result = found(code)
    assert result.passed is False
    assert named in result.says


@pytest.mark.usefixtures("database")
def test_every_write_that_a_late_worker_can_make_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """The statements of this worker have lost their condition on the fence."""
    text = writes._text

    def unfenced(name: str, *, waits: bool) -> str:
        return text(name, waits=waits).replace("AND w.fence = mine.fence", "")

    monkeypatch.setattr(writes, "_text", unfenced)
    result = found("late_write_refused")
    assert result.passed is False
    assert "begin, heartbeat, complete, fail, park, quarantine, release" in result.says


@pytest.mark.usefixtures("database")
def test_what_a_check_makes_cannot_be_committed() -> None:
    with pytest.raises(IntegrityError), transaction.atomic(using="worker"):
        connections["worker"].cursor().execute("SELECT fencewatch.begin_probe()")


def test_two_sessions_race_for_real_items_and_give_them_back(tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0])
    result = rules.run_check(partial(rules.claimed_once, job_types=[JOB_TYPE]), "worker")
    assert result.passed
    assert "Two sessions" in result.says
    (claim,) = protocol.claim(job_type=JOB_TYPE, worker="real")
    assert claim.attempts == 1


def test_a_locked_table_proves_nothing(superuser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rules, "_LIMITS", "SET LOCAL lock_timeout = '10ms'")
    with superuser.transaction():
        superuser.execute("LOCK TABLE tenant")
        assert found("tenant_in_key").passed is None


@pytest.mark.usefixtures("database")
def test_a_process_that_was_paused_proves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rules, "_LIMITS", "SET LOCAL idle_in_transaction_session_timeout = '10ms'")

    def paused(statement: str, *, using: str) -> Any:
        time.sleep(0.2)
        return fetch_row(statement, using=using)

    monkeypatch.setattr(rules, "fetch_row", paused)
    assert found("tenant_in_key").passed is None


def test_a_probe_reads_no_items_of_other_tenants(superuser: Any) -> None:
    many_items.fill(superuser, rows=5_000)
    scans = "SELECT pg_stat_get_xact_tuples_returned('fencewatch.work_item'::regclass)"
    with rules.rolled_back("worker"):
        probe = rules.Probe("worker")
        probe.enqueue(probe.north)
        probe.claim()
        before = fetch_row(scans, using="worker")
        probe.let_lease_run_out()
        assert len(probe.items()) == 1
        assert fetch_row(scans, using="worker") == before
