"""Reads one reply or one set of rows of a declared lookup. lookup.py decides whether to believe it.

Evidence holds fixed strings and words from the file, but never a value from a response. `stray` marks a reply that may
not be the target's, or is not its answer to the question.
"""

from dataclasses import dataclass, field, replace
from typing import Any

import httpx

from fencewatch.workitems.features.foreign import advice, paging
from fencewatch.workitems.features.foreign.json_paths import field_of
from fencewatch.workitems.features.foreign.ownership import Ownership
from fencewatch.workitems.features.foreign.sources import Query, SourceError, Url
from fencewatch.workitems.features.foreign.statuses import Statuses, agreed, as_reply
from fencewatch.workitems.features.foreign.templates import Identifiers, NotSent
from fencewatch.workitems.jobs.classification.classifier import OF_ENVELOPES, classify_quietly, resource_in, status_in
from fencewatch.workitems.jobs.classification.json_replies import at, json_of, reference_in
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.http.http_request import LONGEST_PAUSE, MAX_REPLY_BYTES, retry_after
from fencewatch.workitems.jobs.providers import lookup_rules
from fencewatch.workitems.jobs.providers.lookup_rules import EFFECTS, FOUND, OPEN_RECORDS, RECORDS
from fencewatch.workitems.jobs.reconcile import Answer, cannot_tell, did_not_happen, happened
from fencewatch.workitems.states import Verdict

PAUSE = "pause_seconds"  # evidence key: the seconds for which the remote system asked to get no requests
_MAX_ROWS = 100
_DEFAULT_PAUSE = 60.0
_OF_UNKNOWN_IDS = (200, 400, 404, 410, 422)  # the HTTP statuses with which targets answer an unknown id


@dataclass(frozen=True)
class Finding:
    """One reply's answer. Its "did not happen" is only what the reply says."""

    answer: Answer
    reply: httpx.Response | None = field(default=None, repr=False)
    records: list[Any] = field(default_factory=list, repr=False)
    is_list: bool = False
    has_strangers: bool = False  # it has records that are not known to be the operation's
    kinds: frozenset[str] = frozenset()  # of the outcomes of the records that may be the operation's
    says_not_found: bool = False  # the target does not know the id, in words that need not prove an absence


@dataclass(frozen=True, kw_only=True)
class Reader:
    """A lookup's source, and how to read what it returns."""

    source: Url | Query
    ownership: Ownership
    statuses: Statuses
    paging: paging.Paging
    list_field: str
    effect_field: str
    trusts_absence: bool
    not_found_text: str

    def find(self, identifiers: Identifiers) -> Finding:
        """Ask the source once."""
        try:
            if isinstance(self.source, Query):
                rows, blind_because = self.source.records(identifiers, maximum=_MAX_ROWS)
                return self._of_records(rows, identifiers, blind_because, counts=self.source.shows_each_row)
            reply = self.source.get(identifiers, limit=MAX_REPLY_BYTES)
        except (SourceError, NotSent) as error:
            return Finding(cannot_tell(error=str(error)))
        if reply.status_code == httpx.codes.NOT_FOUND:
            found = Finding(self._of_404(reply, self.source.url.has_slash_in_path(identifiers)))
        else:
            found = self._of_body(reply, identifiers) if reply.status_code == 200 else Finding(_of_status(reply))
        answer = replace(found.answer, evidence={"status": reply.status_code, **found.answer.evidence})
        return replace(found, answer=answer, reply=reply, says_not_found=not found.is_list and self._is_unknown(reply))

    def _is_unknown(self, reply: httpx.Response) -> bool:
        """Return whether the target rejects an id as unknown. Many do so for a list whose parent does not exist."""
        if reply.status_code == httpx.codes.NOT_FOUND and not lookup_rules.why_404_is_no_absence(
            reply, is_of_list=False
        ):
            return True
        has_text = bool(self.not_found_text) and self.not_found_text.encode() in reply.content
        is_stripes = at(json_of(reply), "error", "code") == "resource_missing"
        return reply.status_code in _OF_UNKNOWN_IDS and (has_text or is_stripes)

    def _of_404(self, reply: httpx.Response, has_slash: bool) -> Answer:
        but = lookup_rules.why_404_is_no_absence(reply, is_of_list=bool(self.list_field))
        if self.not_found_text:
            if self.not_found_text.encode() not in reply.content:
                but = "the reply lacks the file's not_found_text"
        elif "html" in reply.headers.get("Content-Type", "").lower() or reply.content.lstrip().startswith(b"<"):
            but = "the reply is a web page, so the address may be wrong"
        elif has_slash:
            but = "an id has a slash, which some servers take for another path"
        return cannot_tell(answer="not found", but=but, stray=True) if but else self._of_absence("not found")

    def _of_body(self, reply: httpx.Response, identifiers: Identifiers) -> Finding:
        body = json_of(reply)
        if not isinstance(body, dict | list):
            return Finding(cannot_tell(answer="the reply is no JSON object or list", stray=True))
        rest, behind = self.ownership.unmarked(body), lookup_rules.why_behind(reply)
        entries = field_of(body, self.list_field) if self.list_field else self._unnamed_list(rest)
        is_error = lookup_rules.is_error(as_reply(rest))
        if is_error and not entries and not self._may_be_record(body):
            return Finding(cannot_tell(answer="the reply names an error", stray=True))
        if entries is None and not self.list_field:
            if self.statuses.is_in_list and not _has_id(body):
                behind = "status_field reads a list that may have more pages; use list_field"
            return self._of_records([body], identifiers, behind, counts=False)
        if not isinstance(entries := entries if body else [], list):  # some APIs leave out an empty list
            return Finding(cannot_tell(answer="the reply lacks the list", stray=True))
        blind_because = behind or self.paging.why_incomplete(reply, len(entries))
        around = classify_quietly(as_reply(body))
        is_plain = around.kind == "succeeded" or around.code in ("no_status", "mixed_statuses" if entries else None)
        if is_stray := not is_plain or is_error:
            blind_because = "the reply around the list is no plain success"
        found = self._of_records(entries, identifiers, blind_because, counts=True, is_listed=True)
        if is_stray and found.answer.verdict == Verdict.CANNOT_TELL:
            found = replace(found, answer=cannot_tell(**found.answer.evidence, stray=True))
        return replace(found, is_list=True)

    def _may_be_record(self, body: Any) -> bool:
        has_field = any(field_of(body, path) is not None for path in (self.statuses.field, *self.ownership.match))
        return has_field or bool(status_in(as_reply(body))) or _has_id(body)

    def _unnamed_list(self, body: Any) -> list[Any] | None:
        """Return the list in a reply, unless the reply is a record with its own status and a list of parts."""
        if (listed := lookup_rules.list_in(body)) is None or isinstance(body, list):
            return listed[1] if listed else None
        own = {name: value for name, value in body.items() if name != listed[0].partition(".")[0]}
        if self.statuses.field:
            status = field_of(own, self.statuses.field)
        else:
            status = None if listed[0] in ("data", "results", "items", "records") else status_in(as_reply(own)) or None
        return listed[1] if status is None or str(status).lower() in OF_ENVELOPES else None

    def _of_records(
        self, records: list[Any], identifiers: Identifiers, blind_because: str, *, counts: bool, is_listed: bool = False
    ) -> Finding:
        """Weigh the records. `blind_because` says why some may be missing; a source that `counts` shows a second."""
        owner, is_row = self.ownership, isinstance(self.source, Query)
        whose = [owner.whose(one, identifiers, is_listed=is_listed or self.statuses.is_in_list) for one in records]
        ours = [one for one, kind in zip(records, whose, strict=True) if kind == "ours"]
        if ours:
            sees_all = counts and not (blind_because or owner.undeclared) and not {"unmarked", "nearly ours"} & {*whose}
            answer = self._of_own(ours, identifiers, sees_all=sees_all)
        elif not records:
            answer = self._of_absence("no row" if is_row else "an empty list")
        elif not owner.match:
            line = advice.MATCH if is_listed else advice.on_address("query" if is_row else "url")
            answer = cannot_tell(answer="a record exists", but="it may be another operation's", advice=line)
        elif is_listed or is_row:
            answer = self._of_absence("no record matches")
        else:
            answer = cannot_tell(answer="the record does not have what the file's match names")
        but = "a record nearly matches" if {"nearly ours", "another part"} & {*whose} else blind_because
        # A part that has failed may be on another page. A list that ends only with an empty page could never tell.
        lacks_parts = self.effect_field and blind_because and self.paging.words != paging.UNTIL_EMPTY
        if but and (answer.verdict == Verdict.DID_NOT_HAPPEN or lacks_parts):
            answer = doubted(answer, but, advice.PAGING if but == paging.UNDECLARED else "")
        unclear = len(records) - len(ours) - whose.count("another's")
        if unclear and answer.verdict != Verdict.HAPPENED:
            evidence = {
                OPEN_RECORDS: unclear + int(answer.evidence.get(OPEN_RECORDS) or 0),
                RECORDS: unclear + len(ours),
            }
            answer = replace(answer, evidence={**answer.evidence, **evidence})
        kinds = frozenset(self._outcome(one).kind for one in (ours if owner.match else records))
        return Finding(answer, records=records, has_strangers=len(ours) < len(records), kinds=kinds)

    def _outcome(self, record: Any) -> Outcome:
        is_row, rest = isinstance(self.source, Query), self.ownership.unmarked(record)
        return self.statuses.outcome_of(rest, is_row=is_row, is_matched=bool(self.ownership.match))

    def _of_own(self, records: list[Any], identifiers: Identifiers, *, sees_all: bool) -> Answer:
        """Weigh the operation's own records. Those with the same value at `effect_field` are one effect."""
        rests = [self.ownership.unmarked(one) for one in records]
        if not self.effect_field and lookup_rules.are_parts(rests, asked_by=identifiers.values()):
            evidence: dict[str, Any] = {"advice": advice.PARTS, OPEN_RECORDS: len(records)}
            return cannot_tell(answer="several records", but="they may be parts of one effect", **evidence)
        effects: dict[str, list[Outcome]] = {}
        for place, record in enumerate(records):
            effect = field_of(record, self.effect_field) if self.effect_field and len(records) > 1 else place
            outcome = Outcome.doubt("no_effect_field") if effect in (None, "") else self._outcome(record)
            effects.setdefault(str(effect), []).append(outcome)
        outcomes = [agreed(parts) for parts in effects.values()]
        tally = lookup_rules.tally(outcomes)
        outcome, counts = outcomes[tally.deciding], tally.evidence(sees_all=sees_all)
        if outcome.kind == "succeeded":
            return happened(FOUND, answer="succeeded", **counts)
        if outcome.kind == "refused":
            return did_not_happen(answer=outcome.code)
        return cannot_tell(**advice.on_record(outcome, self.statuses.named), **counts)

    def _of_absence(self, answer: str) -> Answer:
        if self.trusts_absence:
            return did_not_happen(answer=answer)
        return cannot_tell(answer=answer, but="the file does not say what that means", advice=advice.ABSENCE)


def doubted(answer: Answer, but: str, line: str = "") -> Answer:
    """Turn an answer into "cannot tell", with the reason and the advice. A found effect stays an open record."""
    evidence = {**answer.evidence, "but": but} | ({"advice": line} if line else {})
    if answer.verdict == Verdict.HAPPENED:
        evidence[OPEN_RECORDS] = evidence.pop(EFFECTS, 1)
    return cannot_tell(**evidence)


def _has_id(record: Any) -> bool:
    return isinstance(record, dict) and reference_in(resource_in(record)) is not None


def _of_status(reply: httpx.Response) -> Answer:
    outcome, asked = classify_quietly(reply), retry_after(reply.headers)
    evidence: dict[str, Any] = {"error": f"HTTP {reply.status_code}"}
    if reply.is_redirect:
        evidence["error"] += ", and no redirect is followed"
    if outcome.pauses or (asked is not None and reply.is_server_error):
        evidence[PAUSE] = round(min(max(_DEFAULT_PAUSE if asked is None else asked, 1), LONGEST_PAUSE))
    return cannot_tell(**evidence)
