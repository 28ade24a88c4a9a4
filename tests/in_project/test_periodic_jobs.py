"""Periodic jobs in a real project: what `manage.py check` says of bad options, and a worker that runs them."""

import pytest

from tests.fixtures.host import Host

JOB = """
    from datetime import timedelta

    @job(owner="billing", %s)
    def report(work, days%s):
        record("ran", at=work.scheduled_at.isoformat(), zone=str(work.scheduled_at.tzinfo), days=days)
"""


@pytest.mark.parametrize(
    ("options", "default", "said"),
    [
        ('cron="0 25 * * *"', "=1", "cron '0 25 * * *' is invalid: bad hour. Write minute, hour,"),
        ('cron="0 0 */30 2 1#5"', "=1", "never fires in Europe/Berlin. Write minute, hour,"),
        ('cron="0 6 * * *", timezone="Berlin"', "=1", 'as in timezone="Europe/Berlin"'),
        ('cron="0 6 * * *"', "", "missing a required argument: 'days'. Give each required argument a value, as in"),
        ('cron="0 6 * * *", cron_arguments={"days": "30"}', ": int", 'as in cron_arguments={"days": 30} for `days'),
        ('cron="0 6 * * *", cron_tenants="acme"', "=1", 'as in cron_tenants=["acme"]'),
    ],
)
def test_check_refuses_a_bad_option_with_an_example(shared_host: Host, options: str, default: str, said: str) -> None:
    shared_host.write_jobs(JOB % (options, default))
    output = shared_host.manage("check", status=1)
    assert "(fencewatch.E003) billing.report: " in output
    assert said in output


def test_check_explains_six_fields_without_failing(shared_host: Host) -> None:
    shared_host.write_jobs(JOB % ('cron="0 6 * * * 0"', "=1"))
    output = shared_host.manage("check", "--fail-level", "WARNING")
    assert "billing.report: (fencewatch.I001)" in output
    assert "minute 6, hour *" in output


def test_a_worker_runs_the_job_in_the_time_zone_of_the_project(host: Host) -> None:
    host.write_jobs(JOB % ('cron="* * * * * *", cron_arguments={"days": 30}', ""))
    assert "no issues" in host.manage("check")
    host.start_worker()
    host.wait(lambda: host.records("ran"), "the job ran")
    assert host.records("ran")[0] | {"at": ""} == {"at": "", "zone": "Europe/Berlin", "days": 30}


def test_check_warns_when_a_second_tenant_stops_the_job(host: Host) -> None:
    host.write_jobs(JOB % ('cron="0 6 * * *"', "=1"))
    assert "W021" not in host.manage("check", "--database", "default")
    host.fencewatch("tenant", "add", "second")
    assert "billing.report: (fencewatch.W021) This periodic job is not" in host.manage("check", "--database", "default")
