"""Reads the status of one record, by the words that a file of job types names."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import httpx

from fencewatch.workitems.features.foreign.json_paths import values_at
from fencewatch.workitems.jobs.classification.classifier import (
    HEARD_OF,
    OF_ENVELOPES,
    classify_declared,
    resource_in,
    status_in,
)
from fencewatch.workitems.jobs.classification.json_replies import at, names_an_error, reference_in
from fencewatch.workitems.jobs.classification.outcome import Outcome

# These count unless the file has `happened`. There is no such list of failures, because a target may retry one.
PLAIN = dict.fromkeys(
    ("succeeded", "success", "successful", "complete", "completed", "done", "paid", "sent", "delivered"), "succeeded"
)
_UNDER_WAY = {word: kind for word, kind in HEARD_OF.items() if kind == "pending"}  # these make no verdict
_OF_REQUESTS = {*OF_ENVELOPES, "succeeded", "complete", "completed", "done", "failed"}  # a search can have these too
_REQUEST = httpx.Request("GET", "/")  # the classifier is stricter with the response to a GET


@dataclass(frozen=True, kw_only=True)
class Statuses:
    """The place of a record's status, and the kind of outcome for each word that the file has `named`."""

    field: str
    named: Mapping[str, str]
    trusts_presence: bool

    @property
    def names_successes(self) -> bool:
        """True if the file has `happened`."""
        return "succeeded" in self.named.values()

    @property
    def known(self) -> Mapping[str, str]:
        """The kind of outcome for each status that counts."""
        return self.named if self.names_successes else {**PLAIN, **self.named}

    @property
    def is_in_list(self) -> bool:
        """True if the statuses are those of a list's entries, as by `transactions.*.status`."""
        return any(step == "*" or step.isdecimal() for step in self.field.split("."))

    def outcome_of(self, record: Any, *, is_row: bool, is_matched: bool) -> Outcome:
        """Classify an operation's record. It `is_row` of a query, or `is_matched` by a field, or neither."""
        if not isinstance(record, dict):
            return Outcome.doubt("no_status")
        has_id = is_matched or reference_in(resource_in(record)) is not None
        has_id |= is_row and self.trusts_presence and not self.named and record == {"?column?": 1}  # SELECT 1
        if not (is_row or is_matched) and _may_be_search(record, self.field, has_id=has_id):
            return Outcome.doubt("of_search")
        if self.field:
            statuses = values_at(record, self.field)
            if not all(isinstance(status, str | int) for status in statuses):
                return Outcome.doubt("no_field")
            is_vague = any(_word(one) in OF_ENVELOPES and _word(one) not in self.named for one in statuses)
            if not (is_row or has_id) and (is_vague or names_an_error(record)):
                return Outcome.doubt("anonymous")
            outcome = agreed([self._classify({"status": _word(one), "id": "-"}) for one in statuses])
        elif is_row and len(record) == 1 and not has_id and isinstance(only := next(iter(record.values())), str | int):
            outcome = self._classify({"status": _word(only), "id": "-"})  # a single column, whatever its name
        elif resource_in(record) is not record:  # an envelope's "ok" is about the request
            outcome = self._classify({name: one for name, one in record.items() if _word(one) not in OF_ENVELOPES})
        else:  # the classifier trusts a failure only beside an id, which a row or a matched record does not need
            outcome = self._classify({**record, "id": "-"} if is_row or is_matched else record)
        if outcome.kind == "refused" and at(resource_in(record), "retry_if_possible"):  # GoCardless
            return Outcome.doubt("retried")
        return Outcome.succeeded() if outcome.code == "no_status" and self.trusts_presence and has_id else outcome

    def _classify(self, record: Mapping[str, Any]) -> Outcome:
        reply = as_reply(record)
        outcome, status = classify_declared(reply, {**_UNDER_WAY, **self.known}), status_in(reply)
        if outcome.code == "unknown_status":  # any other text may be private
            return Outcome.doubt(f"unknown_status:{status if status in HEARD_OF else ''}")
        is_unnamed = outcome.kind == "succeeded" and self.names_successes and not status
        return Outcome.doubt("no_status") if is_unnamed else outcome


def agreed(parts: Sequence[Outcome]) -> Outcome:
    """Return the outcome of an effect that has these parts. It is settled only if all of them agree."""
    unsettled = [part for part in parts if part.kind not in ("succeeded", "refused")]
    if unsettled:
        return unsettled[0]
    return parts[0] if len({part.kind for part in parts}) == 1 else Outcome.doubt("parts_differ")


def as_reply(record: Any) -> httpx.Response:
    """Return parsed JSON as the reply to a lookup, for the classifier."""
    return httpx.Response(200, text=json.dumps(record), request=_REQUEST)


def _may_be_search(record: Mapping[str, Any], field: str, *, has_id: bool) -> bool:
    """Return whether a reply may be the result of a search, with a status that says only that it has ended."""
    results = [record.get(name) for name in ("data", "results", "records", "hits")] if has_id else list(record.values())
    results += [] if has_id else [inner for one in results if isinstance(one, dict) for inner in one.values()]
    status = _word(record.get(field)) if field else status_in(as_reply(record))  # a deeper field is a record's
    return status in _OF_REQUESTS and any(isinstance(one, list) for one in results)


def _word(value: object) -> str:
    return str(value).strip().lower()
