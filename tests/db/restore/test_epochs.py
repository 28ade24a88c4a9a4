"""Epochs and `fencewatch restored`. tests/faults/test_restores.py restores real backups."""

import io
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import IntegrityError

from fencewatch.workitems import protocol
from fencewatch.workitems.db.guards import drift, install
from fencewatch.workitems.db.restore import marks, status
from fencewatch.workitems.features.restores import epochs
from tests.factories import failovers
from tests.factories.items import HASH, JOB_TYPE, add_job_type, claim_one, enqueue, let_leases_run_out, row
from tests.factories.people import add_person
from tests.factories.restores import restore, suspend
from tests.fixtures.cluster import Database, signed_in_as


@pytest.fixture
def north(tenants: tuple[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", str(tmp_path / "fencewatch.mark"))
    add_job_type(target="C")
    return tenants[0]


def restored(*words: str) -> str:
    said = io.StringIO()
    call_command("restored", *words, stdout=said)
    return said.getvalue()


def claims() -> list[protocol.Claim]:
    return protocol.claim(job_type=JOB_TYPE, worker="host/1/aaaa")


def suspension() -> str | None:
    return status.read(using="keeper").suspension


@pytest.mark.parametrize("because", ["went_back", "other_database", "by_hand", "awaits_confirmation"])
def test_a_suspended_database_takes_work_but_gives_out_and_ends_none(because: str, north: str, superuser: Any) -> None:
    enqueue(north, "held")
    held = claim_one()
    suspend(superuser, because)
    enqueue(north)
    let_leases_run_out(superuser)
    assert (claims(), protocol.due({JOB_TYPE: None}), suspension()) == ([], {}, because)
    assert protocol.send([protocol.Write(protocol.Verb.BEGIN, held)], using="worker") == [None]
    assert protocol.send([protocol.Write(protocol.Verb.FAIL, held, "no")], using="worker") == [None]
    assert (row(north, "held")["state"], row(north)["state"]) == ("claimed", "queued")


def test_the_sweep_calls_nothing_failed_while_suspended(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(target="C", max_attempts=1)
    enqueue(tenants[0])
    claim_one()
    let_leases_run_out(superuser)
    suspend(superuser)
    assert protocol.sweep() == protocol.Swept(queued=0, failed_terminal=0, unknown=0)
    restore()
    assert protocol.sweep() == protocol.Swept(queued=0, failed_terminal=0, unknown=1)


def test_a_worker_whose_statements_are_prepared_sees_the_new_epoch(north: str) -> None:
    for number in range(8):
        enqueue(north, f"op-{number}")
    before = [claim_one() for _ in range(7)]
    epoch = restore()
    after = claim_one()
    assert (before[-1].must_reconcile, after.must_reconcile) == (False, True)
    assert after.fence >> 32 == epoch.first_timeline
    assert protocol.send([protocol.Write(protocol.Verb.BEGIN, before[-1])], using="worker") == [None]


def test_a_worker_whose_statements_are_prepared_sees_a_raised_base_of_fences(north: str, superuser: Any) -> None:
    for operation in ("before", "after"):
        enqueue(north, operation)
    claim_one()
    superuser.execute("CREATE OR REPLACE FUNCTION fence_base() RETURNS bigint LANGUAGE sql IMMUTABLE RETURN 5000000000")
    assert claim_one().fence == 5_000_000_001


def test_operations_of_the_resend_period_are_in_doubt_with_a_key_window_from_the_backup(
    north: str, database: Database
) -> None:
    since = datetime.now(UTC) - timedelta(days=3)
    restore(lost_since=since)
    enqueue(north, "by the function")
    with signed_in_as("worker", database) as worker:
        worker.execute(
            "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type)"
            " VALUES (%s, 'by an insert', %s, 'r', %s)",
            [north, HASH, JOB_TYPE],
        )
    assert "from now on" in restored("--end-resend")
    enqueue(north, "later")
    assert [(one.must_reconcile, one.window_from) for one in (claim_one(), claim_one(), claim_one())] == [
        (True, since),
        (True, since),
        (False, None),
    ]
    assert "No resend period" in restored("--end-resend")


@pytest.mark.parametrize("target", ["A", "B"])
def test_an_operation_that_is_sent_again_may_have_run_where_its_job_type_acted_before(
    target: str, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(target=target)
    restore(lost_since=datetime.now(UTC) - timedelta(hours=1))
    superuser.execute("UPDATE job_type SET moved_at = clock_timestamp()")
    enqueue(tenants[0])
    claim = claim_one()
    assert (claim.must_reconcile, claim.held_by_others) == (True, True)


def test_the_resend_period_runs_out(north: str) -> None:
    restored("--resend-hours", "0")
    enqueue(north)
    assert not claim_one().must_reconcile


def test_the_lost_period_starts_at_the_last_check_in_and_is_in_the_audit_log(north: str, superuser: Any) -> None:
    marks.check_in(using="keeper")
    (checked_in,) = superuser.execute("SELECT seen_at FROM server_run").fetchone()
    suspend(superuser, "other_database")
    restored("--lost", "--reason", "the disk broke")
    now = status.read(using="keeper")
    assert (now.epoch, now.suspension, now.lost_since, now.is_resending) == (2, None, checked_in, True)
    assert now.resend_until - now.lost_until == timedelta(hours=24)
    assert superuser.execute(
        "SELECT (subject ->> 'lost_since')::timestamptz, reason FROM audit_entry JOIN audit_text USING (entry_id)"
        " WHERE verb = 'restored'"
    ).fetchall() == [(checked_in, "the disk broke")]


def test_a_planned_move_goes_on_when_two_persons_have_recorded_it(north: str, superuser: Any) -> None:
    people = add_person("ada", None), add_person("ben", None)
    enqueue(north)
    suspend(superuser, "other_database")
    said = restored("--nothing-lost")
    epoch = epochs.current()
    assert f"failover propose NAME {epoch.from_timeline} {epoch.first_timeline}" in said
    proposal = failovers.propose(people[0], epoch.from_timeline, epoch.first_timeline).failover_id
    assert (claims(), "failover propose" in restored(), epochs.current()) == ([], True, epoch)
    failovers.confirm(people[1], proposal)
    assert not claim_one().must_reconcile


def test_a_move_that_nobody_confirms_can_go_on_as_a_loss(north: str, superuser: Any) -> None:
    enqueue(north)
    suspend(superuser, "awaits_confirmation")
    restored("--lost")
    assert claim_one().must_reconcile


def test_a_second_run_of_the_command_changes_nothing_unless_told(north: str) -> None:
    assert "Epoch 2 has begun" in restored()
    assert "Nothing to do" in restored()
    assert "Suspended" in restored("--suspend")
    assert (suspension(), "Epoch 3 has begun" in restored()) == ("by_hand", True)
    with pytest.raises(IntegrityError):
        epochs.start(kind="lossy", after=2)


def test_an_install_keeps_the_epoch_and_finds_no_drift(north: str, superuser: Any) -> None:
    epoch = restore()
    install.install(again=True)
    assert superuser.execute("SELECT timeline()").fetchone() == (epoch.first_timeline,)
    assert (drift.differences(), suspension()) == ((), None)
    superuser.execute("CREATE OR REPLACE FUNCTION epoch_base() RETURNS bigint LANGUAGE sql STABLE RETURN 0")
    assert suspension() == "other_database"


def test_a_record_from_before_the_first_epoch_counts_only_for_timelines_that_the_server_still_had(
    superuser: Any,
) -> None:
    superuser.execute(
        "INSERT INTO lossless_failover (from_timeline, to_timeline, proposed_at, proposed_by, expires_at, confirmed_at,"
        " confirmed_by) VALUES (1, 2, '2020-01-01Z', 1, '2020-01-02Z', '2020-01-01Z', 2)"
    )
    assert superuser.execute("SELECT nothing_lost(1, 2)").fetchone() == (False,)
    superuser.execute("UPDATE epoch SET first_timeline = 2")
    assert superuser.execute("SELECT nothing_lost(1, 2)").fetchone() == (True,)


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (["--resend-hours", "nan"], "from 0 to 2160"),
        (["--resend-hours=-1"], "from 0 to 2160"),
        (["--since", "2026-03-01 02:00"], "time zone"),
        (["--since", "9999-01-01T00:00Z"], "past time"),
        (["--lost", "--nothing-lost"], "not allowed"),
        (["--reason", "x" * 2001], "2,000 characters"),
    ],
)
def test_bad_options_are_refused_with_their_cause(words: list[str], cause: str, database: Database) -> None:
    with pytest.raises(CommandError, match=cause):
        restored(*words)
    assert epochs.current().number == 1


@pytest.mark.parametrize("role", ["web", "worker", "keeper"])
def test_only_the_owner_starts_an_epoch(role: str, database: Database) -> None:
    with signed_in_as(role, database) as connection, pytest.raises(psycopg.errors.InsufficientPrivilege):
        connection.execute("SELECT fencewatch.start_epoch(1, 'proved', '0', NULL)")
