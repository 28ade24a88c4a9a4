"""Each command loads the settings that are exported, or else stored, and only else the default of manage.py."""

import re

import psycopg
import pytest

from tests.factories.items import let_leases_run_out
from tests.fixtures.host import Host

JOBS = """
    from django.conf import settings

    @job(harmless=True, owner="billing")
    def mail(work):
        record("ran", settings=settings.SETTINGS_MODULE, is_rescued="--overdue" in sys.argv)

    record("loaded", settings=settings.SETTINGS_MODULE)
"""
CLAIM_AND_DIE = """
from fencewatch.workitems.features.project import environment_file, host
environment_file.load(process="worker"), host.join("shop.settings")
from fencewatch.workitems import protocol
assert protocol.claim(job_type="billing.mail", worker="died/1/aaaa")
"""
LIVE = {"DJANGO_SETTINGS_MODULE": "shop.live"}


def with_live_settings(host: Host) -> Host:
    host.write("shop/live.py", "from shop.settings import *")
    host.write_jobs(JOBS)
    return host


@pytest.fixture(scope="module")
def shop(shared_host: Host) -> Host:
    return with_live_settings(shared_host)


def stored(host: Host) -> list[str]:
    return re.findall("FENCEWATCH_PROJECT=(.*)", (host.folder / "fencewatch.env").read_text())


def test_setup_stores_the_exported_module_and_later_commands_keep_to_it(host: Host) -> None:
    said = with_live_settings(host).fencewatch("setup", **LIVE)
    assert "not FENCEWATCH_PROJECT=shop.settings" in said
    assert stored(host) == ["shop.live"]

    assert "settings are shop.live" in host.fencewatch("setup")
    assert stored(host) == ["shop.live"]
    host.fencewatch("sync_job_types")
    assert [one["settings"] for one in host.records("loaded")] == ["shop.live"]


def test_a_worker_and_its_rescuer_run_the_exported_module(shop: Host) -> None:
    shop.fencewatch("sync_job_types")
    shop.as_view("mail.enqueue(key='claimed')")
    shop.run("-c", CLAIM_AND_DIE)
    shop.as_view("mail.enqueue(key='queued')")
    with psycopg.connect(shop.url(), autocommit=True, options="-c search_path=fencewatch") as superuser:
        let_leases_run_out(superuser)

    worker = shop.start_worker(**LIVE)
    assert shop.final_states() == {"succeeded": 2}
    shop.stop(worker)
    assert {tuple(one.values()) for one in shop.records("ran")} == {("shop.live", False), ("shop.live", True)}
    assert "The project's settings are shop.live." in shop.log
    assert "not FENCEWATCH_PROJECT=shop.settings" in shop.log


@pytest.mark.parametrize(
    ("words", "variables"),
    [("", {"FENCEWATCH_PROJECT": "shop.live"}), ("--settings shop.live", {"DJANGO_SETTINGS_MODULE": "shop.settings"})],
)
def test_the_other_ways_to_name_a_module(shop: Host, words: str, variables: dict[str, str]) -> None:
    assert "not FENCEWATCH_PROJECT=shop.settings" in shop.fencewatch("sync_job_types", *words.split(), **variables)
    assert shop.records("loaded")[-1] == {"settings": "shop.live"}


@pytest.mark.long
def test_doctor_checks_the_exported_module(shop: Host) -> None:
    assert "ok     project: shop.live " in shop.fencewatch("doctor", status=None, **LIVE)


@pytest.mark.parametrize("command", ["setup", "worker", "doctor", "drill", "sync_job_types", "readiness"])
def test_two_exported_modules_that_differ_are_refused_by_name(shop: Host, command: str) -> None:
    said = shop.fencewatch(command, status=1, FENCEWATCH_PROJECT="shop.settings", **LIVE)
    assert "FENCEWATCH_PROJECT is shop.settings, but DJANGO_SETTINGS_MODULE is shop.live" in said
