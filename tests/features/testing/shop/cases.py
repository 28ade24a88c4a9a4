"""A project's tests of jobs.py, which test_in_a_project.py runs in several ways."""

# ruff: noqa: PT027 - `manage.py test` runs these too

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from io import StringIO
from unittest import mock, skipUnless

import httpx
from asgiref.sync import sync_to_async
from billing import jobs
from billing.jobs import add, again, count, note, once, pay
from billing.models import Tenant
from django.contrib.contenttypes.models import ContentType
from django.core.management import call_command
from django.db import DatabaseError, IntegrityError, connection, connections, transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase
from django.utils import timezone, translation

import fencewatch
from fencewatch import Conflict, InDoubt, Terminal
from fencewatch.testing import (
    ProducerTests,
    ScriptedProvider,
    assert_enqueued,
    assert_not_enqueued,
    enqueued_jobs,
    make_work,
    only_tenants,
    run_jobs,
)
from fencewatch.workitems.errors import BadHandler, TenantNeeded, UnknownTenant
from fencewatch.workitems.jobs.stores import store

PAID = {"id": "re_1", "status": "succeeded"}


def names():
    return sorted(Tenant.objects.values_list("name", flat=True))


class Everywhere:
    def setUp(self):
        assert_not_enqueued()
        jobs.seen.clear()

    def test_limits_hold_no_job_back(self):
        for key in "123":
            jobs.limited.enqueue(key=key, account="a")
        run_jobs()
        assert jobs.seen == ["a"] * 3

    def test_replay_conflict_and_rollback(self):
        with self.assertNumQueries(0):
            assert [note.enqueue(key="1", text="a").outcome for _ in "12"] == ["enqueued", "replay"]
        with self.assertRaises(Conflict):
            note.enqueue(key="1", text="b")
        with suppress(KeyError), transaction.atomic():
            note.enqueue(key="2", text="a")
            raise KeyError
        assert assert_enqueued(note).key == "1"

    def test_omitting_a_default_and_passing_it_are_one_call(self):
        note.enqueue(key="1", text="a")
        assert note.enqueue(key="1", text="a", items=None).outcome == "replay"
        assert_enqueued(note, items=None)
        with self.assertRaises(Conflict):
            note.enqueue(key="1", text="a", items=[])

    def test_follow_ups_and_hooks_run_for_the_tenant_and_not_in_the_language_of_the_test(self):
        add.enqueue(key="1", tenant="north", name="ada")
        with translation.override("de"):
            assert [(one.name, one.state) for one in run_jobs()] == [
                ("billing.add", "succeeded"),
                ("billing.note", "succeeded"),
            ]
            assert translation.get_language() == "de"
        assert (names(), jobs.seen, run_jobs()) == (["ada"], [("north", "ada", "en-us")], [])

    def test_a_same_database_job_that_raises_is_rolled_back(self):
        add.enqueue(key="1", name="ada", then="raise")
        with self.assertRaisesMessage(ValueError, "no stock"):
            run_jobs()
        assert (names(), assert_enqueued(add).state, run_jobs()) == ([], "queued", [])
        assert_not_enqueued(note)

    def test_a_deferred_constraint_fails_the_job(self):
        add.enqueue(key="1", name="ada", then="dangle")
        (ran,) = run_jobs(raises=False)
        assert (type(ran.error), ran.state, names()) == (IntegrityError, "queued", [])

    def test_a_hook_that_raises_undoes_nothing(self):
        add.enqueue(key="1", name="ada", then="hook raises")
        with self.assertRaises(ZeroDivisionError):
            run_jobs()
        assert (names(), assert_enqueued(add).state) == (["ada"], "succeeded")

    def test_another_job_that_raises_keeps_its_writes_and_is_unknown(self):
        once.enqueue(key="1", then="raise")
        with self.assertRaisesMessage(KeyError, "gone"):
            run_jobs()
        assert (names(), jobs.seen, assert_enqueued(once).state) == (["once"], ["hook"], "unknown")

    def test_a_failed_query_does_not_break_the_test(self):
        once.enqueue(key="1", then="bad query")
        with self.assertRaisesMessage(DatabaseError, "nothing"):
            run_jobs()
        assert assert_enqueued(once).state == "unknown"

    def test_an_async_job_sees_the_rows_of_the_test(self):
        Tenant.objects.create()
        count.enqueue(key="1", tenant="north")
        run_jobs(count)
        assert assert_enqueued(note, text="1", tenant="north").state == "queued"

    async def test_from_an_async_test(self):
        await Tenant.objects.acreate()
        await count.aenqueue(key="1")
        await sync_to_async(run_jobs)()
        assert jobs.seen == [("test", "1", "en-us")]


class RolledBack(Everywhere, TestCase):
    def test_a_failure_shows_what_was_enqueued(self):
        with self.assertRaisesMessage(AssertionError, "Expected billing.note(text='b'). Nothing was enqueued."):
            assert_enqueued(note, text="b")
        note.enqueue(key="1", text="a", items=(1, 2))
        with self.assertRaisesRegex(AssertionError, r"instead:\n  <billing.note\(key='1', tenant='test', .*text='a'"):
            assert_enqueued(note, text="b")
        with self.assertRaisesMessage(AssertionError, "Expected no billing.note(key=1)"):
            assert_not_enqueued("billing.note", key=1)
        assert_enqueued(note, items=(1, 2), text=mock.ANY)
        note.enqueue(key="2", text="a")
        assert assert_enqueued(note, items=None).key == "2"
        with self.assertRaisesMessage(AssertionError, "but 2 were enqueued"):
            assert_enqueued(note, text="a")

    def test_arguments_keep_their_types(self):
        due = timezone.localtime()
        jobs.typed.enqueue(key="1", amount=Decimal("1.50"), due=due)
        assert_enqueued(jobs.typed, amount=Decimal("1.5"), due=due)
        run_jobs()
        assert jobs.seen == [(Decimal("1.50"), due)]

    def test_a_misspelt_assertion_does_not_pass(self):
        with self.assertRaisesMessage(TypeError, "billing.note has no argument txet"):
            assert_not_enqueued(note, txet="a")
        with self.assertRaisesMessage(TypeError, "There is no job billing.nose"):
            assert_not_enqueued("billing.nose")
        with self.assertRaisesMessage(TypeError, "is no job"):
            assert_not_enqueued(names)

    def test_the_hooks_of_the_test_are_left_to_it(self):
        with self.captureOnCommitCallbacks(execute=True) as hooks:
            transaction.on_commit(lambda: note.enqueue(key="view", text="a"))
            once.enqueue(key="1")
            run_jobs()
            with self.assertRaisesMessage(AssertionError, "captureOnCommitCallbacks"):
                assert_enqueued(note)
        assert (len(hooks), jobs.seen, assert_enqueued(note).key) == (1, ["hook"], "view")

    def test_later_jobs_run_on_request(self):
        at = timezone.now() + timedelta(hours=1)
        again.enqueue(key="1", hours=1, at=at)
        assert_enqueued(again, at=at)
        assert run_jobs() == run_jobs(scheduled=at - timedelta(seconds=1)) == []
        assert [one.key for one in run_jobs(scheduled=at) + run_jobs(scheduled=True)] == ["1", "2"]
        with mock.patch("django.utils.timezone.now", return_value=at + timedelta(minutes=30)):
            assert [one.key for one in run_jobs()] == ["3"]

    def test_an_endless_chain_is_stopped_but_many_jobs_are_not(self):
        for key in range(5):
            note.enqueue(key=key, text="a")
        assert len(run_jobs(limit=1)) == 5
        again.enqueue(key="1")
        with self.assertRaisesRegex(AssertionError, r"after 3 links.*\n  <billing.again\(key='4'"):
            run_jobs(limit=3)

    def test_tenants(self):
        with only_tenants("north", "south"):
            self.assertRaises(TenantNeeded, note.enqueue, key="1", text="a")
            self.assertRaises(UnknownTenant, note.enqueue, key="1", tenant="west", text="a")
        with only_tenants("north"):
            note.enqueue(key="1", text="a")
        note.enqueue(key="1", tenant="west", text="b")
        assert [one.tenant for one in enqueued_jobs()] == ["north", "west"]
        assert fencewatch.database_of("west") == "default"

    def test_an_unscripted_call_fails_the_test_even_if_it_is_caught(self):
        jobs.pay_quietly.enqueue(key="1")
        with self.assertRaisesMessage(
            AssertionError, "no reply is scripted for that call. It received: POST /payments"
        ):
            run_jobs(raises=False)
        assert jobs.seen == ["caught"]

    def test_an_exception_after_the_call_is_not_hidden_by_the_lookup(self):
        jobs.pay_and_stumble.enqueue(key="1")
        with ScriptedProvider(jobs.stripe) as stripe, self.assertRaisesMessage(KeyError, "missing"):
            stripe.reply(PAID)
            run_jobs()
        assert [one.method for one in stripe.requests] == ["POST", "GET"]

    def test_a_job_that_exits(self):
        once.enqueue(key="1", then="exit")
        (ran,) = run_jobs(raises=False)
        assert (type(ran.error), ran.state) == (SystemExit, "unknown")

    def test_a_pending_call_raises_nothing_and_a_webhook_settles_it(self):
        jobs.pay_async.enqueue(key="1")
        with ScriptedProvider(jobs.stripe) as stripe:
            stripe.reply({"id": "re_1", "status": "pending"}).reply({"id": "re_1", "status": "pending"})
            assert [one.outcome_code for one in run_jobs() + run_jobs(scheduled=True)] == ["pending", "pending"]
        assert [one.path for one in stripe.requests] == ["/v1/refunds", "/v1/refunds/re_1"]
        assert jobs.pay_async.settle("succeeded", reference="re_1").outcome == "applied"

    def test_a_refused_connection_leaves_no_doubt(self):
        for job, api in ((pay, jobs.bank), (jobs.pay_async, jobs.stripe)):
            job.enqueue(key="1")
            with ScriptedProvider(api) as provider, self.assertRaises(httpx.ConnectError):
                provider.refuse_connection()
                run_jobs()
            assert assert_enqueued(job).state == "queued"

    def test_the_low_level_api(self):
        for name, body in (("1", b'{"name":"ada","version":1}'), ("2", b"\xff")):
            digest = store(tenant_id="test", payload_ref=name, body=body, using="default")
            item = {"operation_id": name, "payload_ref": name, "payload_hash": digest, "job_type": "billing.long_form"}
            answers = fencewatch.enqueue_many([fencewatch.NewItem(tenant_id="test", **item)] * 2, using="default")
            assert [one.outcome for one in answers] == ["enqueued", "replay"]
        assert_enqueued(jobs.long_form, name="ada")
        first, second = run_jobs(raises=False)
        assert (first.outcome_code, second.state) == ("ada", "quarantined")

    def test_the_app_adds_nothing_to_the_project(self):
        note.enqueue(key="1", text="a")
        dump = StringIO()
        call_command("dumpdata", stdout=dump)
        call_command("makemigrations", "--check", "--dry-run", verbosity=0)
        call_command("check", databases=["default"], fail_level="ERROR", stdout=StringIO(), stderr=StringIO())
        assert "fencewatch" not in dump.getvalue()
        assert not ContentType.objects.filter(app_label="fencewatch").exists()


class Flushed(Everywhere, TransactionTestCase):
    @skipUnless(connection.vendor == "postgresql", "SQLite has one writer")
    def test_two_clicks_at_once(self):
        def click(_):
            try:
                with transaction.atomic():
                    return note.enqueue(key="1", text="a").outcome
            finally:
                connections.close_all()

        with ThreadPoolExecutor(2) as threads:
            assert sorted(threads.map(click, "12")) == ["enqueued", "replay"]


class Twice:
    def test_one(self):
        assert note.enqueue(key="1", text="a").outcome == "enqueued"

    test_two = test_one


class FewApps(Twice, TransactionTestCase):
    available_apps = ("billing",)
    reset_sequences = True


class AllDatabases(Twice, TransactionTestCase):
    databases = "__all__"

    @skipUnless("archive" in connections, "there is one database")
    def test_a_same_database_job_may_not_write_to_another(self):
        add.enqueue(key="1", name="ada", then="elsewhere")
        self.assertRaisesMessage(BadHandler, "its transaction does not cover", run_jobs)


@only_tenants("north")
class OneTenant(TestCase):
    def test_it_is_the_default(self):
        note.enqueue(key="1", text="a")
        assert_enqueued(note, tenant="north")


class SharedData(TestCase):
    @classmethod
    def setUpTestData(cls):
        note.enqueue(key="1", text="a")

    def test_one(self):
        assert len(run_jobs()) == 1

    test_two = test_one


class Producers(ProducerTests, TestCase):
    def produce(self, intent, tenant, changed=False):
        note.enqueue(key=intent, tenant=tenant, text=str(changed))


class Directly(SimpleTestCase):
    def test_enqueue_needs_a_database_as_in_production(self):
        with self.assertRaisesMessage(AssertionError, "Database"):
            note.enqueue(key="1", text="a")

    def test_requests_are_recorded(self):
        work = make_work(pay, key="7", tenant="north")
        with ScriptedProvider(jobs.bank) as bank:
            bank.reply(PAID)
            assert pay(work).json() == PAID
        (sent,) = bank.requests
        assert (sent.method, sent.path, sent.params, sent.json) == ("POST", "/payments", {"mode": "fast"}, {"cents": 5})
        assert (sent.idempotency_key, work.key, work.references) == (work.identity_key, "7", ("re_1",))

    def test_presets(self):
        for job, body in ((jobs.pay_paypal, {"status": "COMPLETED"}), (jobs.pay_adyen, {"resultCode": "Authorised"})):
            work = make_work(job)
            with ScriptedProvider(job.definition.api) as provider:
                provider.reply(body)
                job(work)
            assert [one.idempotency_key for one in provider.requests] == [work.identity_key]

    async def test_async(self):
        with ScriptedProvider(jobs.stripe) as stripe, ScriptedProvider(jobs.bank) as bank:
            stripe.reply(PAID)
            bank.reply(PAID)
            await jobs.pay_async(make_work(jobs.pay_async))
            assert (await jobs.pay_sdk_async(make_work(jobs.pay_sdk_async))).json() == PAID
        assert stripe.requests[0].data == {"metadata[order]": "7"}

    def test_an_sdk(self):
        work = make_work(jobs.pay_sdk)
        with ScriptedProvider(jobs.bank) as bank:
            bank.forward().reply(status=422).lose_response()
            assert jobs.pay_sdk(work).json()["id"] == work.identity_key
            self.assertRaises(Terminal, jobs.pay_sdk, make_work(jobs.pay_sdk))
            self.assertRaises(InDoubt, jobs.pay_sdk, make_work(jobs.pay_sdk))
        assert {one.idempotency_key for one in bank.requests} == {work.identity_key}

    def test_a_script_that_does_not_fit_fails_the_test(self):
        for job in (pay, jobs.pay_sdk, jobs.pay_quietly):
            with self.assertRaisesMessage(BaseException, "no reply is scripted"):
                job(make_work(job))
        with self.assertRaisesMessage(AssertionError, "no reply is scripted"), ScriptedProvider(jobs.bank):
            jobs.pay_quietly(make_work(jobs.pay_quietly))
        with self.assertRaisesMessage(AssertionError, "were not used"), ScriptedProvider(jobs.bank) as bank:
            bank.reply(PAID)
