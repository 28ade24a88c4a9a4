"""How a preset finds the object of an item's call: by the record of that call, or else by the object's id."""

from collections.abc import Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from urllib.parse import quote

import httpx

from fencewatch.workitems.features.presets.call_record import OF_LOOKUP, OF_OWN_LOOKUP, CallRecord
from fencewatch.workitems.features.presets.operations import Operation, Table
from fencewatch.workitems.jobs.providers.api_lookup import LookUp, Path, url_for
from fencewatch.workitems.jobs.work import Work

ACCOUNT: ContextVar[Mapping[str, str]] = ContextVar("account")
"""The account headers of the call that is being looked up. The public `get`, which projects override, takes only a URL."""


@dataclass(frozen=True, kw_only=True)
class Finder:
    """The part of a preset that fetches objects. `own_path` is the project's `look_up`, if it gave one."""

    table: Table
    own_path: Path | None
    get: Callable[[str], httpx.Response]
    paths_for: Callable[[str], list[str]]
    record_of: Callable[[httpx.Response], CallRecord]

    def operation_of(self, work: Work) -> Operation | None:
        """Return the table's row for the item's call, or None if it has none or the call is not on record."""
        record = _recorded(work)
        return self.table.operation(record.request, record.status) if record else None

    def first_url(self, work: Work) -> str | None:
        """Return the likeliest place of the item's object, or None if there is nothing to ask for."""
        return next(iter(self._urls(work)), None)

    def fetch(self, _: LookUp, work: Work) -> httpx.Response | None:
        """Get the object of the item's call, with all its pages and for the call's account. None: nothing to ask."""
        references = work.references  # reading them also masks them in the log
        if operation := self.operation_of(work):
            work.call.takes_key &= operation.takes_key
        first = None
        for url in self._urls(work):
            reply = self._fetch_from(httpx.URL(url), work)
            if not reply.is_client_error or reply.status_code == httpx.codes.TOO_MANY_REQUESTS:
                return reply
            first = first or reply
        # An earlier release may have made the call, and recorded no account. The job's code still knows it.
        is_waiting = first is not None and work.claim.pending_seconds is not None
        work.call.only_shows = is_waiting and _recorded(work) is None and len(references) == 1
        return first

    def _fetch_from(self, url: httpx.URL, work: Work) -> httpx.Response:
        record, operation, resource = _recorded(work), self.operation_of(work), self.table.resource_at(url.path)

        def get(page: httpx.URL) -> httpx.Response:
            token = ACCOUNT.set(record.headers if record else {})
            try:
                return self.get(str(page))
            finally:
                ACCOUNT.reset(token)

        reply = resource.fetch(get, url) if resource else get(url)
        # The project's own `look_up`, or the id of an unseen call, may lead to another kind of object.
        is_other = operation is not None and resource not in (None, operation.resource)
        reply.extensions[OF_OWN_LOOKUP] = self.own_path is not None and resource is None
        if reply.is_success and record and not is_other and not _was_accepted(record):
            reply.extensions[OF_LOOKUP] = record
        elif reply.is_success:
            work.call.record = self.record_of(reply)
        return reply

    def _urls(self, work: Work) -> list[str]:
        """Return where the item's object may be: one place if its call is known, else wherever its id may lead."""
        if self.own_path is not None:
            return [url] if (url := url_for(self.own_path, work)) else []
        record, operation = _recorded(work), self.operation_of(work)
        known = [(operation.look_up, record.reference)] if record and operation and operation.look_up else []
        if record is None or (record.is_unseen and known) or _was_accepted(record):
            known += [(path, one) for one in work.references for path in self.paths_for(one)]
        return list(dict.fromkeys(path.replace("{id}", quote(one, safe="")) for path, one in known if one))


def _was_accepted(record: CallRecord) -> bool:
    """Return whether a call outside the table was a success, or pending by the project's own `classify`."""
    return record.request is None and record.status in ("succeeded", "pending")


def _recorded(work: Work) -> CallRecord | None:
    """Return the record of the item's call, or None if it has had no reply, or had it from an earlier release."""
    if work.call.record is None and (text := work.noted.read_call(using=work.using)):
        work.call.record = CallRecord.of_json(text)
    record: CallRecord | None = work.call.record
    return record
