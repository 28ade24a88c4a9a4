"""A person takes a cause for the people of their tenants. People of other tenants see and read nothing of it."""

from typing import Any
from uuid import UUID, uuid4

import pytest
from django.db import connections
from psycopg import errors

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.operations.causes import leave, take
from fencewatch.workitems.queries.overview.causes import Waiting
from fencewatch.workitems.queries.overview.overview import overview
from fencewatch.workitems.states import State
from tests.factories.actions import audit_entries
from tests.factories.items import JOB_TYPE, add_job_type, guard_off, make_item
from tests.factories.people import add_person
from tests.factories.readers import context

UNKNOWN = {"state": "unknown", "because": "", "fault": ""}


@pytest.fixture
def work(tenants: tuple[str, str]) -> tuple[str, str]:
    """An unknown item in each of two tenants, with the same id and the same cause."""
    add_job_type()
    for tenant_id in tenants:
        make_item(State.UNKNOWN, tenant_id)
    return tenants


def take_it(
    person: Any,
    *,
    job_type: str = JOB_TYPE,
    note: str = "",
    later: int = 0,
    token: UUID | None = None,
    **cause: str,
) -> ActionResult:
    with operator_context(person.pk, writes=True):
        return take(job_type, **{**UNKNOWN, **cause}, note=note, later=later, token=token or uuid4())


def leave_it(person: Any) -> ActionResult:
    with operator_context(person.pk, writes=True):
        return leave(JOB_TYPE, **UNKNOWN, token=uuid4())


def cause(person: Any) -> Waiting:
    with operator_context(person.pk) as reader:
        (found,) = overview(reader.scope).causes
    return found


def taken(person: Any) -> list[tuple[int, str, bool]]:
    """Who has the cause, as this person sees it."""
    return [(mark.person, mark.note, mark.is_whole) for mark in cause(person).marks if not mark.is_replaced]


def test_colleagues_see_who_has_it_and_can_take_it_over(work: tuple[str, str]) -> None:
    ada, otto = add_person("ada", work[0]), add_person("otto", work[0])
    assert taken(ada) == []
    assert take_it(ada, note="The bank is slow").outcome == "applied"
    assert taken(ada) == taken(otto) == [(ada.pk, "The bank is slow", True)]
    assert take_it(otto).outcome == "applied"
    assert taken(ada) == taken(otto) == [(otto.pk, "", True)]
    assert leave_it(otto).outcome == "applied"
    assert taken(otto) == [(ada.pk, "The bank is slow", True)], "it goes back to the person who had it before"
    assert leave_it(otto).outcome == "changed"


def test_a_person_gives_back_exactly_one_cause(work: tuple[str, str], superuser: Any) -> None:
    ada, otto = add_person("ada", work[0]), add_person("otto", work[0])
    for other in ({"job_type": "other.job"}, {"state": "stalled"}, {"because": "-"}, {"fault": "/amount type"}):
        take_it(ada, **other)
    take_it(otto)
    assert leave_it(ada).outcome == "changed"
    take_it(ada)
    assert leave_it(ada).outcome == "applied"
    found = superuser.execute("SELECT person, count(*) FROM taken_cause GROUP BY person ORDER BY person").fetchall()
    assert found == [(ada.pk, 4), (otto.pk, 1)]


def test_the_role_of_operator_actions_writes_only_rows_of_the_person(work: tuple[str, str], superuser: Any) -> None:
    ada, otto = add_person("ada", work[0]), add_person("otto", work[0])
    take_it(ada)
    take_it(otto)
    signed = context(superuser.info.backend_pid, user_id=ada.pk)
    superuser.execute("SELECT set_config('fencewatch.context', %s, false)", [signed])
    superuser.execute("SET ROLE fencewatch_actions")
    assert superuser.execute("DELETE FROM taken_cause").rowcount == 1
    with pytest.raises(errors.InsufficientPrivilege):
        superuser.execute(
            "INSERT INTO taken_cause (person, job_type, state, because, fault, note)"
            " VALUES (%s, 'x', 'unknown', '-', '', '')",
            [otto.pk],
        )
    superuser.execute("RESET ROLE")
    assert superuser.execute("SELECT person FROM taken_cause").fetchall() == [(otto.pk,)]


def test_people_of_another_tenant_see_nothing_of_it(work: tuple[str, str]) -> None:
    ada, eve = add_person("ada", work[0]), add_person("eve", work[1])
    stranger = add_person("stranger")
    take_it(ada, note="About north", later=4)
    assert (taken(eve), cause(eve).is_later) == ([], False)
    take_it(eve, note="About south")
    assert taken(ada) == [(ada.pk, "About north", True)]
    everybody = add_person("omar", None)
    take_it(everybody, note="For everybody")
    for person, seen in ((ada, 1), (eve, 1), (stranger, 0)):
        with operator_context(person.pk), connections["default"].cursor() as cursor:
            cursor.execute("SELECT count(*) FROM fencewatch.assignments() t WHERE t.person = %s", [everybody.pk])
            assert cursor.fetchone() == (seen,)
    assert taken(eve) == [(everybody.pk, "", True)], "the note is about both tenants"


def test_what_was_taken_for_some_tenants_hides_nothing_from_people_of_others(work: tuple[str, str]) -> None:
    """A person who also sees another tenant reads who has it there, but still has the cause in the usual place."""
    ada, both = add_person("ada", work[0]), add_person("otto", *work)
    viewer_of_south = add_person("vera", work[0])
    add_membership(user_id=viewer_of_south.pk, tenant_id=work[1], role="viewer")
    take_it(ada, later=4)
    assert (taken(both), cause(both).is_later) == ([(ada.pk, "", False)], False)
    take_it(both)
    take_it(ada, later=4)
    assert taken(both) == [(ada.pk, "", False), (both.pk, "", True)]
    take_it(viewer_of_south, later=4)
    assert not cause(both).is_later, "a viewer decides nothing for a tenant"


def test_it_stands_at_the_end_until_its_time_is_over(work: tuple[str, str], superuser: Any) -> None:
    ada = add_person("ada", work[0])
    take_it(ada, later=4)
    assert cause(ada).is_later
    superuser.execute("UPDATE taken_cause SET later_until = later_until - interval '4 hours'")
    assert (cause(ada).is_later, taken(ada)) == (False, [(ada.pk, "", True)])


def test_new_trouble_of_the_same_kind_belongs_to_nobody(work: tuple[str, str], superuser: Any) -> None:
    ada = add_person("ada", work[0])
    take_it(ada)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET state = 'succeeded'")
    make_item(State.UNKNOWN, work[0], "new")
    assert taken(ada) == []
    take_it(ada, later=1)
    superuser.execute("UPDATE taken_cause SET taken_at = taken_at - interval '10 minutes'")
    assert cause(ada).is_later, "the person wanted to see it later, whatever comes and goes"


@pytest.mark.parametrize(
    ("role", "given", "because"),
    [
        ("viewer", {}, "not_permitted"),
        ("auditor", {}, "not_permitted"),
        ("operator", {"later": 73}, "no_such_pause"),
        ("operator", {"later": -1}, "no_such_pause"),
        ("operator", {"note": "x" * 501}, "note_too_long"),
        ("operator", {"state": "succeeded"}, "no_such_cause"),
        ("operator", {"because": "x" * 101}, "no_such_cause"),
        ("operator", {"fault": "x" * 201}, "no_such_cause"),
        ("operator", {"job_type": "x" * 201}, "no_such_cause"),
    ],
)
def test_what_cannot_be_taken_is_refused_and_on_record(
    role: str, given: dict[str, Any], because: str, work: tuple[str, str], superuser: Any
) -> None:
    person = add_person("somebody", work[0], role=role)
    answer = take_it(person, **given)
    assert (answer.outcome, answer.because) == ("refused", because)
    assert superuser.execute("SELECT count(*) FROM taken_cause").fetchone() == (0,)
    assert [(entry[0], entry[3]) for entry in audit_entries(superuser, "take")] == [(person.pk, because)]
    assert superuser.execute("SELECT subject FROM audit_entry WHERE verb = 'take'").fetchone() == (None,), (
        "the log repeats nothing that a form made up"
    )


def test_each_action_is_in_the_audit_log_without_the_note(work: tuple[str, str], superuser: Any) -> None:
    ada = add_person("ada", work[0])
    token = uuid4()
    assert take_it(ada, note="secret", later=4, token=token).outcome == "applied"
    assert take_it(ada, note="secret", later=4, token=token).repeated
    leave_it(ada)
    logged = superuser.execute(
        "SELECT e.verb, e.actor, t.tenant_id, e.subject FROM audit_entry e JOIN tenant t USING (tenant_digest)"
        " WHERE e.verb IN ('take', 'leave') ORDER BY e.entry_id"
    ).fetchall()
    about = {"of": JOB_TYPE, "state": "unknown", "because": ""}
    assert logged == [
        ("take", ada.pk, work[0], about | {"hours": "4"}),
        ("leave", ada.pk, work[0], about),
    ]
    assert superuser.execute("SELECT count(*) FROM audit_text WHERE reason LIKE '%secret%'").fetchone() == (0,)
