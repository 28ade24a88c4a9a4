"""Deploys of a real project: what `check`, the worker and the doctor say of a rename, and a rolling deploy under load."""

from collections import Counter
from typing import Any

import pytest

from tests.fixtures.host import Host

RENAMED = """
    @job(owner="billing")
    def %s(work, invoice_id):
        pass
"""
RELEASES = """
    if os.environ["RELEASE"] == "old":

        @job(owner="billing", backoff=1)
        def pay_back(work, invoice_id):
            record("paid", key=work.key, notify=False)

        refund = pay_back
    else:

        @job(owner="billing", backoff=1, former_names=["billing.pay_back"])
        def refund(work, invoice_id, notify=False):
            record("paid", key=work.key, notify=notify)
"""
# Both releases take their keys from the clock, so they race for each new one, and repeat those of five seconds ago.
VIEW = """
    import os, signal, time, django

    os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
    django.setup()
    from billing.jobs import record, refund

    stopped = []
    signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))
    while not stopped:
        now = int(time.time() * 20)
        calls = [(f"plain-{number}", {"invoice_id": number}) for number in (now, now - 100)]
        if os.environ["RELEASE"] == "new":
            calls.append((f"notify-{now}", {"invoice_id": now, "notify": True}))
        for key, arguments in calls:
            outcome = refund.enqueue(key=key, **arguments).outcome
            record("sent", key=key, outcome=outcome, release=os.environ["RELEASE"])
        time.sleep(0.02)
"""


def test_a_rename_without_former_names_is_named_until_the_old_name_is_retired(host: Host) -> None:
    host.write_jobs(RENAMED % "pay_back")
    host.fencewatch("sync_job_types")
    host.as_view("pay_back.enqueue(key='7', invoice_id=7)")
    host.write_jobs(RENAMED % "refund")

    host.start_worker()
    for said in (host.log, host.manage("migrate"), host.fencewatch("doctor", status=1)):
        assert 'add former_names=["billing.pay_back"]' in said
        assert "`fencewatch job_type retire billing.pay_back" in said

    host.fencewatch("job_type", "retire", "billing.pay_back", "--abandon", "--reason", "no longer sold")
    assert "pay_back" not in host.manage("check", "--database", "default")


@pytest.mark.long
def test_the_migration_that_upgrades_fencewatch_names_an_orphan(host: Host) -> None:
    host.write_jobs(RENAMED % "pay_back")
    host.as_view("pay_back.enqueue(key='7', invoice_id=7)")
    host.write_jobs(RENAMED % "refund")
    assert host.manage("migrate").count("fencewatch.W020") == 1

    host.sql("DROP FUNCTION fencewatch.job_types_without_code")  # as in schema 6
    host.sql("UPDATE fencewatch.installed SET fingerprint = 'earlier'")
    assert host.manage("migrate").count("fencewatch.W020") == 1


@pytest.mark.long
@pytest.mark.parametrize("first", ["views", "workers"])
def test_a_rolling_deploy_with_a_rename_and_a_new_argument_has_one_effect_for_each_operation(
    host: Host, first: str
) -> None:
    def under_load() -> None:
        before = len(host.records("paid"))
        host.wait(lambda: len(host.records("paid")) >= before + 40, "more operations were paid")

    def start_view(release: str) -> Any:
        view = host.start("view.py", RELEASE=release)
        host.wait(lambda: any(one["release"] == release for one in host.records("sent")), "the view enqueued")
        under_load()
        return view

    def start_worker(release: str) -> Any:
        worker = host.start_worker("--concurrency=4", RELEASE=release)
        under_load()
        return worker

    host.write_jobs(RELEASES)
    host.write("view.py", VIEW)
    old_workers = [host.start_worker("--concurrency=4", RELEASE="old") for _ in range(2)]
    views = [start_view("old")]
    if first == "views":
        views.append(start_view("new"))
        host.wait(lambda: ("queued", "away:release") in host.items().values(), "a new argument waited")
    host.stop(old_workers.pop())
    start_worker("new")
    host.stop(old_workers.pop())
    old_workers.append(start_worker("old"))  # its supervisor restarts it before its host has the new code
    assert "Other workers run a newer version of billing.pay_back" in host.log
    if first == "workers":
        views.append(start_view("new"))
    host.stop(old_workers.pop())
    start_worker("new")
    for view in views:
        assert view.poll() is None, host.log  # no call raised, such as Conflict
        host.stop(view)

    states = host.final_states()
    sent, paid = host.records("sent"), host.records("paid")
    once = Counter({one["key"] for one in sent})
    assert states == {"succeeded": len(once)}
    assert Counter(one["key"] for one in paid) == once
    assert Counter(one["key"] for one in sent if one["outcome"] == "enqueued") == once
    assert all(one["notify"] == one["key"].startswith("notify") for one in paid)
    by_old, by_new = ({one["key"] for one in sent if one["release"] == release} for release in ("old", "new"))
    assert by_old & by_new
    assert "W020" not in host.log
