"""The table of a preset: the operations that it knows, and what each reply means for each of them."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cached_property
from typing import Any

import httpx

from fencewatch.workitems.jobs.classification.json_replies import json_of, names_an_error, reference_in
from fencewatch.workitems.jobs.classification.outcome import Outcome

ID_ONLY = "id_only"
"""The status of a reply that has an id and no status. One with neither has a status such as `HTTP_204`."""

UNSEEN = "?"
"""The method of a call whose request is not known: an SDK has hidden it, or an earlier release made it."""

UNRECORDED = "unrecorded"
"""The first status of a call whose reply is not on record."""

type Body = Mapping[str, Any]
type Get = Callable[[httpx.URL], httpx.Response]


def status_field(body: Body) -> list[Any]:
    """Return the `status` of a provider's object, as a list that is empty if it has none."""
    return [body["status"]] if "status" in body else []


@dataclass(frozen=True, kw_only=True)
class Resource:
    """A kind of object at a provider, such as a refund.

    `statuses`: all that its specification lists, and those that `read` derives from other fields.
    `path`: where it is looked up, with `{id}`; None if a lookup could tell nothing.
    `prefixes`: how its ids begin, if they say what they name.
    `read`: returns its status, or those of its parts, such as the payments of an order.
    `fetch`: gets it with all its pages.
    """

    name: str
    statuses: str = ID_ONLY
    path: str | None = None
    prefixes: tuple[str, ...] = ()
    read: Callable[[Body], list[Any]] = status_field
    reference: Callable[[Body], str | None] = reference_in
    fetch: Callable[[Get, httpx.URL], httpx.Response] = lambda get, url: get(url)

    def statuses_in(self, response: httpx.Response) -> list[str]:
        """Return the statuses in a 2xx response, in lower case. Return none if it cannot be read."""
        body = body_of(response)
        if body is None:
            return []
        found = self.read(body)
        if found := (found if any(found) else status_field(body) or found):
            return [status.lower() if isinstance(status, str) else "?" for status in found]
        if names_an_error(body):
            return []
        has_id = response.status_code != 202 and (self.reference(body) or body.get("object") == self.name)
        return [ID_ONLY if has_id else f"http_{response.status_code}"]


@dataclass(frozen=True)
class Operation:
    """The requests that ask a provider for the same thing, and what the statuses of their `resource` mean for that.

    `requests` has a method and its paths, such as `POST /v1/refunds /v1/charges/{id}/refunds`. After a `?`, a path
    may name a parameter that the request's form must have. A status of the resource that is neither `succeeded`,
    `pending` nor `failed` leaves the outcome unknown.

    `after`: this row applies only if the call's own reply had one of these statuses.
    `is_looked_up`: False if the object does not show later what became of this call.
    """

    requests: str
    resource: Resource
    succeeded: str = ""
    pending: str = ""
    failed: str = ""
    after: str = field(default="", kw_only=True)
    takes_key: bool = field(default=True, kw_only=True)
    is_looked_up: bool = field(default=True, kw_only=True)
    pending_for: timedelta | None = field(default=None, kw_only=True)  # None: the preset's

    @property
    def each_request(self) -> list[str]:
        """Return each method and path, such as `POST /v1/refunds`."""
        method, *paths = self.requests.split()
        return [f"{method} {path}" for path in paths]

    @property
    def look_up(self) -> str | None:
        """Return the path at which the outcome of this operation is looked up, or None."""
        return self.resource.path if self.is_looked_up else None

    @cached_property
    def meanings(self) -> Mapping[str, str]:
        """Return the meaning of each known status, in lower case: succeeded, pending, failed or unclear."""
        rows = {"unclear": self.resource.statuses, "succeeded": self.succeeded}
        rows |= {"pending": self.pending, "failed": self.failed}
        return {status: meaning for meaning, statuses in rows.items() for status in statuses.lower().split()}

    def outcome(self, response: httpx.Response) -> Outcome | None:
        """Return what a 2xx response means for this operation, or None if it has a status that is not in the table."""
        statuses = self.resource.statuses_in(response)
        if not statuses or not set(statuses) <= self.meanings.keys():
            return None
        reference = self.resource.reference(body_of(response) or {})
        named = {self.meanings[status]: status.rpartition(":")[2] for status in statuses}
        if "pending" in named:
            return Outcome.pending(reference=reference)
        if "unclear" in named:
            return Outcome.doubt(f"unclear_status:{named['unclear']}", reference=reference, repeat=False)
        if len(named) > 1:
            return Outcome.doubt("parts_differ", reference=reference, repeat=False)
        if "failed" in named:
            return Outcome.refused(named["failed"], reference=reference, conclusive=bool(reference))
        return Outcome.succeeded(reference=reference)


class Table:
    """A provider's operations. The first one of each resource also stands for a call whose request is not known."""

    def __init__(self, *operations: Operation) -> None:
        self.operations = operations
        self.resources = {one.resource.name: one.resource for one in operations}
        self._rows: dict[str, list[Operation]] = {}
        for operation in operations:
            for request in operation.each_request:
                self._rows.setdefault(request, []).append(operation)
        for operation in operations:
            self._rows.setdefault(unseen(operation.resource), self._rows[operation.each_request[0]])

    def request_for(self, method: str, path: str, form: bytes = b"") -> str | None:
        """Return the request in the table that matches, such as `POST /v1/invoices/{id}/pay`, or None."""
        request = _matching(f"{method} {path}", self._rows)
        special = (one for one in self._rows if one.startswith(f"{request}?"))
        return next((one for one in special if one.partition("?")[2].encode() in form.split(b"&")), request)

    def operation(self, request: str | None, first_status: str) -> Operation | None:
        """Return the row for a request of the table whose own reply had `first_status`, or None."""
        rows = self._rows.get(request or "", ())
        special = (row for row in rows if first_status in row.after.lower().split())
        return next(special, None) or next((row for row in rows if not row.after), None)

    def resource_at(self, path: str) -> Resource | None:
        """Return the kind of object that a GET of this path returns, or None."""
        by_path = {resource.path: resource for resource in self.resources.values() if resource.path}
        return by_path.get(_matching(path, by_path) or "")


def unseen(resource: Resource) -> str:
    """Return the table's name for any call that returned this kind of object, but whose request is not known."""
    return f"{UNSEEN} {resource.name}"


def body_of(response: httpx.Response) -> Body | None:
    """Return the JSON object of a 2xx response, an empty one if it rightly has no body, or None."""
    body = json_of(response)
    if body is None and response.status_code in (201, 202, 204) and response.content.strip() in (b"", b"null"):
        return {}
    return body if isinstance(body, Mapping) and response.status_code not in (206, 207) else None


def _matching(path: str, templates: Iterable[str]) -> str | None:
    """Return the template that matches `path`, where `{id}` stands for a segment. A literal segment comes first."""
    return min(_all_matching(path.rstrip("/").split("/"), templates), key=lambda one: one.count("{"), default=None)


def _all_matching(segments: list[str], templates: Iterable[str]) -> Iterator[str]:
    for template in templates:
        parts = template.split("/")
        if len(parts) == len(segments) and all(
            part == segment or (part == "{id}" and segment) for part, segment in zip(parts, segments, strict=True)
        ):
            yield template
