"""`see_to` marks the refused messages and conflicts that a page showed as seen, and no others."""

from datetime import UTC, datetime
from typing import Any
from uuid import uuid4

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.operations import refusals
from fencewatch.workitems.operations.actions import ActionResult
from tests.factories.actions import audit_entries
from tests.factories.items import JOB_TYPE, add_job_type
from tests.factories.people import add_person
from tests.fixtures.threads import start_until_it_waits

OFFERED = (b"\x01" * 32, b"\x02" * 32)
CONFLICT = {"source": None, "reason": ""}


@pytest.fixture
def eva(tenants: tuple[str, str]) -> Any:
    """A producer of all tenants."""
    add_job_type()
    return add_person("eva", None, role="approver")


@pytest.fixture
def digests(superuser: Any, tenants: tuple[str, str]) -> tuple[bytes, bytes]:
    found = dict(superuser.execute("SELECT tenant_id, tenant_digest FROM tenant").fetchall())
    return found[tenants[0]], found[tenants[1]]


def see_to(person: Any, tenant: bytes | None, **overrides: Any) -> ActionResult:
    """Mark one line of the page as seen: by default the line of refused messages."""
    shown = {"job_type": JOB_TYPE, "source": "orders", "reason": "broken", "shown": 100}
    with operator_context(person.pk, writes=True):
        return refusals.see_to(tenant, **{**shown, "shown_until": datetime.now(UTC), "token": uuid4(), **overrides})


def add_message(superuser: Any, name: str, *, tenant: bytes | None, minutes: int = 5, **columns: str) -> None:
    """Insert a refused message that arrived some minutes ago."""
    row = {"source": "orders", "job_type": JOB_TYPE, "reason": "broken", **columns}
    superuser.execute(
        "INSERT INTO intake_rejected"
        " (tenant_id, tenant_digest, source, job_type, reason, body, body_hash, size_bytes, last_at)"
        " SELECT (SELECT tenant_id FROM tenant WHERE tenant_digest = %(tenant)s), %(tenant)s, %(source)s, %(job_type)s,"
        " %(reason)s, %(body)s, sha256(%(body)s), 100, clock_timestamp() - %(minutes)s * interval '1 minute'",
        {"body": name.encode(), "tenant": tenant, "minutes": minutes, **row},
    )


def add_conflict(
    superuser: Any, item: bytes, offered: bytes, *, tenant: bytes, minutes: int = 5, job_type: str = JOB_TYPE
) -> None:
    """Insert a conflict at enqueue that happened some minutes ago."""
    superuser.execute(
        "INSERT INTO enqueue_conflict (op_digest, offered_hash, tenant_digest, job_type, kept_hash, last_at)"
        " VALUES (%s, %s, %s, %s, %s, clock_timestamp() - %s * interval '1 minute')",
        [item, offered, tenant, job_type, offered, minutes],
    )


def seen_messages(superuser: Any) -> set[str]:
    found = superuser.execute("SELECT convert_from(body, 'UTF8') FROM intake_rejected WHERE seen_to_at IS NOT NULL")
    return {name for (name,) in found.fetchall()}


def seen_conflicts(superuser: Any) -> set[tuple[bytes, bytes]]:
    found = superuser.execute("SELECT op_digest, offered_hash FROM enqueue_conflict WHERE seen_to_at IS NOT NULL")
    return set(found.fetchall())


def test_only_the_messages_of_the_shown_line_are_marked(eva: Any, superuser: Any, digests: tuple[bytes, bytes]) -> None:
    add_message(superuser, "shown", tenant=digests[0])
    add_message(superuser, "other tenant", tenant=digests[1])
    add_message(superuser, "no tenant", tenant=None)
    add_message(superuser, "other job type", tenant=digests[0], job_type="test.other")
    add_message(superuser, "other source", tenant=digests[0], source="refunds")
    add_message(superuser, "other reason", tenant=digests[0], reason="too long")
    add_message(superuser, "later", tenant=digests[0], minutes=-5)
    assert see_to(eva, digests[0]).outcome == "applied"
    assert seen_messages(superuser) == {"shown"}
    assert see_to(eva, None).outcome == "applied"
    assert seen_messages(superuser) == {"shown", "no tenant"}


def test_only_the_conflicts_of_the_shown_line_are_marked(
    eva: Any, superuser: Any, digests: tuple[bytes, bytes]
) -> None:
    add_conflict(superuser, b"shown", OFFERED[0], tenant=digests[0], minutes=9)
    add_conflict(superuser, b"shown", OFFERED[1], tenant=digests[0])
    add_conflict(superuser, b"other tenant", OFFERED[0], tenant=digests[1], minutes=10)
    add_conflict(superuser, b"other job type", OFFERED[0], tenant=digests[0], minutes=10, job_type="test.other")
    add_conflict(superuser, b"later", OFFERED[0], tenant=digests[0], minutes=-5)
    assert see_to(eva, digests[0], shown=1, **CONFLICT).outcome == "applied"
    assert seen_conflicts(superuser) == {(b"shown", OFFERED[0])}
    assert see_to(eva, digests[0], shown=1, **CONFLICT).outcome == "applied"
    assert seen_conflicts(superuser) == {(b"shown", OFFERED[0]), (b"shown", OFFERED[1])}
    assert see_to(eva, digests[0], **CONFLICT).outcome == "changed"


def test_messages_that_were_marked_before_are_not_counted_again(
    eva: Any, superuser: Any, digests: tuple[bytes, bytes]
) -> None:
    add_message(superuser, "first", tenant=digests[0], minutes=9)
    add_message(superuser, "second", tenant=digests[0], minutes=8)
    for seen in ({"first"}, {"first", "second"}):
        assert see_to(eva, digests[0], shown=1).outcome == "applied"
        assert seen_messages(superuser) == seen


@pytest.mark.parametrize(("table", "line"), [("intake_rejected", {}), ("enqueue_conflict", CONFLICT)])
@pytest.mark.parametrize("meanwhile", ["last_at = clock_timestamp() + interval '1 hour'", "seen_to_at = '2026-01-01Z'"])
def test_a_message_that_changed_during_the_action_is_not_marked(
    eva: Any, superuser: Any, digests: tuple[bytes, bytes], table: str, line: dict[str, Any], meanwhile: str
) -> None:
    add_message(superuser, "shown", tenant=digests[0])
    add_conflict(superuser, b"shown", OFFERED[0], tenant=digests[0])
    with superuser.transaction():
        superuser.execute(f"UPDATE {table} SET {meanwhile}")
        press = start_until_it_waits(lambda: see_to(eva, digests[0], **line), superuser)
    assert press.result().outcome == "changed"


def test_a_repeated_action_request_gets_its_first_answer(
    eva: Any, superuser: Any, digests: tuple[bytes, bytes]
) -> None:
    add_message(superuser, "shown", tenant=digests[0])
    first, second, until = uuid4(), uuid4(), datetime.now(UTC)
    assert see_to(eva, digests[0], token=first, shown_until=until).outcome == "applied"
    assert see_to(eva, digests[0], token=second, shown_until=until).outcome == "changed"
    assert see_to(eva, digests[0], token=first, shown_until=until, shown=7).because == "token_reused"
    again = [see_to(eva, digests[0], token=token, shown_until=until) for token in (first, second)]
    assert [(answer.outcome, answer.because, answer.repeated) for answer in again] == [
        ("applied", None, True),
        ("changed", "seen_to_already", True),
    ]
    assert [entry[2] for entry in audit_entries(superuser, "see_to")] == ["applied", "changed", "refused"]


def test_a_token_of_another_action_is_refused(eva: Any, superuser: Any, digests: tuple[bytes, bytes]) -> None:
    shown = {"token": uuid4(), "shown_until": datetime.now(UTC)}
    see_to(eva, digests[0], **shown)
    superuser.execute("UPDATE action_token SET verb = 'hold'")
    assert see_to(eva, digests[0], **shown).because == "token_reused"


def test_without_a_token_nothing_is_marked(eva: Any, superuser: Any, digests: tuple[bytes, bytes]) -> None:
    add_message(superuser, "shown", tenant=digests[0])
    answer = see_to(eva, digests[0], token=None)
    assert (answer.outcome, answer.because) == ("refused", "token_missing")
    assert seen_messages(superuser) == set()


def test_the_audit_entry_names_only_a_tenant_that_the_person_sees(
    eva: Any, superuser: Any, tenants: tuple[str, str], digests: tuple[bytes, bytes]
) -> None:
    pia = add_person("pia", tenants[0], role="approver")
    for person, tenant in ((eva, digests[0]), (pia, digests[0]), (pia, digests[1])):
        see_to(person, tenant)
    found = superuser.execute(
        "SELECT tenant_digest FROM audit_entry WHERE verb = 'see_to' ORDER BY entry_id"
    ).fetchall()
    assert found == [(digests[0],), (digests[0],), (None,)]


def test_the_role_of_the_actions_sees_no_refusal_without_a_person(
    eva: Any, superuser: Any, digests: tuple[bytes, bytes]
) -> None:
    add_message(superuser, "shown", tenant=digests[0])
    add_conflict(superuser, b"shown", OFFERED[0], tenant=digests[0])
    with superuser.transaction():
        superuser.execute("SET LOCAL ROLE fencewatch_actions")
        for table in ("intake_rejected", "enqueue_conflict"):
            assert superuser.execute(f"SELECT last_at FROM {table}").fetchall() == []
