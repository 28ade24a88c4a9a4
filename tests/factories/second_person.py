"""Verbs that need a second person: one person asks, another decides."""

from typing import Any
from uuid import UUID, uuid4

from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.operations import approvals
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState
from tests.factories.actions import NEW, ask_second_person, seen
from tests.factories.items import row


def send_request(person: Any, verb: str, digest: bytes, item: ExpectedState, **more: Any) -> ActionResult:
    """Ask another person to agree to the verb."""
    with operator_context(person.pk, writes=True):
        return ask_second_person(verb, digest, item, **more)


def request_verb(person: Any, verb: str, tenant_id: str, operation_id: str = "op-1", **options: Any) -> UUID:
    """Ask another person to agree to the verb. Returns the request's id."""
    if verb == "replace":
        options = {"inputs": NEW, "body": b"{}", **options}
    answer = send_request(
        person, verb, row(tenant_id, operation_id)["op_digest"], seen(tenant_id, operation_id), **options
    )
    assert answer.outcome == "applied", answer
    with operator_context(person.pk), connections["default"].cursor() as cursor:
        cursor.execute("SELECT request_id FROM second_person_request ORDER BY requested_at DESC LIMIT 1")
        return UUID(str(cursor.fetchone()[0]))


def decide(
    person: Any, request: UUID, decision: str = "agree", *, reason: str = "read the request", token: UUID | None = None
) -> ActionResult:
    """Agree to a request, decline it, or withdraw it."""
    with operator_context(person.pk, writes=True):
        return approvals.decide(request, decision, reason=reason, token=token or uuid4())


def ending_of(superuser: Any, request: UUID) -> Any:
    """How a request ended, and who ended it."""
    return superuser.execute(
        "SELECT ended_as, ended_by FROM second_person_request WHERE request_id = %s", [request]
    ).fetchone()


def newest_request(superuser: Any) -> UUID:
    """The id of the latest request."""
    (request,) = superuser.execute(
        "SELECT request_id FROM second_person_request ORDER BY requested_at DESC LIMIT 1"
    ).fetchone()
    return UUID(str(request))
