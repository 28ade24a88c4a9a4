"""Reconciles foreign workers' items by the lookup that a file declares. A verdict needs a passed trial (trial.py)."""

import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import chain, islice

from fencewatch.workitems.features.foreign import advice, trial
from fencewatch.workitems.features.foreign.replies import Finding, Reader, doubted
from fencewatch.workitems.features.foreign.rows import Row, Rows, Values
from fencewatch.workitems.features.foreign.sources import SourceError
from fencewatch.workitems.features.foreign.trial import Control, Objection
from fencewatch.workitems.jobs.providers.lookup_rules import EFFECTS, why_404_is_no_absence
from fencewatch.workitems.jobs.reconcile import Answer, cannot_tell
from fencewatch.workitems.mirror.table.table import NO_TENANT
from fencewatch.workitems.states import Verdict

TRIAL_VALID_SECONDS = 60.0
_COMPARED = 2  # a double is compared with this many of the oldest successes, and as many of the newest


@dataclass(frozen=True, kw_only=True)
class LookUp:
    """A job type's TOML section `reconcile`. `remembers` is in seconds, and None if the file does not say."""

    reader: Reader
    strip_prefix: str
    remembers: int | None
    known: Sequence[tuple[Values, datetime]] = field(repr=False)  # the successes that the file names
    _passed_at: dict[tuple[str | None, ...], float] = field(default_factory=dict, repr=False, compare=False)

    @property
    def placeholders(self) -> set[str]:
        """The names of all values of a row that this lookup sends or compares."""
        return self.reader.ownership.placeholders

    def ask(self, row: Row, rows: Rows) -> Answer:
        """Query the target system for whether a row's operation happened, and return the verdict.

        This does not wait for an earlier worker's call that may still be in flight. The database enforces that wait,
        the job type's `settle_time`, later. The database also discards a verdict about a row whose id another row has or had.
        """
        found, owner = self.find(row.values), self.reader.ownership
        is_unclear = found.answer.verdict == Verdict.CANNOT_TELL
        names = owner.identity | owner.account
        named_by = "" if "operation_id" in owner.identity else " and ".join(sorted(owner.identity))
        try:
            # Search for rows with the same id after the request, because such a row may have paid during it. Search also
            # if the answer is unclear, because the queue may delete that row before the next lookup.
            rows.note_twin(row)
            if named_by and all(map(row.values.get, names)) and rows.is_shared(row, names):
                doubt = doubted(found.answer, f"another row has the same {named_by}", advice.MATCH)
                return replace(doubt, evidence={**doubt.evidence, "shared": named_by})
            if is_unclear:
                return found.answer
            is_absent = found.answer.verdict == Verdict.DID_NOT_HAPPEN
            answer = self._proved(found, row, rows) if is_absent else self._believed(found, row, rows)
        except SourceError as error:
            return found.answer if is_unclear else doubted(found.answer, str(error))
        return replace(answer, evidence={**answer.evidence, "named_by": named_by}) if named_by else answer

    def find(self, values: Values) -> Finding:
        """Ask the target once about a row with these values."""
        if but := self._why_not_asked(values):
            return Finding(cannot_tell(answer="not asked", but=but))
        return self.reader.find(self.identifiers(values))

    def identifiers(self, values: Values) -> dict[str, str]:
        """Return a row's values as the target knows them."""
        found = {name: values.get(name) or "" for name in sorted(self.placeholders)}
        return {
            name: one.removeprefix(self.strip_prefix) if name == "operation_id" else one for name, one in found.items()
        }

    def successes(self, row: Row | None, rows: Rows) -> list[Row]:
        """Return the successes of a row's account that the target should still know, the newest first."""
        account, now = self.reader.ownership.account, datetime.now(UTC)
        named = [Row(values=values, age=(now - at).total_seconds()) for values, at in self.known]
        named = [one for one in named if not row or all(one.values[name] == row.values[name] for name in account)]
        found = [one for one in (*rows.successes(row, same=account), *named) if not self._why_not_asked(one.values)]
        return sorted((one for one in found if not self._is_forgotten(one)), key=lambda one: one.age)

    def _is_forgotten(self, row: Row) -> bool:
        return self.remembers is not None and row.age > self.remembers

    def _why_not_asked(self, values: Values) -> str:
        identifiers = self.identifiers(values)
        if identifiers.get("tenant_id") == NO_TENANT:
            return "the lookup needs a tenant, and the row has none"
        if "operation_id" in identifiers and not (values["operation_id"] or "").startswith(self.strip_prefix):
            return "the operation id lacks the file's strip_prefix"
        return next((f"the row has no {name}" for name, value in identifiers.items() if not value), "")

    def _control(self, success: Row) -> Control:
        return Control(success.values, self.find(success.values))

    def _objection(self, row: Row, successes: Iterable[Control], *, like: Values | None = None) -> Objection | None:
        """Return why the lookup fails its trial, or None. A pass serves the other jobs of a row's account for a while."""
        account = tuple(row.values.get(name) for name in sorted(self.reader.ownership.account))
        now = time.monotonic()
        for one, at in self._passed_at.copy().items():  # a copy, because lookups run in several threads
            if now - at >= TRIAL_VALID_SECONDS:
                self._passed_at.pop(one, None)
        if account in self._passed_at:
            return None
        objection = trial.run(self, islice(successes, trial.SUCCESSES), like=like).objection
        if objection is None:
            self._passed_at[account] = now
        return objection

    def _believed(self, found: Finding, row: Row, rows: Rows) -> Answer:
        """Return "happened" only if the lookup passes its trial. A success of any account serves for that."""

        def controls() -> Iterator[Control]:  # lazy, so that a recent pass saves the search too
            successes = self.successes(row, rows) or self.successes(None, rows)
            others = [one for one in successes if self.identifiers(one.values) != self.identifiers(row.values)]
            yield from map(self._control, _in_order_of_trial(others, row))

        if objection := self._objection(row, controls(), like=row.values):
            return _objected(found.answer, objection)
        return self._counted(found, row, rows)

    def _proved(self, found: Finding, row: Row, rows: Rows) -> Answer:
        """Return "did not happen" only if the lookup, as it is now, would have found the effect."""
        owner = self.reader.ownership
        if "tenant_id" in self.placeholders and row.is_tenant_made_up:
            return doubted(
                found.answer, "the lookup sends tenant_id, and the table has none", "Write unique_across_tenants = true"
            )
        if self._is_forgotten(row):
            return doubted(
                found.answer, "the item is older than remembers_records, so the target may have forgotten it"
            )
        if row.attempts != 1 and owner.undeclared:
            return doubted(
                found.answer, "an earlier attempt may have had another value", advice.on_columns(owner.undeclared)
            )
        # The successes next to the item show that the workers marked their calls then and used this account, and that
        # the target still has records of that age.
        successes = self.successes(row, rows)
        neighbours = _neighbours(successes, row)
        if "before" not in neighbours:
            columns = owner.account & owner.undeclared
            line = advice.on_columns(columns) if columns else advice.on_successes(self.placeholders)
            return doubted(found.answer, "no success from before this item is left to try the lookup on", line)
        controls = []
        for when, success in neighbours.items():
            controls.append(self._control(success))
            if objection := self._why_neighbour_fails(found, controls[-1].found, when):
                return _objected(found.answer, objection)
        further = map(self._control, _in_order_of_trial(successes, row)[len(controls) :])
        if objection := self._objection(row, chain(controls, further)):
            return _objected(found.answer, objection)
        # An outage may have ended in between. Asking again also keeps the answer as late as it can be.
        again = self.find(row.values)
        if again.answer.verdict != Verdict.DID_NOT_HAPPEN:
            return self._counted(again, row, rows)
        if again.answer != found.answer or again.has_strangers != found.has_strangers:
            return doubted(again.answer, "the answer changed while the lookup was tested")
        return replace(found.answer, evidence={**found.answer.evidence, "proof": "the lookup finds a known success"})

    def _why_neighbour_fails(self, found: Finding, neighbour: Finding, when: str) -> Objection | None:
        if "error" in neighbour.answer.evidence:
            return trial.failure_of(neighbour, "a known success")
        if neighbour.kinds <= {"refused"}:
            but = f"the lookup does not find a known success from {when} this item either"
            return {"but": but, "advice": advice.on_missed_success(self.placeholders)}
        if neighbour.is_list and found.reply is not None and not found.is_list:
            return {"but": why_404_is_no_absence(found.reply, is_of_list=True)}
        return None

    def _counted(self, found: Finding, row: Row, rows: Rows) -> Answer:
        """Return an answer, unless it takes for a double what every success shows, such as a booking's two lines."""
        if _effects(found) > 1 and not self.reader.effect_field:
            # The oldest and the newest: those nearest in time may have been doubled by the same incident.
            by_age = [one for one in self.successes(row, rows) if one.attempts in (None, 0, 1)]
            usual = [self.find(one.values) for one in by_age[:_COMPARED] + by_age[_COMPARED:][-_COMPARED:]]
            if not any(map(_effects, usual)) and any("error" in one.answer.evidence for one in usual):
                return doubted(
                    found.answer, "it has several records, and the lookup of a success to compare them with failed"
                )
            if _effects(found) <= min(filter(None, map(_effects, usual)), default=1):
                return doubted(found.answer, "other successes have as many records", advice.PARTS)
        return found.answer


def _neighbours(successes: Sequence[Row], row: Row) -> dict[str, Row]:
    """Return the nearest success "before" a row and the nearest "after" it. `successes` has the newest first."""
    before = next((one for one in successes if one.age >= row.age), None)
    after = next((one for one in reversed(successes) if one.age < row.age), None)
    return {when: one for when, one in (("before", before), ("after", after)) if one}


def _in_order_of_trial(successes: Sequence[Row], row: Row) -> list[Row]:
    """Return a row's neighbours, and then the other successes from the oldest, which is the least likely to be pending."""
    neighbours = list(_neighbours(successes, row).values())
    return neighbours + [one for one in reversed(successes) if one not in neighbours]


def _objected(answer: Answer, objection: Objection) -> Answer:
    return cannot_tell(**{**doubted(answer, "the lookup has not passed its trial").evidence, **objection})


def _effects(found: Finding) -> int:
    return int(found.answer.evidence.get(EFFECTS) or 0)
