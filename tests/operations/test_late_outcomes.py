"""A late outcome voids what was decided without it, and two reported successes are a double effect."""

from collections.abc import Callable
from typing import Any

import pytest
from django.db import transaction

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.operations.perform import perform_action
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import QuarantineReason, Verdict
from tests.factories import batches, reconciles
from tests.factories.actions import act, act_on, audit_entries, reconcile_with, seen
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, let_leases_run_out, parked, row
from tests.factories.late_outcomes import begin_again, deny, doubles, frozen, let_run_again, thaw
from tests.factories.people import add_person
from tests.factories.restores import restore, suspend
from tests.factories.second_person import decide, request_verb
from tests.fixtures.threads import start_until_it_waits

long = pytest.mark.long
CHANGED = ("changed", "changed_meanwhile")


@pytest.fixture
def bob(tenants: tuple[str, str]) -> Any:
    return add_person("bob", tenants[0])


@pytest.fixture
def lost(tenants: tuple[str, str], superuser: Any) -> Claim:
    return frozen(tenants[0], superuser)


def standing(claim: Claim, operation: str = "op-1") -> tuple[str, str | None]:
    item = row(claim.tenant_id, operation)
    return item["state"], item["outcome_code"]


@pytest.mark.parametrize(("tried", "code"), [("complete", "sent"), ("park", "ambiguous:Timeout"), ("fail", "no")])
def test_it_voids_a_verdict_a_request_and_open_forms(
    lost: Claim, ada: Any, bob: Any, superuser: Any, tried: str, code: str
) -> None:
    deny(ada, lost)
    request, form = request_verb(ada, "redrive", lost.tenant_id), seen(lost.tenant_id)
    thaw(lost, tried, code)
    agreed = decide(bob, request)
    assert (agreed.outcome, agreed.because) == CHANGED
    for verb in ("abandon", "verdict"):
        assert act(ada, verb, lost.op_digest, seen(lost.tenant_id, fence=form.fence)).outcome == "changed"
    assert [act_on(ada, verb, lost).because for verb in ("redrive", "abandon")] == ["no_fresh_verdict"] * 2
    assert audit_entries(superuser, "void") == [(None, "void", "applied", None, "unknown", "unknown", "a late outcome")]
    assert act_on(ada, "verdict", lost, verdict="happened").state_now == "succeeded"
    assert doubles(superuser) == []


def test_it_voids_the_row_of_a_batch(lost: Claim, ada: Any, superuser: Any) -> None:
    deny(ada, lost)
    batch = batches.preview(ada, "abandon", [lost.op_digest])
    batches.start(ada, batch)
    thaw(lost)
    batches.run(superuser=superuser)
    assert batches.results(superuser, batch) == [("changed", "unknown")]


@long
def test_it_opens_an_item_that_was_closed_as_unresolved(lost: Claim, ada: Any) -> None:
    assert act_on(ada, "verdict", lost, verdict="cannot_tell").outcome == "applied"
    thaw(lost)
    assert row(lost.tenant_id)["closed"] is False


def test_it_voids_a_look_up_under_way_and_the_schedule_asks_anew(tenants: tuple[str, str], superuser: Any) -> None:
    lost = frozen(tenants[0], superuser, target="C", auto_redrives=1)

    def ask() -> Any:
        superuser.execute("UPDATE work_item SET updated_at = updated_at - interval '1 minute'")
        superuser.execute("UPDATE reconcile_run SET started_at = started_at - interval '1 minute'")
        assert reconciles.schedule() == 1
        return reconciles.take()

    before = ask()
    thaw(lost)
    assert reconciles.land(before, "did_not_happen") is None
    assert reconciles.land(ask(), "happened", "paid") == "succeeded"


@long
def test_a_void_answer_of_the_system_no_longer_stands_against_a_verdict(
    tenants: tuple[str, str], ada: Any, superuser: Any
) -> None:
    lost = frozen(tenants[0], superuser, target="C")
    reconcile_with(ada, lost, "did_not_happen")
    thaw(lost)
    assert act_on(ada, "redrive", lost).because == "no_fresh_answer"
    reconcile_with(ada, lost, "cannot_tell")
    assert act_on(ada, "verdict", lost, verdict="happened").state_now == "succeeded"


@pytest.mark.parametrize("step", ["queued", "claimed", "started", pytest.param("quarantined", marks=long)])
def test_a_second_run_that_has_not_begun_never_does(lost: Claim, ada: Any, bob: Any, step: str) -> None:
    let_run_again(ada, bob, lost)
    second = None if step == "queued" else claim_one("second")
    if second and step == "started":
        protocol.heartbeat(second, progress=1)
    if second and step == "quarantined":
        protocol.quarantine(second, reason=QuarantineReason.SCHEMA_INVALID)
    thaw(lost)
    assert standing(lost) == ("unknown", "late_success")
    assert not protocol.claim(job_type=JOB_TYPE, worker="third")
    if second:
        with pytest.raises(OwnershipLost):
            protocol.begin(second)
    assert act_on(ada, "verdict", lost, verdict="happened").state_now == "succeeded"


@long
def test_a_second_run_that_has_begun_leaves_no_clearance_behind(
    tenants: tuple[str, str], ada: Any, bob: Any, superuser: Any
) -> None:
    lost = frozen(tenants[0], superuser, target="C", drops_repeats=False)
    let_run_again(ada, bob, lost)
    second = begin_again()
    assert second.cleared
    thaw(lost)
    protocol.write(protocol.Write(protocol.Verb.WITHDRAW, second))
    protocol.write(protocol.Write(protocol.Verb.DEFER, second, "away:rate_limited"))
    assert claim_one("third").must_reconcile


def test_an_action_that_waits_for_the_outcome_does_nothing(lost: Claim, ada: Any, bob: Any, superuser: Any) -> None:
    deny(ada, lost)
    request = request_verb(ada, "redrive", lost.tenant_id)
    with transaction.atomic(using="worker"):
        thaw(lost)
        agreeing = start_until_it_waits(lambda: decide(bob, request), superuser)
    assert agreeing.result().outcome == "changed"
    assert standing(lost) == ("unknown", "late_success")


def test_an_outcome_that_waits_for_the_action_takes_it_back(tenants: tuple[str, str], ada: Any, superuser: Any) -> None:
    lost = frozen(tenants[0], superuser, target="C")
    reconcile_with(ada, lost, "did_not_happen")
    with operator_context(ada.pk, writes=True):
        assert perform_action("redrive", lost.op_digest, seen(lost.tenant_id), {}).state_now == "queued"
        thawing = start_until_it_waits(lambda: thaw(lost), superuser)
    thawing.result()
    assert standing(lost) == ("unknown", "late_success")


@long
def test_reports_that_say_nothing_new_void_nothing(tenants: tuple[str, str], ada: Any) -> None:
    claim = parked(tenants[0], target="B")
    before = row(claim.tenant_id)
    thaw(claim, "park", before["outcome_code"])  # the write had arrived
    thaw(claim, "park", "refused_by_target")
    thaw(claim._replace(worker="nobody"))
    assert protocol.note_rejected(claim, tried="heartbeat")
    assert row(claim.tenant_id) == before


@long
def test_a_flood_of_reports_does_not_hide_an_outcome(lost: Claim) -> None:
    for fence in range(20):
        assert protocol.note_rejected(lost._replace(fence=fence), tried="begin")
    thaw(lost)
    assert standing(lost) == ("unknown", "late_success")


@long
def test_after_an_abandon_a_replacement_takes_two_persons_and_a_new_form(lost: Claim, ada: Any, pia: Any) -> None:
    deny(ada, lost)
    assert act_on(ada, "abandon", lost).state_now == "failed_terminal"
    form = seen(lost.tenant_id)
    thaw(lost)
    assert standing(lost) == ("failed_terminal", "abandoned")
    assert act(pia, "replace", lost.op_digest, form).outcome == "changed"
    assert act_on(pia, "replace", lost).because == "second_person_needed"


def replace(lost: Claim, ada: Any, pia: Any) -> None:
    deny(ada, lost)
    assert act_on(ada, "abandon", lost).outcome == "applied"
    assert act_on(pia, "replace", lost, operation_id="op-2").outcome == "applied"


def test_a_replacement_that_has_not_begun_waits_for_people(
    tenants: tuple[str, str], ada: Any, pia: Any, superuser: Any
) -> None:
    lost = frozen(tenants[0], superuser, target="B")
    replace(lost, ada, pia)
    thaw(lost)
    assert standing(lost, "op-2") == ("unknown", "contested:replaced_one_acted")
    superuser.execute("UPDATE work_item SET updated_at = updated_at - interval '1 minute'")
    assert reconciles.schedule() == 0


@pytest.mark.parametrize("late_first", [True, pytest.param(False, marks=long)])
def test_an_operation_and_its_replacement_are_two_effects(
    tenants: tuple[str, str], ada: Any, pia: Any, superuser: Any, late_first: bool
) -> None:
    lost = frozen(tenants[0], superuser, target="B")
    replace(lost, ada, pia)
    succeed_both(lost, begin_again(), superuser, late_first=late_first)
    assert doubles(superuser) == [(2, True)]


def succeed_both(lost: Claim, second: Claim, superuser: Any, *, late_first: bool) -> None:
    steps: list[Callable[[], None]] = [lambda: thaw(lost), lambda: protocol.complete(second, outcome_code="sent")]
    for step in steps if late_first else reversed(steps):
        assert doubles(superuser) == []
        step()


@pytest.mark.parametrize("late_first", [True, pytest.param(False, marks=long)])
@pytest.mark.parametrize(
    ("of_type", "references", "is_double"),
    [
        ({"target": "D"}, (), True),
        ({"target": "C"}, (), False),
        pytest.param({"target": "B"}, (), False, marks=long),
        pytest.param({"target": "C"}, ("re_1", "re_2"), False, marks=long),
        pytest.param({"target": "C", "drops_repeats": False}, (), True, marks=long),
        pytest.param({"target": "C", "drops_repeats": False}, ("re_1", "re_2"), True, marks=long),
        pytest.param({"target": "C", "drops_repeats": False}, ("re_1", "re_1"), False, marks=long),
    ],
)
def test_two_successes_are_a_double_effect_only_where_nothing_stopped_the_repeat(
    tenants: tuple[str, str],
    ada: Any,
    bob: Any,
    superuser: Any,
    of_type: dict[str, Any],
    references: tuple[str, ...],
    is_double: bool,
    late_first: bool,
) -> None:
    lost = frozen(tenants[0], superuser, **of_type)
    let_run_again(ada, bob, lost)
    second = begin_again()
    for claim, reference in zip((lost, second), references, strict=False):
        protocol.refer(claim, reference=reference)
    succeed_both(lost, second, superuser, late_first=late_first)
    assert doubles(superuser) == [(2, True)] * is_double


@long
@pytest.mark.parametrize(("references", "is_double"), [(("re_1", "re_2"), True), (("re_1", "re_1"), False)])
def test_beyond_the_window_of_the_key_the_references_decide(
    tenants: tuple[str, str], ada: Any, bob: Any, superuser: Any, references: tuple[str, str], is_double: bool
) -> None:
    lost = frozen(tenants[0], superuser, target="C")
    let_run_again(ada, bob, lost)
    second = begin_again()
    protocol.refer(second, reference=references[1])
    protocol.complete(second, outcome_code="sent")
    superuser.execute("ALTER TABLE work_event DISABLE TRIGGER USER")
    superuser.execute("UPDATE work_event SET at = at - interval '400 days'")
    protocol.refer(lost, reference=references[0])
    thaw(lost)
    assert doubles(superuser) == [(2, True)] * is_double


@long
def test_what_a_look_up_found_and_a_success_sent_again_are_no_second_effect(
    tenants: tuple[str, str], ada: Any, bob: Any, superuser: Any
) -> None:
    lost = frozen(tenants[0], superuser, target="C", drops_repeats=False)
    let_run_again(ada, bob, lost)
    second = begin_again()
    protocol.note_reconcile(second, verdict=Verdict.HAPPENED, evidence={})
    succeed_both(lost, second, superuser, late_first=False)
    thaw(second)
    assert doubles(superuser) == []


@long
def test_two_successes_at_the_same_moment_are_a_double_effect(lost: Claim, ada: Any, bob: Any, superuser: Any) -> None:
    let_run_again(ada, bob, lost)
    second = begin_again()
    with transaction.atomic(using="worker"):
        protocol.complete(second, outcome_code="sent")
        thawing = start_until_it_waits(lambda: thaw(lost), superuser)
    thawing.result()
    assert doubles(superuser) == [(2, True)]


@long
def test_one_more_effect_opens_it_again(lost: Claim, ada: Any, bob: Any, superuser: Any) -> None:
    let_run_again(ada, bob, lost)
    second = begin_again()
    let_leases_run_out(superuser)
    protocol.sweep()
    let_run_again(ada, bob, lost)
    succeed_both(lost, begin_again(), superuser, late_first=False)
    superuser.execute("UPDATE double_effect SET closed_at = now(), closed_by = 1")
    thaw(lost, code="sent_really")
    assert doubles(superuser) == [(2, False)]
    thaw(second)
    assert doubles(superuser) == [(3, True)]


@long
@pytest.mark.parametrize("step", ["queued", "claimed", "begun", "succeeded"])
def test_the_report_of_a_claim_that_a_restore_has_lost_counts(
    tenants: tuple[str, str], superuser: Any, step: str
) -> None:
    add_job_type(target="D", max_attempts=1)
    enqueue(tenants[0], "before")
    lost = claim_one("first")._replace(operation_id="op-1")
    restore(resend_hours=0)
    enqueue(tenants[0])  # its producer sends it again
    second = None if step == "queued" else claim_one("second")
    if second and step != "claimed":
        protocol.begin(second)
        succeed_both(lost, second, superuser, late_first=step == "begun")
        assert doubles(superuser) == [(2, True)]
    else:
        thaw(lost)
        assert standing(lost) == ("unknown", "late_success")


@pytest.mark.parametrize(
    ("target", "tried", "is_new", "ends"),
    [
        ("C", "park", False, ("queued", None)),
        ("B", "fail", False, ("queued", None)),
        ("C", "complete", False, ("unknown", "late_success")),
        ("C", "park", True, ("unknown", "late_outcome")),  # its enqueue was lost too, so no worker would ask
        ("D", "park", False, ("unknown", "late_outcome")),
    ],
)
def test_the_doubt_of_a_claim_that_a_failover_has_lost_stops_no_item_that_asks_first(
    tenants: tuple[str, str], superuser: Any, target: str, tried: str, is_new: bool, ends: tuple[str, str | None]
) -> None:
    add_job_type(target=target, max_attempts=1)
    enqueue(tenants[0], "before")
    lost = claim_one("first")._replace(operation_id="op-1")
    if not is_new:
        enqueue(tenants[0])
    superuser.execute("CREATE OR REPLACE FUNCTION timeline() RETURNS bigint LANGUAGE sql RETURN 2::bigint")
    enqueue(tenants[0])
    thaw(lost, tried, "some_code")
    assert standing(lost) == ends
    if ends[0] == "queued":
        assert claim_one("second").must_reconcile


@long
def test_it_also_counts_while_the_database_is_suspended(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(target="D", max_attempts=1)
    enqueue(tenants[0], "before")
    lost = claim_one("first")._replace(operation_id="op-1")
    enqueue(tenants[0])
    suspend(superuser)
    thaw(lost)
    assert standing(lost) == ("unknown", "late_success")
