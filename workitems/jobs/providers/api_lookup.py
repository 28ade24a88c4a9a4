"""The lookup of an `Api`, which queries an operation's status by idempotency key or provider reference."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol
from urllib.parse import quote

import httpx

from fencewatch.workitems.errors import InDoubt
from fencewatch.workitems.jobs.classification.classifier import resource_in
from fencewatch.workitems.jobs.classification.json_replies import json_of, reference_in
from fencewatch.workitems.jobs.classification.outcome import Classifier, Outcome
from fencewatch.workitems.jobs.classification.statuses import CANCELLED
from fencewatch.workitems.jobs.http.http_request import doubt_code, judge, refusal_code
from fencewatch.workitems.jobs.reconcile import Answer, cannot_tell, did_not_happen, happened
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol.providers import known_effects, was_redriven
from fencewatch.workitems.states import Verdict

FOUND = "found_by_look_up"
"""The outcome code of a job whose effect a lookup found. The code after its API call has not run."""
_LASTING = ("unclear_status", "parts_differ")  # a preset's table says that these statuses settle nothing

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


def _fetch(look_up: "LookUp", work: Work) -> httpx.Response | None:
    url = url_for(look_up.path, work)
    return None if url is None else look_up.api.get(url)


@dataclass(frozen=True)
class LookUp:
    """The reconciler for jobs that call an `Api`. It asks the provider for an operation's status with a GET request."""

    api: Provider
    path: Path
    read: Reader | None
    fetch: "Callable[[LookUp, Work], httpx.Response | None]" = _fetch

    def __call__(self, work: Work) -> Answer:
        reply = self.fetch(self, work)
        if reply is None:
            work.call.found_nothing = True
            return cannot_tell(answer="the provider has given no reference to ask by")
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
        """Return whether the lookup URL needs only the idempotency key, and not an id from the provider's response."""
        return isinstance(self.path, str) and "{reference}" not in self.path

    def works(self, work: Work) -> bool | None:
        """Return whether this lookup finds one of the job type's recent successes, or None if that cannot be tested."""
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

    def _not_found(self, work: Work) -> Answer:
        work.call.found_nothing = True  # a worker retries the call anyway, if the provider deduplicates
        if work.call.only_asks and self.works(work):
            return did_not_happen(asked="by key", status=404)
        return cannot_tell(status=404, look_up="not known to work")

    def _found(self, reply: httpx.Response, work: Work) -> Answer:
        own = _own(reply, {work.identity_key, *(work.noted.known or work.references)})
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


def _own(reply: httpx.Response, names: set[str]) -> httpx.Response | None:
    """Extract one operation's entry from a lookup response that is a JSON list. Return other responses unchanged.

    The entry is the one that contains an id in `names`. Return None unless exactly one does.
    """
    entries: Any = json_of(reply)
    quoted = [json.dumps(name) for name in names]
    if isinstance(entries, dict) and reference_in(entries) is None:
        header = resource_in(entries)  # an object with a list of its parts, such as a batch, is no search result
        if reference_in(header) and any(name in json.dumps(header) for name in quoted):
            return reply
        inner = entries.get("_embedded", entries)
        values = inner.items() if isinstance(inner, dict) else ()
        lists = [value for name, value in values if isinstance(value, list) and name not in ("errors", "links")]
        is_list = len(lists) == 1 and all(isinstance(entry, dict) for entry in lists[0])
        entries = lists[0] if is_list else None
    if not isinstance(entries, list):
        return reply
    ours = [text for text in map(json.dumps, entries) if any(name in text for name in quoted)]
    if len(ours) != 1:
        return None
    return httpx.Response(
        200,
        text=ours[0],
        headers={"Content-Type": "application/json"},
        request=reply.request,
        extensions=reply.extensions,
    )
