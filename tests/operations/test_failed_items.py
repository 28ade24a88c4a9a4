"""A failed item runs again only if its attempts ran out, it had no effect, and its job type allows that."""

from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.operations.perform import perform_action
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.states import QuarantineReason, State, Target
from tests.factories import actions, batches, jobs
from tests.factories.actions import act, act_on, audit_entries, reconcile_with, rule_out, seen
from tests.factories.archive import archive_items
from tests.factories.failovers import redefine
from tests.factories.items import (
    JOB_TYPE,
    add_job_type,
    claim_one,
    enqueue,
    guard_off,
    let_leases_run_out,
    make_item,
    parked,
    row,
    run_out,
    write_all,
)
from tests.factories.late_outcomes import thaw
from tests.factories.people import add_person
from tests.factories.reconciles import schedule
from tests.factories.second_person import decide, request_verb
from tests.factories.tombstones import age_items, hour_goes_by, retire
from tests.fixtures.threads import in_thread, start_until_it_waits

IDENTITY = ("item_id", "op_digest", "payload_hash", "payload_ref", "idempotency_key", "enqueued_at", "attempts")


def lose_the_primary(superuser, claim):
    redefine(superuser, "timeline", (claim.fence >> 32) + 1)


def next_runs_out():
    claim = claim_one()
    assert write_all(Verb.RELEASE, [claim]) == [State.FAILED_TERMINAL]
    return claim


def failure_with_duplicate(tenant, superuser, target="A"):
    """Return the claim of a failed item, whose approved duplicate `resent` is queued."""
    first = run_out(tenant, hold_twins_seconds=60, target=target)
    enqueue(tenant, "resent")
    with guard_off(superuser):  # as an approval does
        superuser.execute("UPDATE work_item SET available_at = enqueued_at, start_when_approved = NULL")
    return first


@pytest.mark.parametrize("target", "ABCE")
def test_it_runs_again_under_its_identity_and_each_outcome_is_published(ada, tenants, superuser, target):
    first = run_out(tenants[0], target=target, publish_outcomes=True)
    before = row(tenants[0])
    assert act_on(ada, "redrive", first).state_now == "queued"
    assert [row(tenants[0])[name] for name in IDENTITY] == [before[name] for name in IDENTITY]
    next_runs_out()  # it had one attempt
    act_on(ada, "redrive", first)
    last = claim_one()
    assert (last.attempts, last.must_reconcile, last.cleared) == (3, False, False)
    assert write_all(Verb.COMPLETE, [first], outcome_code="stale") == [None]
    protocol.complete(last, outcome_code="done")
    published = superuser.execute("SELECT DISTINCT ON (fence) outcome_code FROM outbox ORDER BY fence").fetchall()
    assert published == [("attempts_used_up",), ("attempts_used_up",), ("done",)]
    assert [entry[4:6] for entry in audit_entries(superuser, "redrive")] == [("failed_terminal", "queued")] * 2


@pytest.mark.usefixtures("own_job_types")
def test_the_option_covers_earlier_failures_and_a_batch_runs_them(ada, tenants, superuser):
    done = []

    def fixed(work):
        done.append(work.operation_id)
        return "booked"

    with registry.isolated():
        job = jobs.define_and_sync(Target.A, lambda work: 1 / 0, max_attempts=1, attempts_ceiling=None)
        for key in "abc":
            jobs.enqueue(tenants[0], key, job=job)
            jobs.run_once(job)
    digests = [bytes(row(tenants[0], key)["op_digest"]) for key in "abc"]
    refused = act(ada, "redrive", digests[0], seen(tenants[0], "a"))
    assert "`redrive_failed=True`" in refusal_message(refused.because)

    job = jobs.define_and_sync(Target.A, fixed, max_attempts=1, attempts_ceiling=None, redrive_failed=True)
    batch = batches.preview(ada, "redrive", digests)
    batches.start(ada, batch)
    for _ in digests:
        batches.run(superuser=superuser)
        jobs.run_once(job)
    batches.run(2, superuser=superuser)
    assert (done, batches.results(superuser, batch)) == (list("abc"), [("done", "succeeded")] * 3)


def test_a_definition_without_the_option_switches_it_off(ada, tenants):
    claim = run_out(tenants[0])
    add_job_type(max_attempts=1)
    assert act_on(ada, "redrive", claim).because == "redrive_failed_is_off"


def test_a_ceiling_that_leaves_no_attempt_is_an_error():
    with pytest.raises(BadJobType, match="leaves no attempt for redrive_failed"):
        jobs.define(Target.A, max_attempts=3, attempts_ceiling=3, redrive_failed=True)


def test_nothing_runs_it_again_automatically(tenants):
    run_out(tenants[0], auto_redrives=3)
    protocol.sweep()
    assert (schedule(), list(protocol.claim(job_type=JOB_TYPE, worker="w"))) == (0, [])


def test_an_item_that_the_sweep_has_failed_runs_again(ada, tenants, superuser):
    add_job_type(max_attempts=1, redrive_failed=True)
    enqueue(tenants[0])
    (claim,) = protocol.claim(job_type=JOB_TYPE, worker="w", alone=True)
    let_leases_run_out(superuser)
    assert protocol.sweep().failed_terminal == 1
    assert act_on(ada, "redrive", claim).state_now == "queued"


@pytest.mark.parametrize(("was", "now", "because"), [("E", "C", "may_have_acted"), ("C", "E", None)])
def test_a_job_that_is_no_longer_harmless_may_have_acted(ada, tenants, was, now, because):
    claim = run_out(tenants[0], target=was)
    add_job_type(target=now, redrive_failed=True)
    assert act_on(ada, "redrive", claim).because == because


@pytest.mark.parametrize(("redriven", "at_once"), [(0, False), (1, False), (0, True)])
@pytest.mark.parametrize(
    ("target", "holds", "because"),
    [("A", 60, "may_have_acted"), ("C", 60, "may_have_acted"), ("C", None, None), ("E", 60, None)],
)
def test_of_suspected_duplicates_only_one_runs_again(
    ada, tenants, superuser, target, holds, because, redriven, at_once
):
    options = {"target": target, "max_attempts": 1, "redrive_failed": True}
    pair = [failure_with_duplicate(tenants[0], superuser, target=target), next_runs_out()]
    for key in "ab":  # another pair, which is open
        enqueue(tenants[1], key)
    add_job_type(hold_twins_seconds=holds, **options)
    one, other = pair[redriven], pair[1 - redriven]
    if not at_once:
        assert act_on(ada, "redrive", one).outcome == "applied"
        assert act_on(ada, "redrive", other).because == because
        return
    with operator_context(ada.pk, writes=True), ThreadPoolExecutor(1) as threads:
        assert perform_action("redrive", one.op_digest, seen(one.tenant_id, one.operation_id), {}).outcome == "applied"
        meanwhile = threads.submit(in_thread, lambda: act_on(ada, "redrive", other)).result()
    assert meanwhile.outcome == "busy"


def test_a_duplicate_that_has_succeeded_counts_after_a_week_and_after_retention(ada, tenants, superuser):
    first = failure_with_duplicate(tenants[0], superuser)
    protocol.complete(claim_one(), outcome_code="done")
    superuser.execute("UPDATE twin SET at = at - interval '8 days'")
    superuser.execute("SELECT begin_twin_search()")
    assert act_on(ada, "redrive", first).because == "may_have_acted"
    for _ in range(2):
        superuser.execute("SELECT bury(%s, '{resent}')", [[tenants[0]]])
        hour_goes_by(superuser)
    assert superuser.execute("SELECT operation_id FROM work_item").fetchall() == [("op-1",)]
    assert act_on(ada, "redrive", first).because == "may_have_acted"

    act_on(ada, "abandon", first)
    superuser.execute("SELECT begin_twin_search()")
    assert superuser.execute("SELECT count(*) FROM twin").fetchone() == (0,)


@pytest.mark.parametrize("redriven", [0, 1])
def test_the_replacement_of_a_duplicate_counts_as_a_duplicate(ada, pia, tenants, superuser, redriven):
    first = failure_with_duplicate(tenants[0], superuser)
    assert act_on(pia, "replace", next_runs_out()).outcome == "applied"
    pair = [first, next_runs_out()]
    assert archive_items(superuser) == 1  # the replaced item
    unrelated = make_item(State.FAILED_TERMINAL, tenants[0], "unrelated", job_type=add_job_type("other.job"))
    assert act_on(pia, "replace", unrelated, operation_id="unrelated-2").outcome == "applied"
    assert act_on(ada, "redrive", pair[redriven]).outcome == "applied"
    assert act_on(ada, "redrive", pair[1 - redriven]).because == "may_have_acted"


@pytest.mark.parametrize(("target", "because"), [("A", None), ("C", "may_have_acted")])
def test_a_failed_duplicate_counts_after_its_late_success(ada, tenants, superuser, target, because):
    first = failure_with_duplicate(tenants[0], superuser, target=target)
    frozen = claim_one()
    assert act_on(ada, "abandon", frozen).state_now == "failed_terminal"
    thaw(frozen)
    assert act_on(ada, "redrive", first).because == because


@pytest.mark.parametrize("verb", ["reconcile", "verdict"])
def test_the_option_allows_no_other_action(ada, tenants, verb):
    assert act_on(ada, verb, run_out(tenants[0])).because == "ended"


def test_the_redrive_of_an_unknown_item_does_not_wait_for_its_duplicates(ada, tenants, superuser):
    claim = parked(tenants[0])
    reconcile_with(ada, claim, "did_not_happen")
    with superuser.transaction():
        superuser.execute("SELECT lock_duplicates(%s)", [claim.op_digest])
        assert act_on(ada, "redrive", claim).outcome == "applied"


def test_type_d_needs_a_second_approver(ada, tenants):
    claim = run_out(tenants[0], target="D")
    assert act_on(ada, "redrive", claim).because == "second_person_needed"
    assert decide(add_person("bob", tenants[0]), request_verb(ada, "redrive", tenants[0])).state_now == "queued"


def test_the_next_call_still_counts_as_the_first(ada, tenants, superuser):
    act_on(ada, "redrive", run_out(tenants[0]))
    assert superuser.execute("SELECT was_redriven(%s, 'op-1')", [tenants[0]]).fetchone() == (False,)


@pytest.mark.parametrize(("code", "attempts"), [("refused", 1), ("attempts_used_up", 2)])
def test_a_refusal_stays_final(ada, tenants, code, attempts):
    add_job_type(max_attempts=attempts, redrive_failed=True)
    claim = make_item(State.CLAIMED, tenants[0])
    protocol.fail(claim, outcome_code=code)
    assert act_on(ada, "redrive", claim).because == "ended"


@pytest.mark.parametrize(("state", "verb"), [(State.CLAIMED, "abandon"), (State.QUARANTINED, "reject")])
def test_what_a_person_has_ended_stays_final(ada, pia, tenants, state, verb):
    add_job_type(target="A", max_attempts=1, redrive_failed=True)
    claim = make_item(state, tenants[0])
    assert act_on(ada if verb == "abandon" else pia, verb, claim).state_now == "failed_terminal"
    assert [act_on(ada, one, claim).because for one in ("redrive", "abandon")] == ["ended", "ended"]


def test_cancelling_closes_a_failure_for_good_and_keeps_its_outcome(ada, tenants, superuser):
    claim = run_out(tenants[0], target="A", publish_outcomes=True)
    failed_at = row(tenants[0])["updated_at"]
    assert act_on(ada, "abandon", claim).state_now == "failed_terminal"
    item = row(tenants[0])
    assert (item["closed"], item["outcome_code"], item["updated_at"]) == (True, "attempts_used_up", failed_at)
    assert superuser.execute("SELECT count(*) FROM outbox").fetchone() == (1,)
    assert act_on(ada, "redrive", claim).because == "ended"


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_webhook_with_a_hex_key_contradicts_a_failure_even_after_it_is_closed(ada, tenants, superuser, is_closed):
    add_job_type()
    claim = make_item(State.CLAIMED, tenants[0])
    protocol.begin(claim)
    protocol.fail(claim, outcome_code="refused")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET idempotency_key = NULL")
    if is_closed:
        assert act_on(ada, "abandon", claim).outcome == "applied"
    settle = "SELECT settle(%s, %s, hex_key(%s, 'op-1'), NULL, 'succeeded', 'paid')"
    superuser.execute(settle, [tenants[0], JOB_TYPE, tenants[0]])
    assert [entry[3] for entry in audit_entries(superuser, "webhook")] == ["contradicts"]


@pytest.mark.parametrize("order", [("replace", "redrive"), ("redrive", "replace")])
def test_of_a_redrive_and_a_replacement_only_the_first_applies(ada, pia, tenants, superuser, order):
    claim = run_out(tenants[0], target="A")
    people, pages = {"redrive": ada, "replace": pia}, {verb: seen(tenants[0]) for verb in order}
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item FOR UPDATE")
        calls = [
            start_until_it_waits(
                lambda verb=verb: act(people[verb], verb, claim.op_digest, pages[verb]), superuser, count=count
            )
            for count, verb in enumerate(order, 1)
        ]
    assert [call.result().outcome for call in calls] == ["applied", "changed"]
    assert act_on(people[order[1]], order[1], claim).outcome == "refused"
    assert superuser.execute("SELECT count(*) FROM work_item WHERE state = 'queued'").fetchone() == (1,)


@pytest.mark.parametrize(
    ("change", "because"),
    [
        ("attempts_ceiling = 1", "ceiling_reached"),
        ("retired_at = clock_timestamp()", "unregistered"),
        ("declared_at = clock_timestamp()", "ended"),
    ],
)
def test_its_job_type_must_still_run_it(ada, tenants, superuser, change, because):
    claim = run_out(tenants[0])
    superuser.execute(f"UPDATE job_type SET {change} WHERE name = %s", [JOB_TYPE])
    assert act_on(ada, "redrive", claim).because == because


@pytest.mark.parametrize(("target", "because"), [("A", None), ("E", None), *((one, "may_have_acted") for one in "BCD")])
def test_a_failover_may_have_lost_its_redrive(ada, pia, tenants, superuser, target, because):
    claim, other = (run_out(tenants[0], key, target=target) for key in ("op-1", "op-2"))
    lose_the_primary(superuser, claim)
    assert act_on(ada, "redrive", claim).because == because
    assert act_on(pia, "replace", other).because == (because and "second_person_needed")


def test_one_person_replaces_what_no_lost_redrive_can_have_run(pia, ada, tenants, superuser):
    closed = run_out(tenants[0], "closed")
    refused = make_item(State.FAILED_TERMINAL, tenants[0], "refused")
    final = make_item(State.CLAIMED, tenants[0], job_type=add_job_type("final.job", max_attempts=1))
    protocol.release(final)
    lose_the_primary(superuser, final)
    assert act_on(ada, "abandon", closed).outcome == "applied"
    found = [act_on(pia, "replace", one).because for one in (refused, final, closed)]
    assert found == [None, "second_person_needed", "second_person_needed"]


@pytest.mark.parametrize(("target", "because"), [("E", None), ("C", "may_have_acted")])
@pytest.mark.parametrize("is_before_the_failure", [False, True])
def test_a_late_success_ends_the_proof(ada, tenants, target, because, is_before_the_failure):
    add_job_type(target=target, max_attempts=1, redrive_failed=True)
    frozen = make_item(State.CLAIMED, tenants[0])
    act_on(ada, "revoke", frozen)
    if is_before_the_failure:
        thaw(frozen)
    next_runs_out()
    if not is_before_the_failure:
        thaw(frozen)
    assert act_on(ada, "redrive", frozen).because == because


def test_a_replacement_stays_failed_after_a_late_success_of_its_original(ada, pia, tenants):
    original = run_out(tenants[0])
    act_on(pia, "replace", original, operation_id="op-2")
    assert act_on(ada, "redrive", next_runs_out()).outcome == "applied"
    replacement = next_runs_out()
    thaw(original)
    assert act_on(ada, "redrive", replacement).because == "may_have_acted"


@pytest.mark.parametrize("is_removed", [False, True])
def test_replacements_stay_failed_once_the_original_has_succeeded(ada, pia, paul, tenants, superuser, is_removed):
    add_job_type()
    original = make_item(State.CLAIMED, tenants[0])
    protocol.begin(original)
    let_leases_run_out(superuser)
    protocol.quarantine(claim_one(), reason=QuarantineReason.UNPARSEABLE)
    add_job_type(max_attempts=1, reconciles=False, no_reconciler_because="not written yet")
    rule_out(superuser, pia, tenants[0])
    assert decide(paul, request_verb(pia, "replace", tenants[0])).state_now == "unknown"
    add_job_type(max_attempts=1, redrive_failed=True)
    act_on(pia, "replace", next_runs_out())
    last = next_runs_out()
    act_on(pia, "replace", run_out(tenants[0], "unrelated"))
    unrelated = next_runs_out()
    assert reconcile_with(ada, original, "happened") == "succeeded"
    for _ in range(2 * is_removed):
        superuser.execute("SELECT bury(%s, '{op-1,unrelated}')", [[tenants[0]] * 2])
        hour_goes_by(superuser)
    assert [act_on(ada, "redrive", one).because for one in (last, unrelated)] == ["may_have_acted", None]


@pytest.mark.parametrize(("hours", "because"), [(22, None), (23.5, "payload_deleted")])
def test_it_stays_failed_from_an_hour_before_its_payload_expires(ada, tenants, superuser, hours, because):
    claim = run_out(tenants[0])
    actions.age_items(superuser, seconds=int((364 * 24 + hours) * 3600))
    assert act_on(ada, "redrive", claim).because == because


def test_it_stays_failed_once_it_has_a_tombstone(ada, tenants, superuser):
    claims = [run_out(tenants[0], key) for key in ("op-1", "op-2")]
    superuser.execute("SELECT bury(%s, '{op-1}')", [[tenants[0]]])
    assert [act_on(ada, "redrive", claim).because for claim in claims] == ["payload_deleted", None]


def test_retention_leaves_a_redriven_item_alone(ada, tenants, superuser):
    claim, _ = (run_out(tenants[0], key) for key in ("op-1", "op-2"))
    act_on(ada, "redrive", claim)
    age_items(superuser, days=400)
    assert retire() == (1, 0)
    assert claim_one().operation_id == "op-1"


def test_it_stays_failed_once_its_erasure_is_requested(ada, tenants, superuser):
    claims = {stage: run_out(tenants[0], stage) for stage in ("preview", "asked", "running", "cancelled")}
    for stage in claims:
        item, erasure = row(tenants[0], stage), uuid4()
        superuser.execute(
            "INSERT INTO erasure (erasure_id, tenant_digest, whole_tenant, stage, made_by) VALUES (%s, %s, false, %s, 1)",
            [erasure, item["tenant_digest"], stage],
        )
        superuser.execute("INSERT INTO erasure_item VALUES (%s, %s, %s)", [erasure, item["item_id"], item["op_digest"]])
    found = [act_on(ada, "redrive", claim).because for claim in claims.values()]
    assert found == [None, "payload_deleted", "payload_deleted", None]
