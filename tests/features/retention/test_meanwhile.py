"""While an erasure waits, work goes on. Even so, nothing escapes it, and it ends."""

from typing import Any

import pytest
from django.conf import settings

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.features.retention import erasures, tasks
from fencewatch.workitems.features.retention.id_list import ids_in
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.states import QuarantineReason, State
from tests.factories.actions import act, seen
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, quarantine
from tests.factories.people import add_person
from tests.factories.tombstones import age_items, grace_goes_by, hour_goes_by, retire
from tests.features.retention.deciding import DONE, decide, operations, stages
from tests.features.retention.erasing import digest, keeper_works, preview, read


@pytest.fixture
def pia(tenants: tuple[str, str]) -> Any:
    return add_person("pia", *tenants, role="approver")


@pytest.mark.parametrize("is_rejected", [False, True])
def test_what_replaces_an_operation_while_it_is_erased_is_erased_too(
    olga: Any, pia: Any, tenants: tuple[str, str], superuser: Any, is_rejected: bool
) -> None:
    """The erasure waits for the end of the operation, or has left its row for an hour."""
    claim = quarantine(tenants[0], "grace-1")
    if is_rejected:
        assert act(pia, "reject", claim.op_digest, seen(tenants[0], "grace-1")).outcome == "applied"
    erasure = preview(olga, digest(superuser, tenants[0]), ["grace-1"])
    assert decide(olga, erasures.start, erasure) == DONE
    tasks.erase()
    item = seen(tenants[0], "grace-1")
    assert act(pia, "replace", claim.op_digest, item, operation_id="grace-2").outcome == "applied"
    keeper_works(superuser)
    assert stages(olga, erasure) == ["running"], "the new operation has not ended"
    protocol.complete(claim_one(), outcome_code="done")
    keeper_works(superuser)
    assert (stages(olga, erasure), operations(superuser)) == (["ended"], set())


def replaced(person: Any, tenant: str) -> tuple[protocol.Claim, protocol.Claim]:
    """An operation `old`, and `new`, which succeeded. Between them was another one, which had to be replaced too."""
    old = quarantine(tenant, "old")
    assert act(person, "replace", old.op_digest, seen(tenant, "old"), operation_id="between").outcome == "applied"
    between = claim_one()
    protocol.quarantine(between, reason=QuarantineReason.UNPARSEABLE)
    assert act(person, "replace", between.op_digest, seen(tenant, "between"), operation_id="new").outcome == "applied"
    new = claim_one()
    protocol.complete(new, outcome_code="done")
    return old, new


def test_an_operation_is_not_replaced_again_after_what_replaced_it_was_erased(
    olga: Any, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """The new operation had its effect, so another one would have it twice."""
    old, _ = replaced(pia, tenants[0])
    for name, work in (("new", keeper_works), ("old", lambda _: tasks.erase())):
        assert decide(olga, erasures.start, preview(olga, digest(superuser, tenants[0]), [name])) == DONE
        work(superuser)
        again = act(pia, "replace", old.op_digest, seen(tenants[0], "old"), operation_id="again")
        assert (again.outcome, again.because) == ("refused", "replaced_already")
    keeper_works(superuser)
    assert superuser.execute("SELECT count(*) FROM replacement").fetchone() == (0,)


def test_a_second_erasure_finds_what_was_on_legal_hold_during_the_first_one(
    olga: Any, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    tenant = digest(superuser, tenants[0])
    _, new = replaced(pia, tenants[0])
    assert decide(olga, erasures.place_hold, tenant, new.op_digest) == DONE
    for left in ({(tenants[0], "new")}, set()):
        assert decide(olga, erasures.start, preview(olga, tenant, ["old"])) == DONE
        keeper_works(superuser)
        assert operations(superuser) == left
        (hold,) = superuser.execute("SELECT hold_id FROM legal_hold").fetchone()
        decide(olga, erasures.lift_hold, hold)
        grace_goes_by()


def test_an_id_leads_to_what_replaced_it_after_retention_removed_both(
    olga: Any, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for tenant in tenants:
        replaced(pia, tenant)
    age_items(superuser)
    for _ in range(2):
        retire()
        hour_goes_by(superuser)
    erasure = preview(olga, digest(superuser, tenants[0]), ["old"])
    assert read(olga, erasure).found == {"operations": 3, "removed": 3}
    assert decide(olga, erasures.start, erasure) == DONE
    keeper_works(superuser)
    left = superuser.execute("SELECT DISTINCT tenant_digest FROM replacement").fetchall()
    assert left == [(digest(superuser, tenants[1]),)], "the other tenant has the same ids"


def test_an_id_still_leads_to_what_replaced_it_after_the_last_one_was_erased(
    olga: Any, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """Retention has removed all three, and the history of the second one is still there."""
    replaced(pia, tenants[0])
    age_items(superuser)
    for _ in range(2):
        retire()
        hour_goes_by(superuser)
    for name, history_is_left in (("new", True), ("old", False)):
        assert decide(olga, erasures.start, preview(olga, digest(superuser, tenants[0]), [name])) == DONE
        keeper_works(superuser)
        assert superuser.execute("SELECT EXISTS (SELECT FROM work_event)").fetchone() == (history_is_left,)


def test_an_erasure_ends_though_a_key_was_rotated_during_its_preview(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """The preview of a long list takes some seconds."""
    make_item(State.SUCCEEDED, tenants[0])
    rotate_tenant_key(tenant_id=tenants[0])
    with operator_context(olga.pk, writes=True):
        erasure = erasures.preview(digest(superuser, tenants[0]), ids_in("op-1"), key=settings.CONTEXT_KEY).erasure_id
        assert [step.changed for step in redigest(tenant_id=tenants[0])] == [1]
    assert erasure
    assert decide(olga, erasures.start, erasure) == DONE
    keeper_works(superuser)
    assert (stages(olga, erasure), operations(superuser)) == (["ended"], set())


def test_an_erasure_ends_though_another_one_had_the_same_operation_with_its_new_key(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    make_item(State.SUCCEEDED, tenants[0])
    first, other = (preview(olga, digest(superuser, tenants[0]), ["op-1"]) for _ in range(2))
    (former,) = superuser.execute("SELECT DISTINCT op_digest FROM erasure_item").fetchone()
    rotate_tenant_key(tenant_id=tenants[0])
    assert [step.changed for step in redigest(tenant_id=tenants[0])] == [1]
    superuser.execute("UPDATE erasure_item SET op_digest = %s WHERE erasure_id = %s", [former, first])
    for erasure in (other, first):
        assert decide(olga, erasures.start, erasure) == DONE
        keeper_works(superuser)
        assert stages(olga, erasure) == ["ended"]


def test_an_erasure_of_operations_ends_when_their_tenant_is_erased_first(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    alma, anna = (add_person(name, None, role="auditor") for name in ("alma", "anna"))
    enqueue(tenants[0], "waits")
    tenant = digest(superuser, tenants[0])
    some, whole = preview(alma, tenant, ["waits"]), preview(alma, tenant, None)
    assert [decide(alma, erasures.start, made) for made in (some, whole)] == [DONE, DONE]
    assert decide(anna, erasures.agree, whole) == DONE
    keeper_works(superuser)
    assert stages(alma, some, whole) == ["ended", "ended"]


def test_retention_and_erasures_go_on_after_the_clock_was_a_year_ahead(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for name in ("old", "erased"):
        make_item(State.SUCCEEDED, tenants[0], name)
    age_items(superuser, days=400)
    erasure = preview(olga, digest(superuser, tenants[0]), ["erased"])
    assert decide(olga, erasures.start, erasure) == DONE
    superuser.execute(
        "UPDATE retention_round SET began_at = now() + interval '1 year', ended_at = now() + interval '1 year';"
        "UPDATE erasure SET due_at = now() + interval '1 year'; UPDATE erasure_item SET looked_at = now() + interval '1 year'"
    )
    tasks.retain()
    tasks.erase()
    assert superuser.execute("SELECT count(*) FROM tombstone").fetchone() == (2,)
    assert superuser.execute("SELECT result FROM erasure_item").fetchone() == ("cleared",)
