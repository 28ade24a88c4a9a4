"""The lookup of an `Api`, which queries an operation's status by idempotency key or provider reference."""

import json
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Protocol
from urllib.parse import quote

import httpx

from fencewatch.workitems.errors import InDoubt
from fencewatch.workitems.jobs.classification.classifier import OF_RECORD, resource_in
from fencewatch.workitems.jobs.classification.json_replies import json_of, reference_in
from fencewatch.workitems.jobs.classification.outcome import Classifier, Outcome
from fencewatch.workitems.jobs.classification.statuses import CANCELLED
from fencewatch.workitems.jobs.http.http_request import doubt_code, judge, refusal_code
from fencewatch.workitems.jobs.providers import lookup_rules
from fencewatch.workitems.jobs.providers.lookup_rules import FOUND, OPEN_RECORDS
from fencewatch.workitems.jobs.reconcile import Answer, cannot_tell, did_not_happen, happened
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol.providers import known_effects, was_redriven
from fencewatch.workitems.states import Verdict

_LASTING = ("unclear_status", "parts_differ", "undeclared_failure")  # these settle nothing, and a person must decide

type Path = str | Callable[[Work], str | None]
type Reader = Callable[[httpx.Response], Answer]


class Provider(Protocol):
    """The interface that a status lookup needs from a provider's `Api` object: a classifier and GET requests."""

    classify: Classifier
    drops_repeats: bool

    def get(self, url: str) -> httpx.Response:
        """Send one GET request to the provider, and return its response."""


def url_for(path: Path, work: Work) -> str | None:
    """Return the URL at which `path` looks an item up, or None if it needs a reference and the item has none."""
    if not isinstance(path, str):
        return path(work)
    url = path.replace("{key}", work.identity_key)
    if "{reference}" not in url:
        return url
    references = work.references
    return url.replace("{reference}", quote(references[0], safe="")) if references else None


def _fetch(look_up: LookUp, work: Work) -> httpx.Response | None:
    url = url_for(look_up.path, work)
    return None if url is None else look_up.api.get(url)


@dataclass(frozen=True)
class LookUp:
    """The reconciler for jobs that call an `Api`. It asks the provider for an operation's status with a GET request."""

    api: Provider
    path: Path
    read: Reader | None
    fetch: Callable[[LookUp, Work], httpx.Response | None] = _fetch

    def __call__(self, work: Work) -> Answer:
        reply = self.fetch(self, work)
        if reply is None:
            work.call.found_nothing = True
            return cannot_tell(answer="the provider has given no reference to ask by")
        if reply.is_success:
            reply.extensions[OF_RECORD] = True
            return self._found(reply, work)
        if reply.status_code == httpx.codes.NOT_FOUND:
            return self._not_found(reply, work)
        work.call.is_lookup_limited = judge(reply, self.api.classify, work).pauses
        if reply.is_server_error or work.call.retry_after is not None:
            raise InDoubt(f"http_{reply.status_code}")
        work.call.found_nothing = True
        return cannot_tell(error=f"http_{reply.status_code}")

    @property
    def is_by_key(self) -> bool:
        """Return whether the lookup URL needs only the idempotency key, and not an id from the provider's response."""
        return isinstance(self.path, str) and "{reference}" not in self.path

    def works(self, work: Work) -> bool | None:
        """Return whether this lookup finds one of the job type's recent successes, or None if that cannot be tested."""
        keys = self._known_keys(work)
        return self._first_found(keys, work) is not None if keys else None

    def _known_keys(self, work: Work) -> list[str]:
        return known_effects(work.job.name, using=work.using) if self.is_by_key else []

    def _first_found(self, keys: list[str], work: Work) -> httpx.Response | None:
        for key in keys:
            reply = self.api.get(str(self.path).replace("{key}", key))
            if reply.is_success and len(records := _own(reply, {key})) == 1:
                answer = self.read(reply) if self.read else None
                if answer.verdict == Verdict.HAPPENED if answer else self._is_effect(records[0], work):
                    return reply
        return None

    def _is_effect(self, reply: httpx.Response, work: Work) -> bool:
        return judge(reply, self.api.classify, work).kind == "succeeded" or reference_of(reply) is not None

    def _not_found(self, reply: httpx.Response, work: Work) -> Answer:
        work.call.found_nothing = True  # a worker retries the call anyway, if the provider deduplicates
        if work.call.only_asks and (proof := self._first_found(self._known_keys(work), work)):
            but = lookup_rules.why_404_is_no_absence(reply, is_of_list=_is_list(proof))
            return cannot_tell(status=404, but=but) if but else did_not_happen(asked="by key", status=404)
        return cannot_tell(status=404, look_up="not known to work")

    def _found(self, reply: httpx.Response, work: Work) -> Answer:
        records = _own(reply, {work.identity_key, *(work.noted.known or work.references)})
        if not work.call.only_asks or self.read:
            return self._of_record(records[0] if len(records) == 1 else None, reply, work)
        if len(records) > 1:  # only its key makes each of several records this item's
            records = _own(reply, {work.identity_key})
        entries = _entries(reply, {work.identity_key})
        # An entry need not show the key by which it was found.
        if not records or _are_parts(list(map(json_of, records)), work.identity_key):
            answer = self._of_record(None, reply, work)
            if lookup_rules.is_error(reply):
                answer = replace(answer, evidence={**answer.evidence, "stray": True})
            return replace(answer, evidence={**answer.evidence, OPEN_RECORDS: len(entries)}) if entries else answer
        tally = lookup_rules.tally([judge(record, self.api.classify, work) for record in records])
        answer = self._of_record(records[tally.deciding], reply, work)
        blind_because = lookup_rules.why_incomplete(reply, entries)
        if blind_because and answer.is_refusal and not self.api.drops_repeats:
            answer = cannot_tell(**answer.evidence, but=blind_because)
        sees_all = entries is not None and self.is_by_key and not blind_because
        return replace(answer, evidence={**answer.evidence, **tally.evidence(sees_all=sees_all)})

    def _of_record(self, own: httpx.Response | None, reply: httpx.Response, work: Work) -> Answer:
        outcome = Outcome.doubt("not_in_list") if own is None else judge(own, self.api.classify, work)
        if own is not None and (reference := outcome.reference or reference_of(own)):
            work.refer_to(reference)
        answer = (
            self.read(reply)
            if self.read
            else cannot_tell(answer=doubt_code(outcome, reply) if outcome.kind == "doubt" else "")
        )
        if answer.verdict == Verdict.CANNOT_TELL:
            answer = self._answer(outcome, work) or answer
            # After an unrecognised status, a retry would only replay the first response, which is older.
            work.call.found_nothing = outcome.code in ("not_in_list", "no_status", "unparseable_reply")
            if outcome.code.startswith(_LASTING) and self.read is None:
                work.call.found_doubt = outcome.code
        # The handler runs again to finish, unless it would repeat something that it did without `work`.
        reach = work.job.reach
        is_explained = not work.call.takes_key and reach.is_only_work  # the call itself is why its stamp names no key
        is_unseen = (
            work.call.is_unseen or (work.claim.held_by_others and not is_explained) or reach.has_client_before_call
        )
        if answer.verdict == Verdict.HAPPENED and not is_unseen:
            work.call.found = reply if self.read else own
        return answer

    def _answer(self, outcome: Outcome, work: Work) -> Answer | None:
        if outcome.kind == "pending":
            return Answer(verdict=Verdict.CANNOT_TELL, evidence={"answer": "pending"}, is_pending=True)
        if outcome.code in CANCELLED and work.claim.pending_seconds is None:
            return None  # the job's own call may have been the cancellation
        is_one = self.api.drops_repeats and work.call.takes_key
        if outcome.kind == "refused" and (is_one or not was_redriven(work.claim, using=work.using)):
            code = refusal_code(outcome)
            return Answer(verdict=Verdict.DID_NOT_HAPPEN, outcome_code=code, evidence={"answer": code})
        if outcome.kind == "refused":  # it may be another call's refusal, and no later lookup can tell
            work.call.found_doubt = refusal_code(outcome)
        return happened(FOUND) if outcome.kind == "succeeded" and self.read is None else None


def reference_of(reply: httpx.Response) -> str | None:
    """Return the provider's id from a successful response, as a fallback if the classifier gives none."""
    body = json_of(reply) if reply.is_success else None
    return reference_in(body) if isinstance(body, dict) else None


def _is_list(reply: httpx.Response) -> bool:
    body = json_of(reply)
    return lookup_rules.list_in(body) is not None and not (isinstance(body, dict) and reference_in(resource_in(body)))


def _entries(reply: httpx.Response, names: set[str]) -> list[Any] | None:
    """Return the list in a lookup's response, or None if it is one record, such as the batch with an id in `names`."""
    body = json_of(reply)
    if isinstance(body, dict) and reference_in(header := resource_in(body)) and _has_any(header, names):
        return None
    listed = lookup_rules.list_in(body)
    return listed[1] if listed else None


def _own(reply: httpx.Response, names: set[str]) -> list[httpx.Response]:
    """Return an operation's records in a lookup's response: the entries with an id in `names`, or the whole response."""
    entries = _entries(reply, names)
    if entries is None:
        return [reply]
    headers = {"Content-Type": "application/json"}
    return [
        httpx.Response(200, text=json.dumps(entry), headers=headers, request=reply.request, extensions=reply.extensions)
        for entry in entries
        if _has_any(entry, names)
    ]


def _are_parts(records: list[Any], key: str) -> bool:
    """Return whether records may be parts of one attempt. Those of separate attempts have the key in the same field."""
    places = {frozenset(name for name in one if _has_any(one[name], {key})) for one in records if isinstance(one, dict)}
    return (len(places) > 1 and not frozenset.intersection(*places)) or lookup_rules.are_parts(records, asked_by={key})


def _has_any(record: Any, names: set[str]) -> bool:
    text = json.dumps(record)
    return any(json.dumps(name) in text for name in names)
