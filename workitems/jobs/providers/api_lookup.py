"""The look-up of an Api: it asks the provider what became of an operation, by its key or its reference."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol
from urllib.parse import quote

import httpx

from fencewatch.workitems.errors import InDoubt
from fencewatch.workitems.jobs.classification.classifier import json_of, reference_in
from fencewatch.workitems.jobs.classification.outcome import Classifier, Outcome
from fencewatch.workitems.jobs.classification.statuses import CANCELLED
from fencewatch.workitems.jobs.http_request import judge, refusal_code
from fencewatch.workitems.jobs.reconcile import Answer, cannot_tell, did_not_happen, happened
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol.providers import known_effects, was_redriven
from fencewatch.workitems.states import Verdict

FOUND = "found_by_look_up"
"""The outcome of a job that was unknown until its effect was found. What follows its call has not run."""

type Path = str | Callable[[Work], str | None]
type Reader = Callable[[httpx.Response], Answer]


class Provider(Protocol):
    """The part of `Api` that a lookup uses."""

    classify: Classifier
    drops_repeats: bool

    def get(self, url: str) -> httpx.Response:
        """Send one GET request."""


@dataclass(frozen=True)
class LookUp:
    """The reconciler of the jobs of an API."""

    api: Provider
    path: Path
    read: Reader | None

    def __call__(self, work: Work) -> Answer:
        url = self._url(work)
        if url is None:
            work.call.found_nothing = True
            return cannot_tell(answer="the provider has given no reference to ask by")
        reply = self.api.get(url)
        if reply.is_success:
            return self._found(reply, work)
        if reply.status_code == httpx.codes.NOT_FOUND:
            return self._not_found(work)
        work.call.is_lookup_limited = judge(reply, self.api.classify, work).pauses
        if reply.is_server_error or work.call.retry_after is not None:
            raise InDoubt(f"http_{reply.status_code}")
        work.call.found_nothing = True
        return cannot_tell(error=f"http_{reply.status_code}")

    @property
    def is_by_key(self) -> bool:
        """True if the path needs only the idempotency key. Only then can a 404 mean that the call never arrived."""
        return isinstance(self.path, str) and "{reference}" not in self.path

    def works(self, work: Work) -> bool | None:
        """Whether it finds one of the newest effects of the job type now. None: there is none to ask about."""
        keys = known_effects(work.job.name, using=work.using) if self.is_by_key else ()
        for key in keys:
            reply = self.api.get(str(self.path).replace("{key}", key))
            if reply.is_success and (own := _own(reply, {key})) is not None:
                answer = self.read(reply) if self.read else None
                if answer.verdict == Verdict.HAPPENED if answer else self._is_effect(own, work):
                    return True
        return False if keys else None

    def _is_effect(self, reply: httpx.Response, work: Work) -> bool:
        return judge(reply, self.api.classify, work).kind == "succeeded" or reference_of(reply) is not None

    def _url(self, work: Work) -> str | None:
        if not isinstance(self.path, str):
            return self.path(work)
        url = self.path.replace("{key}", work.identity_key)
        if self.is_by_key:
            return url
        references = work.references
        return url.replace("{reference}", quote(references[0], safe="")) if references else None

    def _not_found(self, work: Work) -> Answer:
        work.call.found_nothing = True  # a worker repeats the call in any case, if the provider drops repeats
        if work.call.only_asks and self.works(work):
            return did_not_happen(asked="by key", status=404)
        return cannot_tell(status=404, look_up="not known to work")

    def _found(self, reply: httpx.Response, work: Work) -> Answer:
        own = _own(reply, {work.identity_key, *work.noted.known})
        outcome = Outcome.doubt("not_in_list") if own is None else judge(own, self.api.classify, work)
        if own is not None and (reference := outcome.reference or reference_of(own)):
            work.refer_to(reference)
        answer = self.read(reply) if self.read else cannot_tell(answer=outcome.code)
        if answer.verdict == Verdict.CANNOT_TELL:
            answer = self._answer(outcome, work) or answer
            # After a status that nobody knows, a repeat would only bring back the first reply, which is older.
            work.call.found_nothing = outcome.code in ("not_in_list", "no_status", "unparseable_reply")
        # The function runs again to its end, unless it would repeat what it has done past `work`.
        is_unseen = work.call.is_unseen or work.claim.held_by_others or work.job.reach.has_client_before_call
        if answer.verdict == Verdict.HAPPENED and not is_unseen:
            work.call.found = reply if self.read else own
        return answer

    def _answer(self, outcome: Outcome, work: Work) -> Answer | None:
        if outcome.kind == "pending":
            return Answer(verdict=Verdict.CANNOT_TELL, evidence={"answer": "pending"}, is_pending=True)
        if outcome.code in CANCELLED and work.claim.pending_seconds is None:
            return None  # the job's own call may have been to cancel it
        if outcome.kind == "refused" and (self.api.drops_repeats or not was_redriven(work.claim, using=work.using)):
            code = refusal_code(outcome)
            return Answer(verdict=Verdict.DID_NOT_HAPPEN, outcome_code=code, evidence={"answer": code})
        return happened(FOUND) if outcome.kind == "succeeded" and self.read is None else None


def reference_of(reply: httpx.Response) -> str | None:
    """The provider's id in a reply, for a classifier that names none."""
    body = json_of(reply) if reply.is_success else None
    return reference_in(body) if isinstance(body, dict) else None


def _own(reply: httpx.Response, names: set[str]) -> httpx.Response | None:
    """The reply, or of a list the one entry that holds one of these names. A list may be of anybody's operations."""
    entries: Any = json_of(reply)
    if isinstance(entries, dict) and reference_in(entries) is None:
        inner = entries.get("_embedded", entries)
        values = inner.items() if isinstance(inner, dict) else ()
        lists = [value for name, value in values if isinstance(value, list) and name not in ("errors", "links")]
        is_list = len(lists) == 1 and all(isinstance(entry, dict) for entry in lists[0])
        entries = lists[0] if is_list else None
    if not isinstance(entries, list):
        return reply
    quoted = [json.dumps(name) for name in names]
    ours = [text for text in map(json.dumps, entries) if any(name in text for name in quoted)]
    if len(ours) != 1:
        return None
    return httpx.Response(200, text=ours[0], headers={"Content-Type": "application/json"}, request=reply.request)
