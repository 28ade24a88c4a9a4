"""Tests that import no helper of the stand-in queue get the real schema, and it is empty at the start of each."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.fixtures.host import Host
from tests.fixtures.warm import RUN_SECONDS

JOBS = """
    @job(harmless=True, owner="billing")
    def note(work, text): ...
"""
TWICE = """
    from django.db import connection
    from django.test import TestCase, TransactionTestCase
    from billing.jobs import note
    from fencewatch.workitems.errors import UnknownTenant

    class Twice:
        def test_one(self):
            assert note.enqueue(key="1", text=self.id()).outcome == "enqueued"
            with connection.cursor() as cursor:
                cursor.execute("SELECT count(*) FROM fencewatch.work_item")
                assert cursor.fetchall() == [(1,)]
                cursor.execute("SELECT DISTINCT tgenabled FROM pg_trigger WHERE tgname LIKE 'never%'")
                assert cursor.fetchall() == [("A",)]
        test_two = test_one

    class Flushed(Twice, TransactionTestCase): ...
    class FewApps(Twice, TransactionTestCase):
        available_apps = ["billing"]

    class Advice(TestCase):
        def test_a_late_import(self):
            from fencewatch.testing import run_jobs
            self.assertRaisesMessage(AssertionError, "Import it at the top", run_jobs)

        def test_an_unknown_tenant(self):
            with self.assertRaises(UnknownTenant) as raised:
                note.enqueue(key="1", tenant="west", text="a")
            assert "TEST_SCHEMA" in raised.exception.__notes__[0]
"""
ANY_TENANT = """
    from django.test import TransactionTestCase
    from billing.jobs import note
    %s

    class AnyTenant(TransactionTestCase):
        def test_it(self):
            note.enqueue(key="1", tenant="west", text="a")
            %s
"""


def add_the_tests(host: Host) -> Host:
    host.write_jobs(JOBS)
    shutil.copy(Path(__file__).with_name("shop") / "earlier.py", host.folder / "billing/earlier.py")
    host.write("billing/twice.py", TWICE)
    host.write("billing/plain.py", ANY_TENANT % ("", ""))
    return host


@pytest.fixture(scope="module")
def shop(shared_host: Host) -> Host:
    shared_host.sql("GRANT pg_read_all_data TO shop; ALTER ROLE shop BYPASSRLS")  # to read the table of items
    return add_the_tests(shared_host)


def manage_in_a_new_program(host: Host, first: str, words: str) -> None:
    run = f"import django.core.management as m; m.execute_from_command_line('manage.py {words}'.split())"
    host.write("start.py", f"if __name__ == '__main__':\n    {first}\n    {run}")
    environment = host.environment | {"DJANGO_SETTINGS_MODULE": "shop.settings"}
    subprocess.run([sys.executable, "start.py"], cwd=host.folder, env=environment, check=True, timeout=RUN_SECONDS)


def test_earlier_tests_pass_unchanged_and_no_test_sees_the_jobs_of_another(shop: Host) -> None:
    shop.write("accounts/jobs.py", "print('the jobs.py of another library')")
    said = shop.manage("test", "billing.earlier.RolledBack", "billing.twice", "--parallel", "2")
    assert "Ran 9 tests" in said
    assert "another library" not in said
    assert shop.states() == {}


@pytest.mark.long
def test_in_spawned_processes_and_a_kept_database(shop: Host) -> None:
    spawn = "import multiprocessing; multiprocessing.set_start_method('spawn')"
    shop.write("billing/helped.py", ANY_TENANT % ("from fencewatch.testing import run_jobs", "assert run_jobs()"))
    try:
        manage_in_a_new_program(shop, spawn, "test billing.twice --parallel 2 --keepdb")
        manage_in_a_new_program(shop, spawn, "test billing.plain billing.helped --parallel 2 --keepdb")
    finally:
        for name in ("test_shop", "test_shop_1", "test_shop_2"):
            shop.sql(f"DROP DATABASE IF EXISTS {name}")


@pytest.mark.long
@pytest.mark.parametrize(
    ("imports", "helper"),
    [
        ("from fencewatch.testing import run_jobs as run", "run"),
        ("from fencewatch.testing import *", "run_jobs"),
        ("from fencewatch import testing as jobs", "jobs.run_jobs"),
        ("import fencewatch.testing", "fencewatch.testing.run_jobs"),
    ],
)
def test_each_form_of_import_selects_the_stand_in(shop: Host, imports: str, helper: str) -> None:
    shop.write("billing/imported.py", ANY_TENANT % (imports, f"assert len({helper}()) == 1"))
    assert "Ran 1 test" in shop.manage("test", "billing.imported")


@pytest.mark.long
def test_the_option_selects_the_stand_in(shop: Host) -> None:
    assert "Ran 1 test" in shop.manage("test", "billing.plain", FENCEWATCH_TEST_SCHEMA="0")


@pytest.mark.long
def test_a_role_that_can_create_neither_a_database_nor_the_schema_gets_the_stand_in(host: Host) -> None:
    add_the_tests(host).sql("ALTER ROLE shop NOCREATEDB")
    host.sql("CREATE DATABASE test_shop")
    host.sql("GRANT CREATE ON SCHEMA public TO shop", database="test_shop")
    assert "these tests use the stand-in queue" in host.manage("test", "billing.plain", "--keepdb")


@pytest.mark.long
@pytest.mark.parametrize("name", ["shop", "postgres"])
def test_an_installation_is_never_emptied_although_tests_run_in_it(host: Host, name: str) -> None:
    add_the_tests(host).as_view("note.enqueue(key='real', text='a')")
    host.append("shop/settings.py", 'DATABASES["default"]["TEST"] = {"NAME": "shop"}')
    host.write("billing/nothing.py", ANY_TENANT.replace("note.enqueue", "dict") % ("", ""))
    assert "Ran 1 test" in host.manage("test", "billing.nothing", "--keepdb", SHOP_DATABASE=name)
    assert host.states() == {"queued": 1}
