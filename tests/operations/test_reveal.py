"""Reveal: a permitted person sees one raw identifier, after the audit entry is committed. Also holds of job types."""

import re
from datetime import timedelta
from typing import Any, cast
from uuid import uuid4

import pytest
from django.db import ProgrammingError, connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.jobs.stores import store
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.models import JobType
from fencewatch.workitems.operations import actions
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.states import State
from tests.factories.actions import act, seen
from tests.factories.items import add_job_type, claim_one, enqueue, make_item
from tests.factories.people import add_person


@pytest.fixture
def digest(tenants: tuple[str, str]) -> bytes:
    add_job_type()
    return enqueue(tenants[0], "op-1-canary").op_digest


def revealed_value(person: Any, token: Any) -> str | None:
    with operator_context(person.pk):
        return actions.revealed(token)


@pytest.mark.parametrize(
    ("field", "expected"), [("operation_id", "op-1-canary"), ("tenant_id", "tenant-north"), ("payload_ref", "ref")]
)
def test_a_value_is_revealed_after_its_audit_entry_and_only_to_the_person_who_asked(
    ada: Any, digest: bytes, tenants: tuple[str, str], superuser: Any, field: str, expected: str
) -> None:
    seen_item = seen(tenants[0], "op-1-canary")
    with operator_context(ada.pk, writes=True):
        assert (
            actions.reveal(digest, field=field, reason="the desk asks for it", token=seen_item.token).outcome
            == "applied"
        )
        assert actions.revealed(seen_item.token) is None  # the entry is not committed yet
    assert revealed_value(ada, seen_item.token) == expected
    assert revealed_value(add_person("bob", tenants[0]), seen_item.token) is None
    entry = superuser.execute(
        "SELECT e.actor, e.outcome, e.subject, t.reason, e.op_digest FROM audit_entry e"
        " JOIN audit_text t USING (entry_id) WHERE e.verb = 'reveal'"
    ).fetchone()
    assert entry == (ada.pk, "applied", {"field": field}, "the desk asks for it", digest)
    superuser.execute("UPDATE action_token SET at = at - interval '61 seconds'")
    assert revealed_value(ada, seen_item.token) is None


def test_a_reveal_without_right_reason_or_field_shows_nothing(
    ada: Any, digest: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    seen_item = seen(tenants[0], "op-1-canary")
    eve = add_person("eve", tenants[1])
    for role in ("viewer", "auditor"):
        other = add_person(role, tenants[0], role=role)
        assert act(other, "reveal", digest, seen_item).because == "not_permitted"
        assert revealed_value(other, seen_item.token) is None
    assert act(eve, "reveal", digest, seen_item) == ActionResult(outcome="refused", because="no_such_item")
    assert act(ada, "reveal", digest, seen(tenants[0], "op-1-canary", reason=" ")).because == "reason_missing"
    assert act(ada, "reveal", digest, seen_item, field="payload_hash").because == "no_such_field"
    assert superuser.execute(
        "SELECT count(*) FROM audit_entry WHERE verb = 'reveal' AND outcome = 'applied'"
    ).fetchone() == (0,)
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE verb = 'reveal'").fetchone() == (5,)


def test_after_the_right_was_taken_away_nothing_is_revealed(
    ada: Any, digest: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    seen_item = seen(tenants[0], "op-1-canary")
    assert act(ada, "reveal", digest, seen_item).outcome == "applied"
    superuser.execute("DELETE FROM membership")
    assert revealed_value(ada, seen_item.token) is None


# -- Holds ------------------------------------------------------------------------------------------------------------


def held_until(person: Any) -> Any:
    with operator_context(person.pk):
        return JobType.objects.get(name="test.job").held_until


def hold(
    person: Any, *, token: Any = None, seen_until: Any = None, hours: int = 4, reason: str = "the provider is down"
) -> ActionResult:
    with operator_context(person.pk, writes=True):
        return actions.hold("test.job", seen_until=seen_until, hours=hours, reason=reason, token=token or uuid4())


def release(person: Any, *, seen_until: Any) -> ActionResult:
    with operator_context(person.pk, writes=True):
        return actions.release_hold("test.job", seen_until=seen_until, reason="it is back", token=uuid4())


def test_a_hold_stops_claims_and_is_released_only_from_an_up_to_date_page(digest: bytes, superuser: Any) -> None:
    omar = add_person("omar", None)
    assert hold(omar).outcome == "applied"
    until = held_until(omar)
    left = superuser.execute("SELECT %s - clock_timestamp()", [until]).fetchone()[0]
    assert timedelta(hours=3, minutes=59) < left <= timedelta(hours=4)
    assert protocol.claim(job_type="test.job", worker="w") == []
    assert hold(omar).outcome == "changed"  # the page showed no hold
    assert release(omar, seen_until=until - timedelta(seconds=1)).outcome == "changed"
    assert release(omar, seen_until=until).outcome == "applied"
    assert claim_one().op_digest == digest
    entries = superuser.execute(
        "SELECT e.actor, e.verb, e.outcome, t.reason FROM audit_entry e LEFT JOIN audit_text t USING (entry_id)"
        " WHERE e.verb IN ('hold', 'release_hold') ORDER BY entry_id"
    ).fetchall()
    assert entries == [
        (omar.pk, "hold", "applied", "the provider is down"),
        (omar.pk, "hold", "changed", "the provider is down"),
        (omar.pk, "release_hold", "changed", "it is back"),
        (omar.pk, "release_hold", "applied", "it is back"),
    ]


def test_a_hold_needs_an_operator_of_all_tenants_a_reason_and_a_time(
    ada: Any, digest: bytes, tenants: tuple[str, str]
) -> None:
    assert hold(ada).because == "not_permitted"
    for role in ("viewer", "approver", "auditor"):
        assert hold(add_person(role, None, role=role)).because == "not_permitted"
    omar = add_person("omar", None)
    assert hold(omar, reason="").because == "reason_missing"
    for hours in (0, 721, -1):
        assert hold(omar, hours=hours).because == "no_such_time"
    assert held_until(omar) is None
    token = uuid4()
    assert hold(omar, token=token).outcome == "applied"
    assert hold(omar, token=token).repeated
    with operator_context(omar.pk, writes=True):
        assert (
            actions.hold("no.such", seen_until=None, hours=1, reason="x", token=uuid4()).because == "no_such_job_type"
        )


def test_a_release_ends_the_hold_of_one_job_type_only(digest: bytes, superuser: Any) -> None:
    add_job_type("test.other")
    superuser.execute("UPDATE job_type SET held_until = now() + interval '1 hour' WHERE name <> 'legacy'")
    omar = add_person("omar", None)
    assert release(omar, seen_until=held_until(omar)).outcome == "applied"
    assert superuser.execute("SELECT name FROM job_type WHERE held_until IS NOT NULL").fetchall() == [("test.other",)]


def test_a_hold_of_a_locked_job_type_is_busy(digest: bytes, superuser: Any) -> None:
    omar = add_person("omar", None)
    with superuser.transaction():
        superuser.execute("UPDATE job_type SET held_reason = 'x' WHERE name = 'test.job'")
        assert hold(omar).outcome == "busy"
    assert hold(omar).outcome == "applied"
    connections.close_all()


def test_a_payload_is_revealed_to_its_producers_and_to_nobody_else(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    store(tenant_id=tenants[0], payload_ref="ref", body=b'{"canary": 1}')
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest
    operator, approver = add_person("otto", tenants[0]), add_person("pia", tenants[0], role="approver")
    assert act(operator, "reveal", digest, seen(tenants[0]), field="payload").because == "not_permitted"
    seen_item = seen(tenants[0])
    assert act(approver, "reveal", digest, seen_item, field="payload").outcome == "applied"
    for person, expected in ((approver, b'{"canary": 1}'), (operator, None)):
        with operator_context(person.pk):
            shown = actions.revealed_payload(seen_item.token)
        assert (shown and shown.body) == expected
    (subject,) = superuser.execute(
        "SELECT subject FROM audit_entry WHERE verb = 'reveal' AND outcome = 'applied'"
    ).fetchone()
    assert subject == {"field": "payload"}
    superuser.execute("UPDATE action_token SET at = at - interval '61 seconds'")
    with operator_context(approver.pk):
        assert actions.revealed_payload(seen_item.token) is None


def test_of_a_payload_in_another_store_the_reference_is_revealed(tenants: tuple[str, str]) -> None:
    add_job_type()
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest
    approver = add_person("pia", tenants[0], role="approver")
    seen_item = seen(tenants[0])
    act(approver, "reveal", digest, seen_item, field="payload")
    with operator_context(approver.pk):
        shown = actions.revealed_payload(seen_item.token)
    assert shown == actions.RevealedPayload(tenant_id=tenants[0], payload_ref="ref", body=None)


def test_the_revealed_key_is_the_one_that_the_provider_got(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type("pay.out", target="C")
    add_job_type("plain.call", target="D", max_attempts=1)
    digest = enqueue(tenants[0], "Zoë/77", job_type="pay.out").op_digest
    claim = claim_one(job_type="pay.out")
    seen_item = seen(tenants[0], "Zoë/77")
    assert act(ada, "reveal", digest, seen_item, field="identity_key").outcome == "applied"
    assert revealed_value(ada, seen_item.token) == Work(claim, cast(Any, None), store=cast(Any, None)).identity_key
    other = enqueue(tenants[0], "op-d", job_type="plain.call").op_digest
    assert act(ada, "reveal", other, seen(tenants[0], "op-d"), field="identity_key").because == "no_such_field"


def test_a_providers_references_are_revealed_to_people_who_may_see_identifiers(
    ada: Any, digest: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    enqueue(tenants[0], "op-2")
    for claim in protocol.claim(job_type="test.job", worker="w", limit=2):
        for number in (1, 2):
            protocol.refer(claim, reference=f"re_{number} of {claim.operation_id}")
    seen_item = seen(tenants[0], "op-1-canary")
    viewer, eve = add_person("vera", tenants[0], role="viewer"), add_person("eve", tenants[1])
    refused = [act(person, "reveal", digest, seen_item, field="provider_reference").because for person in (viewer, eve)]
    assert refused == ["not_permitted", "no_such_item"]
    assert act(ada, "reveal", digest, seen_item, field="provider_reference").outcome == "applied"
    assert revealed_value(ada, seen_item.token) == "re_2 of op-1-canary\nre_1 of op-1-canary"
    assert revealed_value(viewer, seen_item.token) is None
    entries = superuser.execute(
        "SELECT actor, outcome, subject FROM audit_entry WHERE verb = 'reveal' ORDER BY entry_id"
    )
    assert entries.fetchall() == [
        (viewer.pk, "refused", None),
        (eve.pk, "refused", None),
        (ada.pk, "applied", {"field": "provider_reference"}),
    ]


def test_an_errors_text_is_revealed_only_to_people_who_may_reveal_the_payload(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    enqueue(tenants[0])
    claim = claim_one()
    for text in ("first", "the account is closed"):
        assert protocol.note_error(claim, kind="ValueError", text=f"ValueError: {text}")
    operator, approver = add_person("otto", tenants[0]), add_person("pia", tenants[0], role="approver")
    assert act(operator, "reveal", claim.op_digest, seen(tenants[0]), field="error").because == "not_permitted"
    seen_item = seen(tenants[0])
    assert act(approver, "reveal", claim.op_digest, seen_item, field="error").outcome == "applied"
    shown = revealed_value(approver, seen_item.token) or ""
    assert re.fullmatch(
        r"20\d\d-\S+ \S+ UTC\nValueError: the account is closed\n\n20\d\d-\S+ \S+ UTC\nValueError: first", shown
    )
    superuser.execute("DELETE FROM verb_right WHERE verb = 'reveal_payload'")
    assert revealed_value(approver, seen_item.token) is None
    with operator_context(approver.pk), connections["default"].cursor() as cursor, pytest.raises(ProgrammingError):
        cursor.execute("SELECT text FROM handler_error")
