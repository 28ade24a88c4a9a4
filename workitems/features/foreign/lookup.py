"""Reconciles foreign workers' items by the lookup that a file declares, and demands proof of "did not happen"."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Self

from fencewatch.workitems.features.foreign import ownership
from fencewatch.workitems.features.foreign.replies import Finding, Reader
from fencewatch.workitems.features.foreign.rows import Row, Rows, Values
from fencewatch.workitems.features.foreign.sources import Query, SourceError, Url, source_in
from fencewatch.workitems.features.foreign.toml_file import Table
from fencewatch.workitems.jobs.providers.lookup_rules import EFFECTS, OPEN_RECORDS, why_404_is_no_absence
from fencewatch.workitems.jobs.reconcile import Answer, cannot_tell
from fencewatch.workitems.mirror.table.table import NO_TENANT
from fencewatch.workitems.states import Verdict

_KEYS = (
    *("url", "headers", "method", "body", "oauth", "database", "query", "timeout"),
    *("unique_across_tenants", "strip_prefix", "match", "not_found", "not_found_text", "remembers_records"),
    *("list_field", "status_field", "happened", "did_not_happen", "pending", "without_status"),
)
_SURELY_REMEMBERED = 86_400  # seconds, if the file does not say
_TRIED = 2  # known successes from before an item, and as many later ones. A success need not have made a call.
_DECLARE_TEXT = 'Name a text that only the target\'s own reply has, as in not_found_text = "no such refund"'
_DECLARE_ROW = "Let the query return a status for that, by coalesce, and name it under did_not_happen"
_DECLARE_MEMORY = 'Say how long the target keeps its records, as in remembers_records = "45d"'


@dataclass(frozen=True, kw_only=True)
class LookUp:
    """A job type's TOML section `reconcile`. `remembers` is in seconds, and None if the file does not say."""

    reader: Reader
    strip_prefix: str
    remembers: int | None

    @classmethod
    def read(cls, table: Table) -> Self:
        """Parse `table`, the `reconcile` section of a job type that is declared in a TOML file. Raises BadFile."""
        table.only(_KEYS)
        source = source_in(table, ("url", "query"), None)
        assert isinstance(source, Url | Query)
        look_up = cls(
            reader=Reader.read(table, source),
            strip_prefix=table.text("strip_prefix"),
            remembers=table.seconds("remembers_records", maximum="36500d") if "remembers_records" in table else None,
        )
        if not table.get("unique_across_tenants", bool, False) and "tenant_id" not in look_up.placeholders:
            key, tenant = ("url", "{tenant_id}") if isinstance(source, Url) else ("query", ":tenant_id")
            names = " and ".join(sorted(look_up.reader.ownership.identity))
            table.refuse(
                key,
                f"must have {tenant}, or it may find another tenant's operation. If no two tenants have the same {names},"
                " write unique_across_tenants = true.",
            )
        return look_up

    @property
    def placeholders(self) -> set[str]:
        """The names of all values of a row that this lookup sends or compares."""
        return self.reader.source.placeholders | self.reader.ownership.identity | self.reader.ownership.account

    def notes(self) -> Iterator[str]:
        """Yield each kind of answer that the file leaves at "cannot tell", with the line that would settle it."""
        reader, kinds = self.reader, set(self.reader.statuses.named.values())
        if reader.ownership.is_by_parent or (reader.may_be_list and not reader.ownership.match):
            yield f"A record in a list, or under a shared parent, may be another operation's. {ownership.ADVICE}."
        if not kinds and not reader.statuses.trusts_presence:
            yield 'Only plain statuses count, such as "paid" and "failed". Name yours, as in happened = ["captured"].'
        elif kinds and "succeeded" not in kinds:
            yield 'Only the named statuses count, and none is a success. Add one, as in happened = ["succeeded"].'
        elif kinds and "refused" not in kinds:
            yield 'Only the named statuses count. If there is a final failure, add did_not_happen = ["failed"].'
        if reader.trusts_absence and not reader.not_found_text and isinstance(reader.source, Url):
            yield f'"Not found" counts only if a succeeded row is left to test the lookup on. {_DECLARE_TEXT}.'
        if reader.trusts_absence and self.remembers is None:
            yield f'After a day, "not found" counts only if an older success is still found. {_DECLARE_MEMORY}.'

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
                doubt = _doubt(found, f"another row has the same {named_by}", ownership.ADVICE)
                return replace(doubt, evidence={**doubt.evidence, "shared": named_by})
            if is_unclear:
                return found.answer
            is_absent = found.answer.verdict == Verdict.DID_NOT_HAPPEN
            answer = self._proved(found, row, rows) if is_absent else self._counted(found, row, rows)
        except SourceError as error:
            return found.answer if is_unclear else _doubt(found, str(error))
        return replace(answer, evidence={**answer.evidence, "named_by": named_by}) if named_by else answer

    def find(self, values: Values) -> Finding:
        """Ask the target once about a row with these values."""
        identifiers = {name: values.get(name) or "" for name in sorted(self.placeholders)}
        if identifiers.get("tenant_id") == NO_TENANT:
            return Finding(cannot_tell(answer="not asked", but="the lookup needs a tenant, and the row has none"))
        if "operation_id" in identifiers:
            if not identifiers["operation_id"].startswith(self.strip_prefix):
                return Finding(cannot_tell(answer="not asked", but="the operation id lacks the file's strip_prefix"))
            identifiers["operation_id"] = identifiers["operation_id"].removeprefix(self.strip_prefix)
        for name in (name for name, value in identifiers.items() if not value):
            return Finding(cannot_tell(answer="not asked", but=f"the row has no {name}"))
        return self.reader.find(identifiers)

    def _proved(self, found: Finding, row: Row, rows: Rows) -> Answer:
        """Return "did not happen" only if the lookup, as it is now, would have found the effect."""
        if but := self._why_blind(found, row):
            return _doubt(found, but)
        successes = rows.successes(row, same=self.reader.ownership.account)
        # Only a success from before the item shows that the target kept, and the workers marked, records of that time.
        may_be_forgotten = self.remembers is None and row.age > _SURELY_REMEMBERED
        needs_older = found.has_strangers or may_be_forgotten
        tried = _to_try(successes, row, only_older=needs_older)
        if (proof := self._first_found(tried)) and proof.answer.evidence.get("error"):
            return cannot_tell(**{**found.answer.evidence, **proof.answer.evidence})
        if not proof and needs_older:
            but = "the lookup finds no success that is older than this item"
            if found.has_strangers:
                return _doubt(found, f"other records exist, and {but}, so its call may have lacked what match names")
            return _doubt(found, f"{but}, so the target may have forgotten it", _DECLARE_MEMORY)
        if not proof and tried:
            advice = "Check the address, the account and the statuses: fencewatch keeper --check --try-lookups"
            return _doubt(found, "the lookup does not find a known success either", advice)
        is_of_list = proof.is_list if proof else self.reader.may_be_list
        if found.missing and (but := why_404_is_no_absence(found.missing, is_of_list=is_of_list)):
            return _doubt(found, but)
        if not (proof or found.is_declared):
            advice = _DECLARE_TEXT if isinstance(self.reader.source, Url) else _DECLARE_ROW
            return _doubt(found, "no succeeded row is left to test the lookup on", advice)
        # An outage may have ended in between. Asking again also keeps the answer as late as it can be.
        again = self.find(row.values)
        if again.answer.verdict != Verdict.DID_NOT_HAPPEN:
            return self._counted(again, row, rows)
        if again.answer != found.answer or again.has_strangers != found.has_strangers:
            return _doubt(again, "the answer changed while the lookup was tested")
        how = "the lookup finds a known success" if proof else "the reply that the file declares"
        return replace(found.answer, evidence={**found.answer.evidence, "proof": how})

    def _why_blind(self, found: Finding, row: Row) -> str:
        owner = self.reader.ownership
        if "tenant_id" in self.placeholders and row.is_tenant_made_up:
            return "the lookup sends tenant_id, and the table has none; write unique_across_tenants = true instead"
        if self.remembers is not None and row.age > self.remembers:
            return "the item is older than remembers_records, so the target may have forgotten it"
        # A column with the target's own id names one call. An attempt whose reply was lost has left no id.
        if found.has_records and not owner.finds_repeats and row.attempts != 1:
            return "the record may be that of one attempt among several"
        return ""

    def _first_found(self, successes: Sequence[Row]) -> Finding | None:
        """Return the finding for the first of these rows that the lookup finds, or the first error."""
        for found in (self.find(success.values) for success in successes):
            if found.answer.verdict == Verdict.HAPPENED or found.names_success or found.answer.evidence.get("error"):
                return found
        return None

    def _counted(self, found: Finding, row: Row, rows: Rows) -> Answer:
        """Return an answer, unless it takes for a double what every success shows, such as a booking's two lines."""
        if _effects(found) > 1:
            successes = rows.successes(row, same=self.reader.ownership.account)
            # The oldest and the newest: those nearest in time may have been doubled by the same incident.
            by_age = sorted((one for one in successes if one.attempts in (None, 0, 1)), key=lambda one: one.age)
            usual = [self.find(one.values) for one in by_age[:_TRIED] + by_age[_TRIED:][-_TRIED:]]
            if not any(map(_effects, usual)) and any("error" in one.answer.evidence for one in usual):
                return _doubt(found, "it has several records, and the lookup of a success to compare them with failed")
            if _effects(found) <= min(filter(None, map(_effects, usual)), default=1):
                return _doubt(found, "other successes have as many records", "Let the lookup find one record an effect")
        return found.answer


def _to_try(successes: Sequence[Row], row: Row, *, only_older: bool) -> list[Row]:
    """Choose the successes that are nearest to a row in time."""
    nearest = sorted(successes, key=lambda one: abs(one.age - row.age))
    later = [] if only_older else [one for one in nearest if one.age < row.age]
    return [one for one in nearest if one.age >= row.age][: 2 * _TRIED - len(later[:_TRIED])] + later[:_TRIED]


def _effects(found: Finding) -> int:
    return int(found.answer.evidence.get(EFFECTS) or 0)


def _doubt(found: Finding, but: str, advice: str = "") -> Answer:
    evidence = {**found.answer.evidence, "but": but} | ({"advice": advice} if advice else {})
    if found.answer.verdict == Verdict.HAPPENED:
        evidence[OPEN_RECORDS] = evidence.pop(EFFECTS, 1)
    return cannot_tell(**evidence)
