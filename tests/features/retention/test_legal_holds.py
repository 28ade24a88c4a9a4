"""Legal holds: each one protects one operation or one tenant, until a person who may do so ends exactly this one."""

from typing import Any
from unittest.mock import ANY

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.retention import erasures, tasks
from fencewatch.workitems.states import State
from tests.factories.items import enqueue, make_item
from tests.factories.people import add_person
from tests.factories.tombstones import grace_goes_by
from tests.features.retention.deciding import DONE, TOO_LATE, decide, entries, free_tenants, refused
from tests.features.retention.erasing import keeper_works, preview, read


def holds(superuser: Any) -> dict[tuple[bytes, bytes | None], int]:
    """The numbers of the holds in force, by tenant and operation."""
    found = superuser.execute("SELECT tenant_digest, op_digest, hold_id FROM legal_hold WHERE lifted_at IS NULL")
    return {(tenant, operation): hold for tenant, operation, hold in found.fetchall()}


def test_a_hold_covers_what_it_names_and_is_ended_alone(
    olga: Any, north: bytes, south: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    a, b, elsewhere = (
        make_item(State.SUCCEEDED, tenant, name).op_digest
        for tenant, name in ((tenants[0], "a"), (tenants[0], "b"), (tenants[1], "a"))
    )
    subjects = [(north, b), (north, a), (north, None), (south, None), (south, elsewhere)]
    for subject in subjects:
        assert decide(olga, erasures.place_hold, *subject) == DONE
        assert decide(olga, erasures.place_hold, *subject) == refused("held_already")
    numbers = holds(superuser)
    assert set(numbers) == set(subjects)
    assert decide(olga, erasures.place_hold, south, b) == refused("no_such_item"), "it belongs to the other tenant"
    assert decide(olga, erasures.place_hold, north, b"nobody") == refused("no_such_item")
    assert decide(olga, erasures.lift_hold, numbers[north, a]) == DONE
    assert decide(olga, erasures.lift_hold, numbers[north, a]) == TOO_LATE
    grace_goes_by()
    assert set(holds(superuser)) == set(subjects) - {(north, a)}
    assert decide(olga, erasures.place_hold, north, a) == DONE
    placed = entries(superuser, olga, "legal_hold")
    assert [entry[:4] for entry in placed[:2]] == [
        ("applied", north, b, {"hold": numbers[north, b]}),
        ("refused", north, b, {"hold": None}),
    ]
    assert [entry[2] for entry in placed[-3:]] == [None, None, a]
    assert [entry[:4] for entry in entries(superuser, olga, "lift_legal_hold")] == [
        ("applied", north, None, {"hold": numbers[north, a], "effective_at": ANY}),
        ("changed", north, None, {"hold": numbers[north, a]}),
    ]


def test_a_hold_takes_a_right_in_its_tenant_and_a_reason(
    olga: Any, north: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    ada, eve = add_person("ada", tenants[0]), add_person("eve", tenants[1], role="auditor")
    alma = add_person("alma", None, role="auditor")
    assert decide(olga, erasures.place_hold, north) == DONE
    held = holds(superuser)
    (hold,) = held.values()
    for text in ("", "\n", "x" * 2001):
        assert decide(olga, erasures.place_hold, north, reason=text) == refused("reason_missing")
        assert decide(olga, erasures.lift_hold, hold, reason=text) == refused("reason_missing")
    for person in (ada, eve):
        assert decide(person, erasures.place_hold, north) == refused("not_permitted")
    assert decide(ada, erasures.lift_hold, hold) == refused("not_permitted")
    assert decide(eve, erasures.lift_hold, hold) == refused("no_such_hold")
    assert decide(alma, erasures.lift_hold, hold + 1) == refused("no_such_hold")
    assert holds(superuser) == held
    assert [entry[1] for entry in entries(superuser, eve, "legal_hold", "lift_legal_hold")] == [None, None]


def test_a_tenant_is_erased_only_after_all_of_its_own_holds_have_ended(
    olga: Any, north: bytes, south: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    otto = add_person("otto", *tenants, role="auditor")
    held, _, elsewhere = (
        make_item(State.SUCCEEDED, tenant, name).op_digest
        for tenant, name in ((tenants[0], "held"), (tenants[0], "free"), (tenants[1], "free"))
    )
    asked = preview(olga, north, None)
    assert decide(olga, erasures.start, asked) == DONE
    with operator_context(olga.pk, writes=True):
        assert erasures.place_hold(south, reason="court order").outcome == "applied"
        assert free_tenants(superuser) == {north}
    assert decide(olga, erasures.place_hold, north, held) == DONE
    assert [read(olga, preview(olga, tenant, None)).found.get("held") for tenant in (north, south)] == [1, 1]
    assert decide(otto, erasures.agree, asked) == refused("on_legal_hold")
    assert decide(olga, erasures.lift_hold, holds(superuser)[north, held]) == DONE
    assert decide(otto, erasures.agree, asked) == refused("on_legal_hold")
    grace_goes_by()
    assert read(olga, preview(olga, north, None)).found == {"operations": 2}
    assert decide(otto, erasures.agree, asked) == DONE
    assert decide(olga, erasures.place_hold, south, elsewhere) == DONE
    keeper_works(superuser)
    assert superuser.execute("SELECT tenant_id FROM work_item").fetchall() == [(tenants[1],)]


def test_a_hold_comes_too_late_only_for_an_operation_whose_data_are_gone(
    olga: Any, north: bytes, tenants: tuple[str, str]
) -> None:
    gone = make_item(State.SUCCEEDED, tenants[0], "gone").op_digest
    open_still = enqueue(tenants[0], "open-still").op_digest
    untouched = enqueue(tenants[0], "untouched").op_digest
    assert decide(olga, erasures.start, preview(olga, north, ["gone", "open-still"])) == DONE
    tasks.erase()
    answers = [decide(olga, erasures.place_hold, north, item) for item in (gone, open_still, untouched)]
    assert answers == [refused("erased_already"), DONE, DONE]
