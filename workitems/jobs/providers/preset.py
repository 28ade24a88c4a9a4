"""The base class and helpers of presets, which are `Api` classes preconfigured for one provider, such as Stripe."""

from collections.abc import Generator
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import Any, ClassVar
from urllib.parse import quote

import httpx
from django.db import DatabaseError, InterfaceError

from fencewatch.workitems.errors import BadJobType, InDoubt
from fencewatch.workitems.jobs.classification import classifier
from fencewatch.workitems.jobs.classification.advice import with_status
from fencewatch.workitems.jobs.classification.json_replies import content_of, request_of
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.classification.sdk import UNKNOWN_REQUEST
from fencewatch.workitems.jobs.classification.statuses import SUCCEEDED
from fencewatch.workitems.jobs.definition import KeyRecord
from fencewatch.workitems.jobs.providers.api import Api
from fencewatch.workitems.jobs.providers.api_lookup import LookUp, url_for
from fencewatch.workitems.jobs.providers.call_record import CallRecord
from fencewatch.workitems.jobs.providers.call_result import named_reference
from fencewatch.workitems.jobs.providers.operations import (
    ID_ONLY,
    UNRECORDED,
    Body,
    Operation,
    Resource,
    Table,
    body_of,
    unseen,
)
from fencewatch.workitems.jobs.work import Work

_ANY = Resource(name="an object at a path of the project's own")
_RECORD = "fencewatch.call"  # the extension of a lookup's response that holds its CallRecord


class Preset(Api):
    """An `Api` that knows a table of one provider's operations. Options that the project passes override the preset's.

    A preset states the provider's idempotency guarantee in a `KeyRecord` that names no verifier. The record has no
    expiry date either, because workers would stop claiming the job type after that date.
    """

    promise: ClassVar[KeyRecord]
    source: ClassVar[str]  # where and when the guarantee was read

    _table: ClassVar[Table]
    _usage: ClassVar[dict[str, str]]  # what fingerprints call the preset's own `classify` and `look_up`
    _usual_pending_for: ClassVar[timedelta]
    _account_headers: ClassVar[tuple[str, ...]] = ()  # a lookup needs those of its call

    def __init__(self, base_url: str, **options: Any) -> None:
        if (window := options.pop("remembers_keys", self.promise.window)) is not None:
            options.setdefault("checked", replace(self.promise, window=window))
        own = {"classify": self._classify, "pending_for": self._usual_pending_for}
        finds = {"look_up": self._first_url} if "look_up" in self._usage else {}
        super().__init__(base_url, **{**own, **finds, **options})
        self.usage |= {name: value for name, value in self._usage.items() if name not in options}
        self.system = next(kind.__name__ for kind in type(self).__mro__ if Preset in kind.__bases__)
        self._refusals = {*options.get("final", classifier.REFUSALS), 402}
        self._given = options.keys() & {"look_up", "pending_for"}
        if self.reconcile is not None:
            self.reconcile = replace(self.reconcile, fetch=self._fetch)

    def _secret(self, name: str, given: object) -> str:
        """Return the credential `given`, stripped. Raise BadJobType unless it is one line of printable ASCII."""
        secret = given.strip() if isinstance(given, str) else None
        if secret is None or not (secret.isascii() and secret.isprintable()):  # httpx's error would quote it
            raise BadJobType(f"{type(self).__name__}: {name} must be one line of ASCII text.")
        return secret

    def _of_error(self, response: httpx.Response, outcome: Outcome) -> Outcome:
        """Return the default classifier's `outcome` for an error response, with what the provider documents about it."""
        raise NotImplementedError

    def _resource_of(self, body: Body) -> Resource | None:
        """Return the kind of object in a response whose request does not tell it, or None."""
        raise NotImplementedError

    def _path(self, request: httpx.Request) -> str:
        """Return the path of a request, as the table spells it."""
        return request.url.path.removeprefix(httpx.URL(self._of_client["base_url"]).path.rstrip("/"))

    def _takes_key(self, request: httpx.Request) -> bool:
        operation = self._table.operation(self._request_in_table(request), "")
        return operation is not None and operation.takes_key

    def _request_in_table(self, request: httpx.Request) -> str | None:
        return self._table.request_for(request.method, self._path(request), content_of(request))

    def _classify(self, response: httpx.Response) -> Outcome:
        """Classify the response to a call or a lookup by what the call asked for."""
        if not response.is_success:
            return self._of_error(response, classifier.classify(response, final=self._refusals))
        record = self._record_of(response)
        operation = self._table.operation(record.request, record.status)
        if operation is None:
            return classifier.classify_undeclared(response)
        outcome = operation.outcome(response) or _outside(operation, response)
        if outcome.code == "canceled" and request_of(response) is UNKNOWN_REQUEST:  # the call may have asked for that
            return Outcome.doubt("cancelled", reference="", repeat=False)
        return outcome

    def _record_of(self, response: httpx.Response) -> CallRecord:
        """Return what is known about the call that a 2xx response answers, or that it is a lookup of."""
        if record := response.extensions.get(_RECORD):
            return record  # type: ignore[no-any-return]
        request = request_of(response)
        is_lookup, is_hidden = request.method == "GET", request is UNKNOWN_REQUEST
        if is_lookup or is_hidden:
            resource = self._table.resource_at(self._path(request)) or self._resource_of(body_of(response) or {})
            name = unseen(resource) if resource else None
        else:
            name = self._request_in_table(request)
        operation = self._table.operation(name, "")
        known = (
            [one for one in operation.resource.statuses_in(response) if one in operation.meanings] if operation else []
        )
        status = UNRECORDED if is_lookup else next(iter(known), "")
        return CallRecord(request=name, status=status, headers=self._account_in(response if is_hidden else request))

    def _account_in(self, message: httpx.Request | httpx.Response) -> dict[str, str]:
        return {name: message.headers[name] for name in self._account_headers if name in message.headers}

    def _before_call(self, work: Work, request: httpx.Request | None) -> None:
        """Stop a job that runs only to show its call, and record for which account that was. See `_fetch`."""
        if not work.call.only_shows:
            return
        if request is not None:
            name, account = self._request_in_table(request), self._account_in(request)
            for reference in work.noted.known:
                record = CallRecord(request=name, status=UNRECORDED, headers=account, reference=reference)
                work.noted.calls[reference] = record.as_json()
        work.call.outcome = Outcome.pending()
        raise InDoubt("pending")

    def _judge(self, work: Work, reply: httpx.Response) -> str | None:
        created = super()._judge(work, reply)
        if reply.is_success:
            work.call.record = record = self._record_of(reply)
            if reference := named_reference(work, reply):
                work.call.record = record = replace(record, reference=reference)
                work.noted.calls[reference] = record.as_json()
        return created

    def _recorded(self, work: Work) -> CallRecord | None:
        """Return the record of the item's call, or None if it has had no reply, or had it from an earlier release."""
        if work.call.record is None and (text := work.noted.read_call(using=work.using)):
            work.call.record = CallRecord.of_json(text)
        return work.call.record  # type: ignore[no-any-return]

    def _operation_of(self, work: Work) -> Operation | None:
        record = self._recorded(work)
        return self._table.operation(record.request, record.status) if record else None

    def _pending_limit(self, work: Work) -> timedelta:
        if "pending_for" not in self._given:
            with suppress(DatabaseError, InterfaceError):  # the write that follows reports it
                if (operation := self._operation_of(work)) and operation.pending_for:
                    return operation.pending_for
        return self.pending_for

    def _urls(self, work: Work) -> list[str]:
        """Return where the item's object may be: one place if its call is known, else wherever its id may lead."""
        if "look_up" in self._given:
            return [url] if self.reconcile and (url := url_for(self.reconcile.path, work)) else []
        record, operation = self._recorded(work), self._operation_of(work)
        known = [(operation.look_up, record.reference)] if record and operation and operation.look_up else []
        if record is None or (record.is_unseen and known):
            known += [(path, one) for one in work.references for path in self._paths_for(one)]
        return list(dict.fromkeys(path.replace("{id}", quote(one, safe="")) for path, one in known if one))

    def _paths_for(self, reference: str) -> list[str]:
        """Return the lookup paths of the objects that may have this id, the likeliest first."""
        return []

    def _first_url(self, work: Work) -> str | None:
        return next(iter(self._urls(work)), None)

    def _fetch(self, look_up: LookUp, work: Work) -> httpx.Response | None:
        """Get the object of the item's call, with all its pages and for the call's account. None: nothing to ask."""
        record, first = self._recorded(work), None
        headers, references = record.headers if record else {}, work.references  # reading them masks them in the log
        if operation := self._operation_of(work):
            work.call.takes_key = operation.takes_key
        for url in map(httpx.URL, self._urls(work)):
            resource = self._table.resource_at(url.path)
            reply = (resource or _ANY).fetch(lambda page: self._get(str(page), headers), url)
            # The project's own `look_up`, or the id of an unseen call, may lead to another kind of object.
            is_other = operation is not None and resource not in (None, operation.resource)
            if reply.is_success and record and not is_other:
                reply.extensions[_RECORD] = record
            elif reply.is_success:
                work.call.record = self._record_of(reply)
            if not reply.is_client_error or reply.status_code == httpx.codes.TOO_MANY_REQUESTS:
                return reply
            first = first or reply
        # An earlier release made the call and recorded no account. The job's code still knows it.
        is_waiting = first is not None and work.claim.pending_seconds is not None
        work.call.only_shows = is_waiting and record is None and len(references) == 1
        return first


def _outside(operation: Operation, response: httpx.Response) -> Outcome:
    """Classify a 2xx response to a known operation whose status the table does not list."""
    for status in operation.resource.statuses_in(response):
        is_absent = status == ID_ONLY or status.startswith("http_")
        if not (is_absent or status in SUCCEEDED or status in operation.meanings):
            reference = operation.resource.reference(body_of(response) or {})
            return Outcome.doubt(
                with_status("unknown_status", status.rpartition(":")[2]), reference=reference, repeat=False
            )
    return classifier.classify_undeclared(response)


class SecretHeader(httpx.Auth):
    """Authentication that sets a header at send time, which keeps the secret out of the client's header repr."""

    def __init__(self, name: str, value: str) -> None:
        self._name, self._value = name, value.strip()

    def auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response]:
        request.headers[self._name] = self._value
        yield request


def with_code(outcome: Outcome, code: object) -> Outcome:
    """Return a refusal with the provider's error `code` in place of the HTTP status. Leave other outcomes unchanged."""
    return replace(outcome, code=str(code).lower()) if outcome.kind == "refused" and is_error_code(code) else outcome


def is_error_code(code: object) -> bool:
    """Return whether a provider's error code is no free text, which may contain personal data that all users see."""
    return isinstance(code, str) and len(code) <= 60 and code.isascii() and code.replace("_", "").isalnum()
