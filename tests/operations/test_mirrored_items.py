"""Actions and reconciles on an attached table, which depend on the item's row in `mirrored_row`."""

from typing import Any

import pytest

from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.verbs import ITEM_VERBS, NOT_ON_MIRROR, VERBS, labels
from tests.factories.actions import act, answer_waiting_run, seen
from tests.factories.items import guard_off, row
from tests.factories.plain_worker import declare, swept
from tests.factories.reconciles import schedule, take


@pytest.fixture
def tenant(foreign: Any, superuser: Any, tenants: tuple[str, str]) -> str:
    """A tenant with two mirrored items, op-1 and op-2, which are unknown, settled and due for a reconcile."""
    declare({"reconciles": True, "target": "C", "key_window_seconds": 86_400})
    for operation_id in ("op-1", "op-2"):
        swept(foreign, superuser, tenants[0], operation_id)
    superuser.execute("INSERT INTO attachment (names, is_temporary) VALUES ('{}', false)")
    superuser.execute(
        "INSERT INTO mirrored_row (item_id, tenant_id, operation_id, fence, is_open, is_shared, is_kept, written_at)"
        " SELECT item_id, tenant_id, operation_id, fence, true, false, true, now() FROM work_item"
    )
    return tenants[0]


def perform(person: Any, verb: str, tenant: str, operation_id: str = "op-1") -> ActionResult:
    return act(person, verb, row(tenant, operation_id)["op_digest"], seen(tenant, operation_id))


def look_up(person: Any, tenant: str, operation_id: str = "op-1") -> None:
    """Reconcile the item, with the answer that its effect did not happen."""
    assert perform(person, "reconcile", tenant, operation_id).outcome == "applied"
    assert answer_waiting_run("did_not_happen", job_type="payouts") == "unknown"


def refusals(superuser: Any, verb: str) -> list[str | None]:
    """Why the action is refused on op-1 and on op-2."""
    found = superuser.execute("SELECT fencewatch.refusal(%s, op_digest) FROM work_item ORDER BY operation_id", [verb])
    return [code for (code,) in found]


def test_an_item_whose_row_shares_its_identity_is_not_reconciled(ada: Any, tenant: str, superuser: Any) -> None:
    superuser.execute("UPDATE mirrored_row SET is_shared = true WHERE operation_id = 'op-1'")
    assert perform(ada, "reconcile", tenant).because == "identity_shared"
    assert perform(ada, "reconcile", tenant, "op-2").outcome == "applied"


def last_answer(superuser: Any) -> tuple[str, dict[str, Any]]:
    verdict, evidence = superuser.execute("SELECT verdict, evidence FROM reconcile_run ORDER BY run_id DESC").fetchone()
    return verdict, evidence


@pytest.mark.parametrize("twin", ["had_twin = true", "item_operation = operation_id"])
@pytest.mark.parametrize(
    ("verdict", "given", "kept"),
    [
        ("happened", {"effects_found": 2}, {"open_records": 2}),
        ("happened", {"asked": "by key"}, {"asked": "by key", "open_records": 1}),
        ("did_not_happen", {"proof": "it finds a known success"}, {}),
    ],
)
def test_a_lookup_proves_nothing_about_a_row_with_a_twin(ada, tenant, superuser, twin, verdict, given, kept) -> None:
    assert perform(ada, "reconcile", tenant).outcome == "applied"
    superuser.execute(f"UPDATE mirrored_row SET {twin} WHERE operation_id = 'op-1'")
    assert answer_waiting_run(verdict, evidence=given, job_type="payouts") == "unknown"
    found, evidence = last_answer(superuser)
    assert ("another row" in evidence.pop("but"), evidence.pop("shared")) == (True, "operation_id")
    assert (found, evidence, superuser.execute("TABLE double_effect").rowcount) == ("cannot_tell", kept, 0)
    look_up(ada, tenant, "op-2")
    assert last_answer(superuser)[0] == "did_not_happen"


def test_a_lookup_that_cannot_tell_about_a_twin_keeps_its_own_reason(ada: Any, tenant: str, superuser: Any) -> None:
    superuser.execute("UPDATE mirrored_row SET had_twin = true")
    assert perform(ada, "reconcile", tenant).outcome == "applied"
    answer_waiting_run("cannot_tell", evidence={"but": "the provider is down"}, job_type="payouts")
    assert last_answer(superuser) == ("cannot_tell", {"but": "the provider is down"})


@pytest.mark.parametrize(
    ("operation_id", "named_by", "verdict"),
    [
        ("op-1", "charge", "cannot_tell"),
        ("op-1", "amount and charge", "cannot_tell"),
        ("op-1", "key", "did_not_happen"),
        ("op-2", "charge", "did_not_happen"),
    ],
)
def test_a_column_that_an_item_once_shared_never_names_it_again(
    ada, tenant, superuser, operation_id, named_by, verdict
):
    assert perform(ada, "reconcile", tenant).outcome == "applied"
    answer_waiting_run("cannot_tell", evidence={"shared": "charge"}, job_type="payouts")
    superuser.execute("UPDATE job_type SET declared_at = clock_timestamp() WHERE name = 'payouts'")
    assert perform(ada, "reconcile", tenant, operation_id).outcome == "applied"
    answer_waiting_run("did_not_happen", evidence={"named_by": named_by}, job_type="payouts")
    assert last_answer(superuser)[0] == verdict


@pytest.mark.parametrize(("evidence", "tries"), [({"shared": "charge"}, 0), ({"but": "the provider is down"}, 1)])
def test_the_schedule_does_not_ask_again_by_a_shared_id(ada, tenant, superuser, evidence, tries):
    assert perform(ada, "reconcile", tenant).outcome == "applied"
    answer_waiting_run("cannot_tell", evidence=evidence, job_type="payouts")
    planned = (
        "SELECT FROM work_item w JOIN job_type t ON t.name = w.job_type, next_ask(w, t) WHERE operation_id = 'op-1'"
    )
    assert superuser.execute(planned).rowcount == tries


def test_an_attached_table_offers_only_the_actions_that_are_known_to_work_there(tenant: str, superuser: Any) -> None:
    """Another action may change a column that the team's workers never see, and still be audited as applied."""
    names = sorted({*VERBS, *labels.PERMISSIONS})
    found = superuser.execute("SELECT name FROM unnest(%s::text[]) name WHERE fencewatch.is_not_offered(name)", [names])
    hidden = {name for (name,) in found}
    assert hidden == set(NOT_ON_MIRROR)
    offered = {"revoke", "reconcile", "redrive", "verdict", "abandon", "check", "approve", "reject", "reveal"}
    assert set(ITEM_VERBS) - hidden == {*offered, "confirm_exit", "run_now", "run_elsewhere"}
    others = {"hold", "release_hold", "confirm", "prove", "cut_over", "switch_back"}
    assert hidden - set(ITEM_VERBS) == others


def test_a_temporary_mirror_offers_no_reconcile(ada: Any, tenant: str, superuser: Any) -> None:
    assert perform(ada, "reconcile", tenant).outcome == "applied"
    superuser.execute("UPDATE attachment SET is_temporary = true")
    assert perform(ada, "reconcile", tenant, "op-2").because == "not_offered"


def test_the_settle_time_starts_at_the_last_lease_of_the_items_own_row(ada: Any, tenant: str, superuser: Any) -> None:
    superuser.execute("UPDATE mirrored_row SET lease_until = now() WHERE operation_id = 'op-1'")
    for operation_id in ("op-1", "op-2"):
        look_up(ada, tenant, operation_id)
    verdicts = superuser.execute("SELECT verdict FROM reconcile_run ORDER BY operation_id").fetchall()
    assert verdicts == [("cannot_tell",), ("did_not_happen",)]


def test_an_answer_from_before_a_resume_does_not_count(ada: Any, tenant: str, superuser: Any) -> None:
    look_up(ada, tenant)
    superuser.execute("UPDATE attachment SET resumed_at = now()")
    look_up(ada, tenant, "op-2")
    assert refusals(superuser, "abandon") == ["no_fresh_answer", None]


def test_the_key_of_a_row_that_a_worker_has_claimed_may_be_forgotten(ada: Any, tenant: str, superuser: Any) -> None:
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET foreign_claimed = false, effect_system = '' WHERE operation_id = 'op-2'"
        )
    for operation_id in ("op-1", "op-2"):
        look_up(ada, tenant, operation_id)
    assert refusals(superuser, "redrive") == ["second_person_needed", None]


@pytest.mark.usefixtures("tenant")
def test_the_schedule_starts_one_run_at_a_time() -> None:
    assert [schedule() for _ in range(3)] == [1, 1, 0]


@pytest.mark.usefixtures("tenant")
def test_the_schedule_passes_over_a_row_whose_last_change_failed(superuser: Any) -> None:
    superuser.execute("UPDATE mirrored_row SET failed_at = now() WHERE operation_id = 'op-1'")
    assert schedule() == 1
    assert superuser.execute("SELECT operation_id FROM reconcile_run").fetchall() == [("op-2",)]


@pytest.mark.parametrize(("read_only", "state"), [("", "succeeded"), ("no UPDATE privilege", None)])
def test_an_answer_counts_only_while_the_table_can_be_written(
    ada: Any, tenant: str, superuser: Any, read_only: str, state: str | None
) -> None:
    assert perform(ada, "reconcile", tenant).outcome == "applied"
    superuser.execute("UPDATE attachment SET read_only = %s", [read_only])
    assert answer_waiting_run("happened", job_type="payouts") == state


def test_a_voided_run_is_not_taken_although_its_item_has_kept_the_fence(ada: Any, tenant: str, superuser: Any) -> None:
    assert perform(ada, "reconcile", tenant).outcome == "applied"
    superuser.execute("SELECT fencewatch.void_for_row(w) FROM work_item w")
    assert take(job_type="payouts") is None
    look_up(ada, tenant)


@pytest.mark.usefixtures("tenant")
def test_an_item_whose_row_is_gone_is_not_reconciled(superuser: Any) -> None:
    with superuser.transaction(force_rollback=True), guard_off(superuser):
        superuser.execute("ALTER TABLE work_item DROP CONSTRAINT state_known")  # only a mirror has this state
        superuser.execute("UPDATE work_item SET state = 'gone' WHERE operation_id = 'op-1'")
        assert refusals(superuser, "reconcile") == ["gone", None]


def test_a_job_type_that_a_column_names_is_safe_to_repeat_only_if_a_file_declares_that(tenant, superuser):
    def is_safe():
        return superuser.execute("SELECT is_safe_to_repeat(op_digest) FROM work_item").fetchone()[0]

    declare({"target": "E", "side_effect": "idempotent"})
    superuser.execute("UPDATE job_type SET operation_prefix = 'mail-' WHERE name = 'payouts'")
    assert not is_safe()
    superuser.execute("""UPDATE attachment SET names = '{"columns": {"job_type": "kind"}}'""")
    assert is_safe()
    superuser.execute("UPDATE job_type SET declared_at = NULL")
    assert not is_safe()
