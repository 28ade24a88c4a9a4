"""Verbs that need a second person: one person asks, another decides."""

from typing import Any
from unittest.mock import patch
from uuid import UUID, uuid4

from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.dashboard.routing.access import Access
from fencewatch.dashboard.services import actions
from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState
from tests.factories import reconciles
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
    """Agree to a request, decline it, or withdraw it. A last check finds no change, and a last lookup cannot tell."""
    with patch.object(actions, "_pause", lambda: _pass_last_check() or answer_last_lookup("cannot_tell")):
        caller = Caller(user_id=person.pk, access=Access.SIGNED_IN)
        return actions.decide_request(caller, request, decision, reason=reason, token=token or uuid4())


def _pass_last_check() -> bool:
    landed = """
    SELECT fencewatch.land_check(check_id, 'host/9/rec', NULL, payload_hash, 2, '{}')
      FROM fencewatch.take_check(ARRAY(SELECT name::text FROM fencewatch.job_type WHERE reads_payloads), 'host/9/rec')
    """
    return bool(reconciles.call_function(landed))


def answer_last_lookup(verdict: str) -> None:
    """Answer the last lookup that waits, of whichever job type."""
    taken = "SELECT run_id FROM fencewatch.take_run(ARRAY(SELECT name::text FROM fencewatch.job_type), 'host/9/rec')"
    reconciles.land(reconciles.call_function(taken)[0][0], verdict)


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
