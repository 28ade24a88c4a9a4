"""A renamed job has one operation for each key, whichever release enqueues it."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial

import pytest
from django.db import transaction

from fencewatch import Api, job
from fencewatch.workitems.errors import BadIdentifier, BadJobType
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated, job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories import items as plain
from tests.factories.actions import act, seen
from tests.factories.api_jobs import acts_and_answers, pays
from tests.factories.jobs import make_due
from tests.factories.payment_provider import answer, provider
from tests.factories.people import add_person
from tests.factories.releases import Release, conflicts, items, put_away
from tests.fixtures.processes import wait_until
from tests.fixtures.threads import in_thread

A, B, C = "shop.a", "shop.b", "other_app.c"


@pytest.fixture
def keys():
    """The `work.key` of each run."""
    return []


@pytest.fixture
def release(tenants, keys):
    def pay(work, cents=5):
        keys.append(work.key)

    return lambda name, *former, **more: Release(tenants[0], pay, name, former_names=former, **more)


@pytest.mark.parametrize("where", ["work table", "archive", "tombstone"])
def test_an_old_key_is_a_replay_under_each_later_name(release, superuser, keys, where):
    first = release(A).start_workers()
    first.enqueue()
    first.run()
    put_away(superuser, where)
    for later in (release(B, A), release(C, A, B)):
        assert later.enqueue() == "replay", "before its workers have started"
        again = later.start_workers().job.enqueue(tenant=later.tenant, key="7", cents=5)
        assert (again.outcome, again.state, again.outcome_code) == ("replay", "succeeded", "done")
    assert (conflicts(superuser), later.enqueue(cents=6), conflicts(superuser)) == (0, "conflict", 1)
    assert (keys, len(items(superuser))) == (["7"], where == "work table")


def test_a_new_item_has_the_new_name_once_a_worker_has_it(release, superuser, keys):
    old, new = release(A).start_workers(), release(B, A)
    new.enqueue("views/first")
    old.run()
    new.start_workers().enqueue("workers#too")
    new.run()
    assert items(superuser) == [(f"{A}/views/first", A), (f"{A}/workers#too", B)]
    assert keys == ["views/first", "workers#too"]
    assert [old.start_workers().enqueue(key) for key in keys] == ["replay"] * 2, "after a rollback"


@pytest.mark.parametrize("workers", [(), (A,), (A, B)])
@pytest.mark.parametrize("order", [(A, B), (B, A)])
@pytest.mark.parametrize("commits", [True, False])
def test_old_and_new_code_in_open_transactions_make_one_operation(release, superuser, workers, order, commits):
    code = {A: release(A), B: release(B, A)}
    for name in workers:
        code[name].start_workers()
    waits = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'"
    with ThreadPoolExecutor(1) as thread, transaction.atomic(using="worker"):
        assert code[order[0]].enqueue() == "enqueued"
        second = thread.submit(in_thread, partial(code[order[1]].enqueue, cents=5))
        wait_until(lambda: superuser.execute(waits).rowcount or second.done(), what="the second enqueue")
        transaction.set_rollback(not commits, using="worker")
    assert (second.result(), len(items(superuser))) == ("replay" if commits else "enqueued", 1)
    assert conflicts(superuser) == 0


@pytest.mark.parametrize("later", [(B,), (C, B), (C, B, A), (C, A), (A, B)], ids=str)
def test_former_names_may_be_deleted_reordered_or_taken_up_again(release, superuser, keys, later):
    release(A).start_workers().enqueue("a")
    middle = release(B, A).start_workers()
    middle.enqueue("b")
    last = release(*later)
    assert [last.enqueue(key) for key in "abc"] == ["replay", "replay", "enqueued"]
    last.start_workers()
    assert [last.enqueue(key) for key in "abcd"] == ["replay", "replay", "replay", "enqueued"]
    assert [middle.enqueue(key) for key in "cd"] == ["replay"] * 2
    assert [operation for operation, _ in items(superuser)] == [f"{A}/{key}" for key in "abcd"]


def test_the_key_of_a_run_stays_the_same_without_the_former_names(release, keys):
    release(B, A).start_workers()
    without = release(B).start_workers()
    without.enqueue("refund/7")
    without.run()
    assert keys == ["refund/7"]


@pytest.mark.parametrize("runner", ["old", "new"])
def test_the_key_of_a_run_stays_the_same_during_a_second_rename(release, keys, runner):
    release(B, A).start_workers()
    old, new = release(B).start_workers(), release(C, B)
    new.enqueue()
    assert run_one((old if runner == "old" else new.start_workers()).job_types[B])
    assert keys == ["7"]


@pytest.mark.parametrize(("key", "refusal"), [("8", "look_alike_exists"), ("9", None)])
def test_a_replacement_under_the_new_name_cannot_repeat_a_key(release, superuser, keys, key, refusal):
    old = release(A).start_workers()
    old.enqueue("8")
    old.run()
    plain.enqueue(old.tenant, f"{A}/7", job_type=A)
    run_one(old.job.definition)  # it has no payload
    new = release(B, A).start_workers()

    digest, person = plain.row(old.tenant, f"{A}/7")["op_digest"], add_person("ada", old.tenant, role="approver")
    page = seen(old.tenant, f"{A}/7")
    result = act(person, "replace", digest, page, body=b'{"version":1}', operation_id=f"{B}/{key}")
    assert (result.because or None, new.enqueue(key)) == (refusal, "replay")
    run_one(new.job_types[A])
    assert keys == sorted({"8", key})


def test_an_api_call_is_repeated_with_its_key_after_a_rename(tenants, superuser):
    with provider() as bank:
        api = Api(bank.url, remembers_keys=timedelta(days=1))
        old = Release(tenants[0], pays, A, api=api).start_workers()
        old.enqueue()
        bank.answers.append(acts_and_answers(503))
        old.run()
        new = Release(tenants[0], pays, B, api=api, former_names=[A]).start_workers()
        superuser.execute("UPDATE rate_limit SET until = clock_timestamp()")
        plain.let_leases_run_out(superuser)
        make_due(superuser)
        run_one(new.job_types[A])
        assert (plain.row(old.tenant, f"{A}/7")["state"], len(bank.requests), len(bank.effects)) == ("succeeded", 2, 1)


@pytest.mark.parametrize("where", ["work table", "tombstone"])
def test_a_rename_may_be_declared_after_both_names_have_items(release, superuser, where):
    old, undeclared, declared = release(A), release(B), release(B, A)
    for code, key, cents in ((old, "a", 1), (old, "both", 1), (undeclared, "b", 1), (undeclared, "both", 2)):
        code.start_workers().enqueue(key, cents=cents)
        code.run()
    put_away(superuser, where)
    assert [declared.enqueue(key, cents=1) for key in ("a", "b", "both", "new")] == [*["replay"] * 3, "enqueued"]
    assert [declared.enqueue("both", cents=cents) for cents in (2, 3)] == ["replay", "conflict"]
    assert undeclared.enqueue("new", cents=1) == "replay", "it is the code that still runs"
    declared.start_workers()
    assert [code.enqueue(key, cents=1) for code in (old, undeclared) for key in ("a", "b", "new")] == ["replay"] * 6


def test_a_rename_may_be_declared_after_it_was_rolled_back(release, superuser):
    release(B).start_workers()
    old = release(A).start_workers()
    assert [code.enqueue() for code in (release(B, A), old)] == ["enqueued", "replay"]


def test_producers_with_their_own_operation_ids_may_use_either_name(release, tenants):
    release(B, A).start_workers()
    answers = [plain.enqueue(tenants[0], job_type=name).outcome for name in (A, B, C)]
    assert answers == ["enqueued", "replay", "conflict"]


def test_an_id_that_another_job_type_has_used_is_a_conflict(release, tenants):
    plain.enqueue(tenants[0], f"{A}/7", job_type=C)
    assert release(A).enqueue() == "conflict"


def test_the_rename_is_audited_once(release, superuser):
    for _ in range(2):
        release(B, A).start_workers()
    entries = superuser.execute("SELECT subject FROM audit_entry WHERE subject -> 'is' ->> 'former_names' <> '[]'")
    assert entries.fetchall() == [({"of": B, "was": {"former_names": []}, "is": {"former_names": [A]}},)]


def test_another_job_cannot_take_a_former_name(release):
    with isolated():
        job(owner="billing", name=B, former_names=[A])(lambda work: None)
        with pytest.raises(BadJobType, match=f"{B} also has {A}"):
            job(owner="billing", name=C, former_names=[A])(lambda work: None)
        with pytest.raises(BadJobType, match=A):
            job(owner="billing", name=A)(lambda work: None)
        sync(job_types())
    with pytest.raises(BadJobType, match=f"{A} and {B} were names of one job"):
        sync({**release(A).job_types, **release(B).job_types})


@pytest.mark.parametrize("wrong", [A, {A}, [B], [A, A], ["Shop A"], ["legacy"], [None]], ids=str)
def test_former_names_are_a_list_of_other_names(wrong):
    with isolated(), pytest.raises(BadJobType, match=f"{B}: former_names must"):
        job(owner="billing", name=B, former_names=wrong)(lambda work: None)


def test_former_names_are_no_part_of_the_fingerprint(release):
    assert release(B, A).job.definition.fingerprint == release(B).job.definition.fingerprint


def test_a_key_must_fit_under_each_name(release):
    with pytest.raises(BadIdentifier):
        release(B, C).enqueue("x" * (999 - len(B)))


def test_a_suspected_duplicate_is_held_across_the_rename(release, superuser):
    twins = {"hold_twins": timedelta(hours=1)}
    release(A, **twins).start_workers().enqueue("1")
    new = release(B, A, **twins)
    new.enqueue("2")
    new.start_workers().enqueue("3")
    held = superuser.execute("SELECT start_when_approved IS NOT NULL FROM work_item ORDER BY item_id").fetchall()
    assert held == [(False,), (True,), (True,)]


def test_the_keeper_finds_a_suspected_duplicate_across_the_rename(release, superuser):
    release(A).start_workers().enqueue("1")
    release(B, A).start_workers().enqueue("2")
    assert superuser.execute("SELECT fencewatch.find_twins(now() - interval '1 hour')").fetchone() == (1,)


def test_the_first_run_needs_approval_before_a_worker_has_the_new_name(release, superuser):
    release(A, approve_first_run=True).start_workers()
    release(B, A, approve_first_run=True).enqueue()
    assert superuser.execute("SELECT start_when_approved IS NOT NULL FROM work_item").fetchall() == [(True,)]


@pytest.mark.parametrize(("sender", "settler"), [(A, B), (B, A), (B, B), (A, C)])
def test_a_webhook_settles_an_item_of_any_name(tenants, superuser, sender, settler):
    with provider() as bank:
        former = {A: [], B: [A], C: [A, B]}
        code = {name: Release(tenants[0], pays, name, api=Api(bank.url), former_names=former[name]) for name in former}
        code[A].start_workers()
        code[B].start_workers()  # those of C have not started

        def settle(**names):
            return code[settler].job.settle("succeeded", tenant=tenants[0], **names).outcome

        assert settle(reference="re_early") == "kept"
        for key in ("key", "reference", "idempotency", "early"):
            bank.answers.append(answer(200, {"id": f"re_{key}", "status": "pending"}))
            code[sender].enqueue(key)
            code[sender].run()
    assert [settle(key="key"), settle(reference="re_reference"), settle(key=bank.requests[2][1])] == ["applied"] * 3
    assert superuser.execute("SELECT DISTINCT job_type, state FROM work_item").fetchall() == [(sender, "succeeded")]
