"""Evidence: what a drill found, as a file that goes from staging to production, and how it is put on record."""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any
from uuid import UUID, uuid4

from django.db import connections

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.payloads import LIMIT_DEPTH
from fencewatch.workitems.jobs.payloads.json_errors import is_too_deep
from fencewatch.workitems.readiness.controls import FAULTS
from fencewatch.workitems.readiness.drill.verdicts import Result
from fencewatch.workitems.text.files import BadText, read_path

_MAX_BYTES = 1 << 20
_REFUSALS = {
    "known": "this drill is on record already.",
    "other_definition": (
        "the job type is registered here with another definition than the one that was drilled, or not at all. Drill the"
        " version that runs here."
    ),
    "future": "the drill ended in the future. Check the clock of the database where it ran.",
}


class BadEvidence(FencewatchError):
    """The file cannot be put on record. The message says why."""


@dataclass(frozen=True, kw_only=True)
class Evidence:
    """The results of one drill. Its fields are those of the file."""

    drill: str
    job_type: str
    fingerprint: str
    place: str
    ended_at: str
    results: Sequence[Mapping[str, Any]]

    @property
    def fields(self) -> dict[str, Any]:
        """What the file says."""
        return {**self.__dict__, "results": [dict(result) for result in self.results]}

    @property
    def checksum(self) -> str:
        """SHA-256 of the fields. Anybody can compute it: it finds accidents, and no forgery."""
        return hashlib.sha256(json.dumps(self.fields, sort_keys=True).encode()).hexdigest()


def evidence_of(job: JobType, results: Sequence[Result], *, place: str) -> Evidence:
    """What a drill that has just ended found. The time is the database's."""
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT clock_timestamp()")
        ended_at: datetime = cursor.fetchone()[0]
    return Evidence(
        drill=str(uuid4()),
        job_type=job.name,
        fingerprint=job.fingerprint,
        place=place,
        ended_at=ended_at.isoformat(timespec="seconds"),
        results=[result.row for result in results],
    )


def write(evidence: Evidence, file: Path) -> None:
    """Write the file. It holds no identifier and no payload."""
    file.write_text(json.dumps({**evidence.fields, "checksum": evidence.checksum}, indent=2) + "\n", encoding="utf-8")


def read(file: Path) -> Evidence:
    """Read a file that `write` wrote. Raises: BadEvidence."""
    try:
        text = read_path(file, most_bytes=_MAX_BYTES)
        if is_too_deep(text.encode()):
            raise BadEvidence(f"{file} is no evidence of a drill: it is nested deeper than {LIMIT_DEPTH} levels.")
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
        raise BadEvidence(f"{file} is no evidence of a drill: it is not valid JSON at {place}.") from None
    except (ValueError, TypeError, KeyError, AttributeError):
        raise BadEvidence(f"{file} is no evidence of a drill. `fencewatch drill --output` writes such files.") from None
    if checksum != evidence.checksum:
        raise BadEvidence(f"{file} was changed since the drill wrote it.")
    if not is_whole or not faults or len(set(faults)) != len(faults):
        raise BadEvidence(f"{file} is no evidence of a drill. `fencewatch drill --output` writes such files.")
    return evidence


def record(evidence: Evidence, *, reason: str) -> None:
    """Put a drill on record, with an audit entry that names the file's checksum. Raises: BadEvidence."""
    entered = json.dumps({**evidence.fields, "checksum": evidence.checksum})
    with audit_context(reason=reason, using="owner"), connections["owner"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.record_drill(%s::jsonb)", [entered])
        answer = cursor.fetchone()[0]
    if answer != "recorded":
        raise BadEvidence(_REFUSALS[answer])
