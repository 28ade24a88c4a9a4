"""Reconciles foreign workers' items: queries the URL or database named in their job type's TOML file for a verdict.

The evidence stored with a verdict contains only fixed strings and words from that file, never text from a response.
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Self

import httpx

from fencewatch.workitems.features.foreign.sources import Query, SourceError, Url, source_in
from fencewatch.workitems.features.foreign.templates import Identifiers, NotSent
from fencewatch.workitems.features.foreign.toml_file import Table
from fencewatch.workitems.features.mirror.table import NO_TENANT
from fencewatch.workitems.jobs.classification.classifier import OF_ENVELOPES, classify_quietly
from fencewatch.workitems.jobs.classification.json_replies import at, json_of, names_an_error, reference_in
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.classification.statuses import CANCELLED
from fencewatch.workitems.jobs.http.http_request import LONGEST_PAUSE, MAX_REPLY_BYTES, retry_after
from fencewatch.workitems.jobs.providers.api_lookup import FOUND
from fencewatch.workitems.jobs.reconcile import Answer, cannot_tell, did_not_happen, happened
from fencewatch.workitems.states import Verdict

PAUSE = "pause_seconds"  # evidence key: the seconds for which the remote system asked to get no requests
_KEYS = (
    *("url", "headers", "database", "query", "timeout", "unique_across_tenants", "not_found", "not_found_text"),
    *("list_field", "status_field", "happened", "did_not_happen", "pending", "without_status"),
)
_WORDS = {"happened": "succeeded", "did_not_happen": "refused", "pending": "pending"}  # file key: classifier argument
_MAX_ROWS = 10
_DEFAULT_PAUSE = 60.0
_MORE = ("has_more", "next", "next_page", "next_cursor")
# Pagination keys, which may accompany the list in a response that only wraps a list.
_PAGING = {*_MORE, "object", "url", "count", "total", "total_count", "page", "per_page", "limit", "offset", "previous"}
_DOUBTS = {
    "no_status": "the record has no status",
    "unknown_status": "the status is not known; name it in the file",
    "mixed_statuses": "the record has statuses that disagree",
    "error_in_reply": "the reply names an error, or a failure without an id; status_field lets that count",
}
_REQUEST = httpx.Request("GET", "/")  # the classifier is stricter with the response to a GET


@dataclass(frozen=True, kw_only=True)
class LookUp:
    """Where to look up a foreign worker's operation, and how to read the reply: a job type's TOML section `reconcile`.

    `words` lists the target's own status values that mean `succeeded`, `refused` or `pending`.
    """

    source: Url | Query
    trusts_absence: bool
    not_found_text: str
    trusts_presence: bool
    list_field: str
    status_field: str
    words: Mapping[str, Any]

    @classmethod
    def read(cls, table: Table) -> Self:
        """Parse `table`, the `reconcile` section of a job type that is declared in a TOML file. Raises BadFile."""
        table.only(_KEYS)
        source = source_in(table, ("url", "query"), ("tenant_id", "operation_id"))
        assert isinstance(source, Url | Query)
        key, form = ("url", "{%s}") if isinstance(source, Url) else ("query", ":%s")
        if "operation_id" not in source.placeholders:
            table.refuse(key, f"must have {form % 'operation_id'}{' outside quotes' if key == 'query' else ''}.")
        if not table.get("unique_across_tenants", bool, False) and "tenant_id" not in source.placeholders:
            table.refuse(
                key,
                f"must have {form % 'tenant_id'}, or it may find another tenant's operation. If no two tenants share an"
                " operation id, write unique_across_tenants = true.",
            )
        for other in ("not_found_text", "list_field"):
            if other in table and key != "url":
                table.refuse(other, "has no effect without url.")
        return cls(
            source=source,
            trusts_absence=table.choice("not_found", ("cannot tell", "did not happen")) != "cannot tell",
            not_found_text=table.text("not_found_text"),
            trusts_presence=table.choice("without_status", ("cannot tell", "happened")) != "cannot tell",
            list_field=table.text("list_field"),
            status_field=table.text("status_field"),
            words=_words(table),
        )

    def ask(self, *, tenant_id: str, operation_id: str, is_tenant_made_up: bool = False) -> Answer:
        """Query the target system for whether an operation happened, and return the verdict.

        This does not wait for an earlier worker's call that may still be in flight. The database enforces that wait,
        the job type's `settle_time`, later.
        """
        sends_tenant = "tenant_id" in self.source.placeholders
        if sends_tenant and tenant_id == NO_TENANT:
            return cannot_tell(but="the lookup needs a tenant, and the row has none")
        answer = self._answer({"tenant_id": tenant_id, "operation_id": operation_id})
        if sends_tenant and is_tenant_made_up and answer.verdict == Verdict.DID_NOT_HAPPEN:
            but = "the lookup sends tenant_id, and the table has none; write unique_across_tenants = true instead"
            return cannot_tell(**answer.evidence, but=but)
        return answer

    def _answer(self, identifiers: Identifiers) -> Answer:
        try:
            if isinstance(self.source, Query):
                return self._of_rows(*self.source.records(identifiers, maximum=_MAX_ROWS))
            reply = self.source.get(identifiers, limit=MAX_REPLY_BYTES)
        except (SourceError, NotSent) as error:
            return cannot_tell(error=str(error))
        if reply.status_code == httpx.codes.NOT_FOUND:
            answer = self._of_404(reply, self.source.url.has_slash_in_path(identifiers))
        else:
            answer = self._of_body(reply, identifiers) if reply.status_code == httpx.codes.OK else _of_status(reply)
        return replace(answer, evidence={"status": reply.status_code, **answer.evidence})

    def _of_rows(self, rows: list[Any], blind_because: str) -> Answer:
        if not self.status_field:  # a single column is the status, whatever its name
            rows = [
                {"status": _word(*row.values())} if len(row) == 1 and _is_word(*row.values()) else row for row in rows
            ]
        answer = self._of_records(rows, is_row=True) if rows else self._of_absence("no row")
        if blind_because and answer.verdict == Verdict.DID_NOT_HAPPEN:
            return cannot_tell(**answer.evidence, but=blind_because)
        return answer

    def _of_404(self, reply: httpx.Response, has_slash: bool) -> Answer:
        """Return the verdict of a lookup that got HTTP 404: `cannot_tell` if a proxy or wrong path may be the cause."""
        if self.not_found_text:
            if self.not_found_text.encode() not in reply.content:
                return cannot_tell(answer="not found", but="the reply lacks the file's not_found_text")
        elif "html" in reply.headers.get("Content-Type", "").lower() or reply.content.lstrip().startswith(b"<"):
            return cannot_tell(answer="not found", but="the reply is a web page, so the address may be wrong")
        elif has_slash:
            return cannot_tell(answer="not found", but="an id has a slash, which some servers take for another path")
        return self._of_absence("not found")

    def _of_body(self, reply: httpx.Response, identifiers: Identifiers) -> Answer:
        body = json_of(reply)
        if not isinstance(body, dict | list):
            return cannot_tell(answer="the reply is no JSON object or list")
        entries = at(body, *self.list_field.split(".")) if self.list_field else _entries(body)
        if not isinstance(entries, list):
            return cannot_tell(answer="the reply lacks the list") if self.list_field else self._of_records([body])
        around = self._classify(body)
        if (
            around.kind != "succeeded"
            and around.code != "no_status"
            and not (entries and around.code == "mixed_statuses")
        ):
            return cannot_tell(answer="the reply around the list is no plain success")
        # A server that ignores an unknown filter lists unrelated operations.
        ours = [entry for entry in entries if identifiers["operation_id"] in _values(entry)]
        if entries and not ours:
            return cannot_tell(answer="no entry of the list names the operation")
        answer = self._of_records(ours) if ours else self._of_absence("an empty list")
        is_partial = any(at(body, name) for name in _MORE) or any(
            type(count := at(body, name)) is int and count > len(entries) for name in ("count", "total", "total_count")
        )
        if is_partial and answer.verdict == Verdict.DID_NOT_HAPPEN:
            return cannot_tell(**answer.evidence, but="the list has more pages")
        return answer

    def _of_absence(self, answer: str) -> Answer:
        if self.trusts_absence:
            return did_not_happen(answer=answer)
        return cannot_tell(answer=answer, but='the file does not say not_found = "did not happen"')

    def _of_records(self, records: list[Any], *, is_row: bool = False) -> Answer:
        answers = [self._of_record(record, is_row) for record in records]
        if len(answers) == 1:
            return answers[0]
        effects = sum(answer.verdict == Verdict.HAPPENED for answer in answers)
        return cannot_tell(answer="several records", records=len(answers), succeeded=effects)

    def _of_record(self, record: Any, is_row: bool) -> Answer:
        if self.status_field:
            status = at(record, *(int(step) if step.isdecimal() else step for step in self.status_field.split(".")))
            if not _is_word(status):
                return cannot_tell(answer="the record lacks the file's status_field")
            is_vague = _word(status) in OF_ENVELOPES - self.words["succeeded"]
            is_anonymous = not is_row and isinstance(record, dict) and self._classify(record).reference is None
            if is_anonymous and (is_vague or names_an_error(record)):
                return cannot_tell(answer="the reply has no id, and its status may be that of the request")
            record = {"status": _word(status)}
        # The classifier trusts a failure only in a record with an id. Here the file vouches for the record.
        outcome = self._classify({**record, "id": "-"} if is_row or self.status_field else record)
        if outcome.kind == "succeeded":
            return happened(FOUND, answer="succeeded")
        if outcome.kind == "pending":
            return cannot_tell(answer="pending")
        if outcome.kind == "refused":
            if outcome.code in CANCELLED and outcome.code not in self.words["refused"]:
                return cannot_tell(answer=outcome.code, but="it may have been cancelled after its effect")
            return did_not_happen(answer=outcome.code)
        if outcome.code == "no_status" and self.trusts_presence and _has_id(record, outcome, is_row):
            return happened(FOUND, answer="a record exists")
        return cannot_tell(answer=_DOUBTS.get(outcome.code, outcome.code))

    def _classify(self, record: Any) -> Outcome:
        return classify_quietly(httpx.Response(200, text=json.dumps(record), request=_REQUEST), **self.words)


def _words(table: Table) -> dict[str, set[str]]:
    words: dict[str, set[str]] = {}
    for key, kind in _WORDS.items():
        given = {word.lower() for word in table.texts(key)}
        if any(given & earlier for earlier in words.values()):
            table.refuse(key, "has a status that another of these lists has too.")
        if not all(len(word) <= 100 and word.isprintable() for word in given):
            table.refuse(key, "must hold statuses of one line and at most 100 characters.")
        words[kind] = given
    return words


def _of_status(reply: httpx.Response) -> Answer:
    outcome, asked = classify_quietly(reply), retry_after(reply.headers)
    evidence: dict[str, Any] = {"error": f"HTTP {reply.status_code}"}
    if reply.is_redirect:
        evidence["error"] += ", and no redirect is followed"
    if outcome.pauses or (asked is not None and reply.is_server_error):
        evidence[PAUSE] = round(min(max(_DEFAULT_PAUSE if asked is None else asked, 1), LONGEST_PAUSE))
    return cannot_tell(**evidence)


def _has_id(record: Any, outcome: Outcome, is_row: bool) -> bool:
    """Return whether a looked-up record has an id, unlike the all-NULL row of an aggregate query that found nothing."""
    return (reference_in(record) if is_row else outcome.reference) is not None


def _entries(body: dict[str, Any] | list[Any]) -> Any:
    """Return a JSON response's list of records, unwrapping it if needed. Return None for a single record."""
    if isinstance(body, list):
        return body
    names = body.keys() - _PAGING  # a list beside other fields, such as a record's fees, does not count
    return body[names.pop()] if len(names) == 1 and not names & {"errors", "warnings", "messages"} else None


def _values(entry: Any) -> Iterator[str]:
    """Yield every string and integer in a JSON value, at any depth, as a string."""
    left = [entry]
    while left:
        value = left.pop()
        if isinstance(value, dict | list):
            left += value.values() if isinstance(value, dict) else value
        elif type(value) in (str, int):
            yield str(value)


def _is_word(value: Any) -> bool:
    return isinstance(value, str | int)


def _word(value: str | int) -> str:
    return str(value).strip().lower()
