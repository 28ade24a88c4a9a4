"""Writes a drill's results to an evidence file in staging, and imports that file in production."""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime
from pathlib import Path
from typing import Any
from uuid import UUID, uuid4

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.readiness.controls import FAULTS
from fencewatch.workitems.features.readiness.drill.verdicts import Result
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.payloads import LIMIT_DEPTH
from fencewatch.workitems.jobs.payloads.json_errors import is_too_deep
from fencewatch.workitems.text.files import BadText, read_path

_MAX_BYTES = 1 << 20
_REFUSALS = {
    "known": "this drill is on record already.",
    "other_definition": (
        "the job type is registered here with another definition than the one that was drilled, or not at all. Drill"
        " the version that runs here."
    ),
    "future": "the drill ended in the future. Check the clock of the database where it ran.",
}


class BadEvidence(FencewatchError):
    """An evidence file cannot be recorded. The message gives the reason."""


@dataclass(frozen=True, kw_only=True)
class Evidence:
    """The results of one drill, in the form in which a file carries them from staging to production."""

    drill: str
    job_type: str
    fingerprint: str
    place: str
    ended_at: str
    results: Sequence[Mapping[str, Any]]

    @property
    def fields(self) -> dict[str, Any]:
        """The drill's results as a dict, as they are written to an evidence file, but without the checksum."""
        return {**self.__dict__, "results": [dict(result) for result in self.results]}

    @property
    def checksum(self) -> str:
        """The SHA-256 of a drill's exported results. It is unkeyed, so it detects corruption but not forgery."""
        return hashlib.sha256(json.dumps(self.fields, sort_keys=True).encode()).hexdigest()


def evidence_of(job: JobType, results: Sequence[Result], *, place: str) -> Evidence:
    """Package a finished drill's results for export, with the database's time. `place` names where the drill ran."""
    ended_at: datetime = fetch_value("SELECT clock_timestamp()", using="owner")
    return Evidence(
        drill=str(uuid4()),
        job_type=job.name,
        fingerprint=job.fingerprint,
        place=place,
        ended_at=ended_at.isoformat(timespec="seconds"),
        results=[asdict(result) for result in results],
    )


def write(evidence: Evidence, file: Path) -> None:
    """Write a drill's results to `file`, for import in production. It has no tenant id, operation id or payload."""
    file.write_text(json.dumps({**evidence.fields, "checksum": evidence.checksum}, indent=2) + "\n", encoding="utf-8")


def read(file: Path) -> Evidence:
    """Read and validate a file of drill results that was exported in staging. Raises BadEvidence."""
    try:
        text = read_path(file, most_bytes=_MAX_BYTES)
        if is_too_deep(text.encode()):
            raise BadEvidence(f"{file} is not a drill's evidence file: it is nested deeper than {LIMIT_DEPTH} levels.")
        found = json.loads(text)
        checksum = found.pop("checksum")
        evidence = Evidence(**found)
        UUID(evidence.drill)
        datetime.fromisoformat(evidence.ended_at)
        faults = [result["fault"] for result in evidence.results]
        is_whole = all(
            set(result) == {"fault", "passed", "says"}
            and result["fault"] in FAULTS
            and isinstance(result["passed"], bool)
            and isinstance(result["says"], str)
            for result in evidence.results
        ) and all(isinstance(value, str) for name, value in found.items() if name != "results")
    except BadText as error:
        raise BadEvidence(f"{file} {error}") from None
    except json.JSONDecodeError as error:
        place = f"line {error.lineno}, column {error.colno}"
        raise BadEvidence(f"{file} is not a drill's evidence file: it is not valid JSON at {place}.") from None
    except ValueError, TypeError, KeyError, AttributeError:
        raise BadEvidence(
            f"{file} is not a drill's evidence file. `fencewatch drill --output` writes such files."
        ) from None
    if checksum != evidence.checksum:
        raise BadEvidence(f"{file} was changed since the drill wrote it.")
    if not is_whole or not faults or len(set(faults)) != len(faults):
        raise BadEvidence(f"{file} is not a drill's evidence file. `fencewatch drill --output` writes such files.")
    return evidence


def record(evidence: Evidence, *, reason: str) -> None:
    """Store a drill's results in the database, with an audit entry that contains their checksum. Raises BadEvidence."""
    entered = json.dumps({**evidence.fields, "checksum": evidence.checksum})
    with audit_context(reason=reason, using="owner"):
        outcome = fetch_value("SELECT fencewatch.record_drill(%s::jsonb)", [entered], using="owner")
    if outcome != "recorded":
        raise BadEvidence(_REFUSALS[outcome])
