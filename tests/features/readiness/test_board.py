"""The board puts together what machines checked, what people stated and how drills ended."""

from typing import Any
from uuid import uuid4

import pytest

from fencewatch.workitems.features.readiness.board import Readiness, Standing, board
from fencewatch.workitems.features.readiness.controls import ALWAYS_DRILLED, ATTESTATIONS, CHECKS
from tests.factories.items import JOB_TYPE, add_job_type


@pytest.fixture
def shown(superuser: Any) -> Any:
    """A job type for which everything is shown."""
    add_job_type(target="B")
    for code in CHECKS:
        superuser.execute(
            "INSERT INTO control_check (job_type, code, passed, says) VALUES (%s, %s, true, 'It does.')",
            [JOB_TYPE, code],
        )
    for kind in ATTESTATIONS:
        superuser.execute(
            "INSERT INTO statement (job_type, kind, says, expires_on) VALUES (%s, %s, 'Ann', '2099-01-01')",
            [JOB_TYPE, kind],
        )
    drilled(superuser)
    return superuser


def drilled(superuser: Any, *, faults: tuple[str, ...] = ALWAYS_DRILLED, failed: str = "", of: str = "test") -> None:
    drill = uuid4()
    for fault in faults:
        superuser.execute(
            "INSERT INTO drill (drill_id, fault, job_type, fingerprint, passed, says, place, ended_at)"
            " VALUES (%s, %s, %s, %s, %s, 'Tried.', 'staging', clock_timestamp())",
            [drill, fault, JOB_TYPE, of, fault != failed],
        )


def only() -> Readiness:
    (found,) = board()
    return found


def open_evidence() -> dict[str, Standing]:
    return {evidence.code: evidence.standing for cell in only().open for evidence in cell.open}


@pytest.mark.usefixtures("shown")
def test_a_job_type_with_all_evidence_is_a_go_for_the_pages_role_too() -> None:
    assert only().is_go
    assert [cell.standing for cell in only().cells] == [Standing.HOLDS] * 9
    assert [found.is_go for found in board(job_type=JOB_TYPE, using="owner")] == [True]


def test_any_one_missing_piece_is_enough_for_a_no_go(shown: Any) -> None:
    pieces = [
        *(("control_check", "code", code) for code in CHECKS),
        *(("statement", "kind", kind) for kind in ATTESTATIONS),
        *(("drill", "fault", fault) for fault in ALWAYS_DRILLED),
    ]
    for table, column, code in pieces:
        shown.execute(f"CREATE TEMPORARY TABLE kept AS SELECT * FROM {table} WHERE {column} = '{code}'")
        shown.execute(f"DELETE FROM {table} WHERE {column} = '{code}'")
        assert not only().is_go, code
        assert code in open_evidence()
        shown.execute(f"INSERT INTO {table} OVERRIDING SYSTEM VALUE SELECT * FROM kept; DROP TABLE kept")
    assert only().is_go


def test_each_missing_piece_is_a_no_go_of_its_own(shown: Any) -> None:
    shown.execute("UPDATE control_check SET passed = false, says = 'It lies.' WHERE code = 'reconciler_answers'")
    shown.execute("UPDATE control_check SET passed = NULL WHERE code = 'target_refuses'")
    shown.execute("UPDATE control_check SET looked_at = looked_at - interval '2 days' WHERE code = 'claimed_once'")
    shown.execute("UPDATE statement SET expires_on = '2020-01-01' WHERE kind = 'runbook'")
    drilled(shown, failed="kill")
    assert not only().is_go
    assert open_evidence() == {
        "claimed_once": Standing.NOT_SHOWN,
        "target_refuses": Standing.NOT_SHOWN,
        "reconciler_answers": Standing.FAILS,
        "kill": Standing.FAILS,
        "runbook": Standing.NOT_SHOWN,
    }
    assert all(evidence.next_step for cell in only().open for evidence in cell.open)


def test_a_drill_of_another_definition_does_not_count(shown: Any) -> None:
    add_job_type(target="B", fingerprint="changed")
    assert open_evidence() == dict.fromkeys(ALWAYS_DRILLED, Standing.NOT_SHOWN)
    drilled(shown, of="changed", faults=(*ALWAYS_DRILLED, "failover"), failed="failover")
    assert open_evidence() == {"failover": Standing.FAILS}


def test_only_the_newest_drill_of_a_job_type_counts_and_only_if_it_tried_everything(shown: Any) -> None:
    def counts(job_type: str = JOB_TYPE) -> bool:
        (found,) = shown.execute("SELECT drilled_at(%s) IS NOT NULL", [job_type]).fetchone()
        return bool(found)

    add_job_type("other.job", target="B")
    assert (counts(), counts("other.job")) == (True, False)
    drilled(shown, failed="kill")
    assert not counts()
    drilled(shown)
    assert counts()
    drilled(shown, faults=("pause", "kill"))
    assert not counts()
    drilled(shown)
    add_job_type(target="B", fingerprint="changed")
    assert not counts()


def answers(superuser: Any) -> tuple[bool, bool]:
    """Whether the board says go, and whether the drill counts for a cut-over."""
    return only().is_go, superuser.execute("SELECT drilled_at(%s) IS NOT NULL", [JOB_TYPE]).fetchone()[0]


def test_a_drill_without_a_failover_does_not_hide_that_the_last_one_failed(shown: Any) -> None:
    drilled(shown, faults=(*ALWAYS_DRILLED, "failover"), failed="failover")
    drilled(shown)
    assert answers(shown) == (False, False)
    assert "--failover" in only().steps[0]
    drilled(shown, faults=(*ALWAYS_DRILLED, "failover"))
    assert answers(shown) == (True, True)


def test_the_drill_of_a_definition_counts_again_after_a_later_one_was_taken_back(shown: Any) -> None:
    drilled(shown, of="taken back", failed="kill")
    assert answers(shown) == (True, True)


@pytest.mark.usefixtures("database")
def test_harmless_work_needs_no_drill_but_an_owner() -> None:
    add_job_type(target="E", side_effect="idempotent")
    assert open_evidence().keys() == {*CHECKS, *ATTESTATIONS}
