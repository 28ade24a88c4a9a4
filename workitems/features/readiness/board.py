"""The readiness board: a go or no-go for each job type, with the evidence for each readiness requirement.

Both the dashboard and `fencewatch readiness` use it. That command runs inside the user's Django project, where
Fencewatch's models are not loaded, so this module uses plain SQL.
"""

import datetime
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from types import SimpleNamespace

from django.db import connections

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.features.readiness.controls import (
    ALWAYS_DRILLED,
    ATTESTATIONS,
    CHECKS,
    CONTROLS,
    FAULTS,
    NEXT_STEPS,
    Control,
)
from fencewatch.workitems.states import SideEffect, Target

MEANS = (
    "Go means: the known ways in which this work could act twice without anybody noticing were looked for, and are"
    " closed or named."
)
MEANS_NOT = (
    "It does not mean that the work is right, fast or secure. It is no certificate, and it says nothing about laws or"
    " contracts. Tests under load, a review of security and on-call staff are still needed."
)
HOW_TO_ATTEST = "{who} can attest it on the page “Go or no-go”, or by `fencewatch job_type confirm`."
CHECK_COUNTS = datetime.timedelta(days=1)
ORDER = (SideEffect.IRREVERSIBLE, SideEffect.IDEMPOTENT, SideEffect.REVERSIBLE)

_JOB_TYPES = """
SELECT t.name, t.target, t.side_effect, t.owner, clock_timestamp() AS clock,
       EXISTS (SELECT FROM fencewatch.drill d WHERE d.job_type = t.name) AS was_drilled
  FROM fencewatch.job_type t
 WHERE t.name = coalesce(%s, t.name) AND t.name <> 'legacy' AND t.declared_at IS NULL AND t.name NOT LIKE '%% (drill)'
   AND t.retired_at IS NULL
"""
_CHECKS = (
    "SELECT job_type, code, passed, says, looked_at, since FROM fencewatch.control_check WHERE job_type = ANY (%s)"
)
_ATTESTATIONS = """
SELECT DISTINCT ON (job_type, kind) job_type, kind, says, made_by, made_at, expires_on
  FROM fencewatch.statement
 WHERE job_type = ANY (%s)
 ORDER BY job_type, kind, statement_id DESC
"""
_FAULTS = """
SELECT d.job_type, d.fault, d.passed, d.says, d.ended_at
  FROM unnest(%s::text[]) t (name), fencewatch.drill_results(t.name) d
"""

type _Rows = Mapping[tuple[str, str], SimpleNamespace]  # by job type and code


class Standing(StrEnum):
    """The status of a readiness requirement or its evidence: it holds, fails, or has not been shown either way."""

    HOLDS = "holds"
    FAILS = "fails"
    NOT_SHOWN = "not_shown"


@dataclass(frozen=True, kw_only=True)
class Evidence:
    """One piece of readiness evidence: the current result of an automatic check, an attestation or a drill's fault."""

    kind: str  # check, statement or fault
    code: str
    title: str
    standing: Standing
    says: str  # a description of the result
    next_step: str = ""  # the fix, if the evidence does not hold
    at: datetime.datetime | None = None  # when the result was produced, if ever
    since: datetime.datetime | None = None  # when a check first gave this result
    until: datetime.date | None = None  # an attestation's expiry date
    by: int | None = None  # the user id of an attestation's author, or None if it came from the command line


@dataclass(frozen=True, kw_only=True)
class Cell:
    """The evidence on whether one job type meets one readiness requirement (a `Control`)."""

    control: Control
    evidence: tuple[Evidence, ...]

    @property
    def standing(self) -> Standing:
        """The worst status among this requirement's evidence, or HOLDS if it needs no evidence."""
        found = {evidence.standing for evidence in self.evidence}
        return next((one for one in (Standing.FAILS, Standing.NOT_SHOWN) if one in found), Standing.HOLDS)

    @property
    def open(self) -> tuple[Evidence, ...]:
        """The evidence for this requirement that has failed, or is missing, outdated or inconclusive."""
        return tuple(evidence for evidence in self.evidence if evidence.standing is not Standing.HOLDS)


@dataclass(frozen=True, kw_only=True)
class Readiness:
    """A job type's status on each of the nine readiness requirements."""

    name: str
    side_effect: SideEffect
    owner: str
    cells: tuple[Cell, ...]

    @property
    def is_go(self) -> bool:
        """True if the job type meets every readiness requirement."""
        return all(cell.standing is Standing.HOLDS for cell in self.cells)

    @property
    def open(self) -> tuple[Cell, ...]:
        """The readiness requirements that the job type does not meet."""
        return tuple(cell for cell in self.cells if cell.standing is not Standing.HOLDS)

    @property
    def missing(self) -> tuple[Evidence, ...]:
        """The checks, attestations and drill results that keep the job type from being ready, failures first."""
        found = [evidence for cell in self.open for evidence in cell.open]
        return tuple(sorted(found, key=lambda evidence: evidence.standing is not Standing.FAILS))

    @property
    def steps(self) -> tuple[str, ...]:
        """The steps that would make the job type ready, most urgent first and without repeats."""
        return tuple(dict.fromkeys(evidence.next_step for evidence in self.missing))


def board(*, job_type: str | None = None, using: str = DASHBOARD) -> tuple[Readiness, ...]:
    """Return the readiness of all job types or of one, those with irreversible effects first.

    Foreign job types are omitted, because they have no code to check.
    """
    rows = _read(_JOB_TYPES, job_type, using=using)
    names = [row.name for row in rows]
    checks = {(one.job_type, one.code): one for one in _read(_CHECKS, names, using=using)}
    attestations = {(one.job_type, one.kind): one for one in _read(_ATTESTATIONS, names, using=using)}
    faults = {(one.job_type, one.fault): one for one in _read(_FAULTS, names, using=using)}
    found = [_Evaluator(row, checks=checks, attestations=attestations, faults=faults).readiness() for row in rows]
    return tuple(sorted(found, key=lambda one: (ORDER.index(one.side_effect), one.name)))


def _read(query: str, about: str | list[str] | None, *, using: str) -> list[SimpleNamespace]:
    with connections[using].cursor() as cursor:
        cursor.execute(query, [about])
        names = [column.name for column in cursor.description or ()]
        return [SimpleNamespace(**dict(zip(names, row, strict=True))) for row in cursor.fetchall()]


class _Evaluator:
    """Evaluates one job type's readiness requirements from the stored checks, attestations and drill results."""

    def __init__(self, row: SimpleNamespace, *, checks: _Rows, attestations: _Rows, faults: _Rows) -> None:
        self._row, self._checks, self._attestations, self._faults = row, checks, attestations, faults
        self._clock: datetime.datetime = row.clock

    def readiness(self) -> Readiness:
        row = self._row
        cells = tuple(Cell(control=control, evidence=tuple(self._evidence(control))) for control in CONTROLS)
        return Readiness(name=row.name, side_effect=SideEffect(row.side_effect), owner=row.owner, cells=cells)

    def _evidence(self, control: Control) -> Iterator[Evidence]:
        for code in control.checks:
            yield self._check(code)
        for kind in control.attestations:
            yield self._attestation(kind)
        if self._row.target != Target.E:  # repeats are harmless, so no drill is needed
            for fault in control.faults:
                if fault in ALWAYS_DRILLED or (self._row.name, fault) in self._faults:
                    yield self._fault(fault)

    def _check(self, code: str) -> Evidence:
        check = self._checks.get((self._row.name, code))
        if check is None:
            standing, says = Standing.NOT_SHOWN, "This was not checked yet."
        elif check.looked_at < self._clock - CHECK_COUNTS:
            standing, says = Standing.NOT_SHOWN, "The last check is older than a day. No worker repeats it."
        elif check.passed is None:
            standing, says = Standing.NOT_SHOWN, check.says
        else:
            standing, says = Standing.HOLDS if check.passed else Standing.FAILS, check.says
        is_at_target = code in ("target_refuses", "reconciler_answers") and check is not None
        step = "Run `fencewatch readiness` where the workers run."
        if standing is Standing.FAILS or is_at_target:
            step = NEXT_STEPS[code]
        if code == "target_refuses" and self._row.target == Target.F:
            step = "Cut it over. The page “Cut over” says what comes first."
        return Evidence(
            kind="check",
            code=code,
            title=CHECKS[code],
            standing=standing,
            says=says,
            next_step="" if standing is Standing.HOLDS else step,
            at=check.looked_at if check else None,
            since=check.since if check else None,
        )

    def _attestation(self, kind: str) -> Evidence:
        who = "An auditor" if kind == "data_flow_review" else self._row.owner
        attestation = self._attestations.get((self._row.name, kind))
        if attestation is None:
            standing, says = Standing.NOT_SHOWN, "Nobody has attested this yet."
        elif attestation.expires_on <= self._clock.date():
            standing = Standing.NOT_SHOWN
            says = f"This attestation expired on {attestation.expires_on:%d %B %Y}: {attestation.says}"
        else:
            standing, says = Standing.HOLDS, attestation.says
        return Evidence(
            kind="statement",
            code=kind,
            title=ATTESTATIONS[kind],
            standing=standing,
            says=says,
            next_step="" if standing is Standing.HOLDS else HOW_TO_ATTEST.format(who=who),
            at=attestation.made_at if attestation else None,
            until=attestation.expires_on if attestation else None,
            by=attestation.made_by if attestation else None,
        )

    def _fault(self, fault: str) -> Evidence:
        drill = self._faults.get((self._row.name, fault))
        if drill is not None:
            standing, says = Standing.HOLDS if drill.passed else Standing.FAILS, drill.says
        elif self._row.was_drilled:
            standing, says = Standing.NOT_SHOWN, "It has changed since the last drill."
        else:
            standing, says = Standing.NOT_SHOWN, "It was not drilled yet."
        more = "" if fault in ALWAYS_DRILLED else " --failover COMMAND"
        step = f"Run `fencewatch drill {self._row.name} --place staging{more}` where nothing real can happen."
        return Evidence(
            kind="fault",
            code=fault,
            title=FAULTS[fault],
            standing=standing,
            says=says,
            next_step="" if standing is Standing.HOLDS else step,
            at=drill.ended_at if drill else None,
        )
