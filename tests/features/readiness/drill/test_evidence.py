"""Evidence of a drill: what production accepts, and what it refuses."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fencewatch.workitems.features.readiness.controls import ALWAYS_DRILLED, FAULTS
from fencewatch.workitems.features.readiness.drill import evidence
from fencewatch.workitems.features.readiness.drill.verdicts import Result
from fencewatch.workitems.jobs import Target
from tests.factories.jobs import define_and_sync

pytestmark = pytest.mark.usefixtures("own_job_types")


@pytest.fixture
def found(database: Any) -> evidence.Evidence:
    """A drill that passed."""
    results = [Result(fault=fault, passed=True, says="Counted 1 effect.") for fault in ALWAYS_DRILLED]
    return evidence.evidence_of(define_and_sync(Target.A), results, place="staging")


def drilled(superuser: Any) -> bool:
    return bool(superuser.execute("SELECT drilled_at('billing.refund') IS NOT NULL").fetchone()[0])


def test_a_file_from_staging_counts_in_production_and_the_audit_log_says_who_vouches(
    found: evidence.Evidence, superuser: Any, tmp_path: Path
) -> None:
    evidence.write(found, tmp_path / "file.json")
    assert not drilled(superuser)
    evidence.record(evidence.read(tmp_path / "file.json"), reason="release 4.2")
    assert drilled(superuser)
    subject = superuser.execute("SELECT subject FROM audit_entry WHERE verb = 'drill_record'").fetchone()[0]
    assert (subject["of"], subject["checksum"], subject["failed"]) == ("billing.refund", found.checksum, [])
    with pytest.raises(evidence.BadEvidence, match="on record already"):
        evidence.record(found, reason="again")


def test_a_failed_fault_and_a_changed_definition_end_what_a_drill_showed(
    found: evidence.Evidence, superuser: Any
) -> None:
    evidence.record(found, reason="release 4.2")
    results = [{**result, "passed": result["fault"] != "kill"} for result in found.results]
    later = replace(found, drill="6c0e7f0e-0000-4000-8000-000000000001", results=results)
    evidence.record(replace(later, ended_at=found.ended_at.replace("+00:00", ".5+00:00")), reason="release 4.3")
    assert not drilled(superuser)


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"fingerprint": "0" * 64}, "another definition"),
        ({"job_type": "billing.unknown"}, "another definition"),
        ({"ended_at": "2999-01-01T00:00:00+00:00"}, "future"),
    ],
)
def test_production_refuses_what_does_not_belong_there(
    found: evidence.Evidence, superuser: Any, changes: dict[str, str], why: str
) -> None:
    with pytest.raises(evidence.BadEvidence, match=why):
        evidence.record(replace(found, **changes), reason="release 4.2")
    assert superuser.execute("SELECT count(*) FROM drill").fetchone() == (0,)


def test_a_file_that_was_changed_by_accident_or_is_something_else_is_refused(
    found: evidence.Evidence, tmp_path: Path
) -> None:
    file = tmp_path / "file.json"
    evidence.write(found, file)
    whole = json.loads(file.read_text())
    file.write_text(json.dumps({**whole, "place": "elsewhere"}))
    with pytest.raises(evidence.BadEvidence, match="was changed"):
        evidence.read(file)
    for content in ("", "[]", "{}", '{"checksum": 1}', json.dumps({**whole, "more": 1}), "\xff"):
        file.write_text(content, encoding="latin-1")
        with pytest.raises(evidence.BadEvidence, match=r"evidence file|UTF-8"):
            evidence.read(file)
    with pytest.raises(evidence.BadEvidence, match="cannot be read"):
        evidence.read(tmp_path / "missing.json")


SAVED = evidence.Evidence(
    drill="6f1c0f0e-3c56-4f0b-9d55-2b1f4a0c7e11",
    job_type="pay_back",
    fingerprint="ab",
    place="staging",
    ended_at="2026-03-01T14:30:00+00:00",
    results=[{"fault": next(iter(FAULTS)), "passed": True, "says": "One effect."}],
)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be"])
def test_a_file_may_be_saved_again_on_windows(encoding: str, tmp_path: Path) -> None:
    file = tmp_path / "file.json"
    evidence.write(SAVED, file)
    file.write_text(file.read_text(), encoding=encoding, newline="\r\n")
    assert evidence.read(file) == SAVED


@pytest.mark.parametrize(
    ("part", "times", "says"),
    [
        ('{\n "a": secret}', 1, r"not valid JSON at line 2, column 7\.$"),
        ("[", 100_000, "nested deeper than 64 levels"),
        (" ", 2**20 + 1, "larger than 1 MiB"),
    ],
)
def test_a_refusal_names_the_place_or_the_limit(part: str, times: int, says: str, tmp_path: Path) -> None:
    (tmp_path / "file.json").write_text(part * times)
    with pytest.raises(evidence.BadEvidence, match=says):
        evidence.read(tmp_path / "file.json")


def test_nobody_adds_a_result_without_an_audit_entry(found: evidence.Evidence) -> None:
    from django.db import ProgrammingError, connections

    with pytest.raises(ProgrammingError, match="permission denied"), connections["owner"].cursor() as cursor:
        cursor.execute("UPDATE fencewatch.drill SET passed = true")
