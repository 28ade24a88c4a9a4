"""A project's tests that meet other parts of Django: fixtures, a live server, a frozen clock and tasks."""

import sys
from datetime import date, datetime, timedelta
from unittest import mock
from urllib.request import urlopen

from asgiref.sync import sync_to_async
from billing.models import Tenant
from django.db.models.signals import post_save
from django.dispatch import receiver
from django.http import HttpResponse
from django.tasks import task
from django.test import LiveServerTestCase, TestCase, TransactionTestCase, override_settings
from django.urls import path
from django.utils import timezone

from fencewatch import job
from fencewatch.testing import assert_enqueued, assert_not_enqueued, run_jobs
from fencewatch.workitems.jobs.payloads import argument_types


def backend(name):
    return override_settings(TASKS={"default": {"BACKEND": name}})


@task
async def count(more):
    return await Tenant.objects.acount() + more


@receiver(post_save, sender=Tenant)
def count_loaded(raw, **_):
    if raw:
        count.enqueue(0)


urlpatterns = [path("count", lambda request: HttpResponse(count.enqueue(2).id))]


class Loaded:
    fixtures = ("tenant",)

    def test_one(self):
        assert [one.arguments for one in run_jobs()] == [{"more": 0}]

    test_two = test_one


class LoadedOnce(Loaded, TestCase): ...


class LoadedEachTime(Loaded, TransactionTestCase): ...


@override_settings(ROOT_URLCONF=__name__, STATIC_URL="/static/")
class Live(LiveServerTestCase):
    def test_one(self):
        assert_not_enqueued()
        with urlopen(f"{self.live_server_url}/count") as response:  # noqa: S310
            result = count.get_result(response.read().decode())
        run_jobs()
        result.refresh()
        assert result.return_value == 2

    test_two = test_one


class Tasks(TestCase):
    async def test_an_async_task_sees_the_rows_of_the_test(self):
        await Tenant.objects.acreate()
        result = await count.aenqueue(1)
        await sync_to_async(run_jobs)()
        await result.arefresh()
        assert result.return_value == 2

    def test_run_after(self):
        for more, use_tz in enumerate((True, False)):
            with override_settings(USE_TZ=use_tz):
                at = timezone.now() + timedelta(hours=1)
                count.using(run_after=at).enqueue(more)
                assert_enqueued(count, at=at, more=more)
                assert (len(run_jobs()), len(run_jobs(scheduled=True))) == (0, 1)

    def test_an_assertion_about_another_backend_does_not_pass(self):
        with backend("django.tasks.backends.dummy.DummyBackend"):
            count.enqueue(1)
            self.assertRaisesMessage(AssertionError, "cannot see", assert_not_enqueued, count)
        assert_not_enqueued(count)


class PassesForItsBase(type):
    def __instancecheck__(cls, value):
        return isinstance(value, cls.__base__)

    def __subclasscheck__(cls, other):
        return issubclass(other, cls.__base__)


@job(name="billing.typed_late", harmless=True, owner="billing")
def typed_late(work, due: "datetime", day: date): ...  # noqa: UP037 - users quote too


class Frozen(TestCase):
    def test_arguments_keep_their_types_while_the_classes_are_replaced_as_by_freezegun(self):
        fakes = {kind.__name__: PassesForItsBase("Fake", (kind,), {}) for kind in (date, datetime)}
        given = {"due": timezone.now(), "day": timezone.localdate()}
        with (
            mock.patch.multiple(argument_types, _known={}, **fakes),
            mock.patch.multiple(sys.modules[__name__], **fakes),
        ):
            typed_late.enqueue(key="1", **given)
            assert assert_enqueued(typed_late).arguments == given
