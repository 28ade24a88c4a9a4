"""A project's keys stay replays when a job moves, gains an argument, or Fencewatch is upgraded."""

import pytest

from tests.upgrades.releases import SCHEMAS, code_of

JOB = """
    @job(harmless=True, owner="billing", %s)
    def refund(work, invoice%s):
        pass
"""


def test_a_moved_job_keeps_its_keys_and_check_refuses_a_new_job_under_its_former_name(host):
    host.write_jobs(JOB % ("", ""))
    assert host.as_view("print(refund.enqueue(key='7', invoice=7).outcome)") == "enqueued"
    host.write_jobs(JOB % ('name="payments.refund", former_names=["billing.refund"]', ", notify=False"))
    assert host.as_view("print(refund.enqueue(key='7', invoice=7, notify=False).outcome)") == "replay"
    host.fencewatch("sync_job_types")
    host.write_jobs(JOB % ('name="payments.refund"', "") + JOB % ("", ""))
    said = host.manage("check", "--database", "default", status=1)
    assert "(fencewatch.E010) billing.refund and payments.refund were names of one job" in said


@pytest.mark.long
def test_views_with_the_previous_fencewatch_and_with_this_one_repeat_each_other(host):
    def as_previous_view(code):
        path = f"import sys; sys.path.insert(0, {str(code_of(SCHEMAS[6]) / 'deploy/package')!r})"
        start = f"{path}; import django; django.setup(); from billing.jobs import refund"
        return host.run("-c", f"{start}; {code}", DJANGO_SETTINGS_MODULE="shop.settings").strip()

    host.write_jobs(JOB % ("", ", notify=False"))
    host.fencewatch("sync_job_types")
    enqueue = "print(refund.body({'invoice': 7}), *(refund.enqueue(key=key, invoice=7).outcome for key in %r))"
    assert host.as_view(enqueue % "a") == """b'{"invoice":7,"version":1}' enqueued"""
    assert as_previous_view(enqueue % "ab") == """b'{"invoice":7,"notify":false,"version":1}' replay enqueued"""
    assert host.as_view(enqueue % "b").endswith(" replay")
    assert host.sql("SELECT count(*) FROM fencewatch.enqueue_conflict") == [(0,)]
