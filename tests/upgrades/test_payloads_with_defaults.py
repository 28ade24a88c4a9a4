"""Schema 6 stored each default in the payload. Its calls and today's are replays of each other."""

import pytest

from tests.upgrades.releases import SCHEMAS, code_of

JOB = """
    @job(harmless=True, owner="billing")
    def refund(work, invoice, notify=False):
        pass
"""


@pytest.mark.long
def test_views_with_the_previous_fencewatch_and_with_this_one_repeat_each_other(host):
    def as_previous_view(code):
        path = f"import sys; sys.path.insert(0, {str(code_of(SCHEMAS[6]) / 'deploy/package')!r})"
        start = f"{path}; import django; django.setup(); from billing.jobs import refund"
        return host.run("-c", f"{start}; {code}", DJANGO_SETTINGS_MODULE="shop.settings").strip()

    host.write_jobs(JOB)
    host.fencewatch("sync_job_types")
    enqueue = "print(refund.body({'invoice': 7}), *(refund.enqueue(key=key, invoice=7).outcome for key in %r))"
    assert host.as_view(enqueue % "a") == """b'{"invoice":7,"version":1}' enqueued"""
    assert as_previous_view(enqueue % "ab") == """b'{"invoice":7,"notify":false,"version":1}' replay enqueued"""
    assert host.as_view(enqueue % "b").endswith(" replay")
    assert host.sql("SELECT count(*) FROM fencewatch.enqueue_conflict") == [(0,)]
