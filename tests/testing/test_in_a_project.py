"""A project's own tests, in shop/, pass wherever the project runs them. Outside tests, nothing is dropped."""

import shutil
from pathlib import Path

import pytest

from tests.fixtures.host import Host

SHOP = Path(__file__).with_name("shop")
ON_SQLITE = """
    from shop.settings import *
    DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": BASE_DIR / "shop.sqlite3"}}
"""
SEVERAL_DATABASES = """
    from shop.settings import *
    DATABASES["replica"] = {**DATABASES["default"], "TEST": {"MIRROR": "default"}}
    DATABASES["archive"] = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
"""
SERIALIZED = """
    from django.test import TransactionTestCase
    from billing import tests

    class Serialized(tests.Twice, TransactionTestCase):
        serialized_rollback = True
"""
ENQUEUE = """
    from fencewatch.workitems.errors import NotSetUp
    try:
        note.enqueue(key="1", text="a")
    except NotSetUp as error:
        print("refused:", error)
"""


@pytest.fixture(scope="module")
def shop(shared_host: Host) -> Host:
    shutil.copy(SHOP / "jobs.py", shared_host.folder / "billing/jobs.py")
    shutil.copy(SHOP / "cases.py", shared_host.folder / "billing/tests.py")
    shared_host.write("accounts/jobs.py", "raise RuntimeError('the jobs.py of another library')")
    shared_host.write("shop/on_sqlite.py", ON_SQLITE)
    shared_host.write("shop/several.py", SEVERAL_DATABASES)
    shared_host.write("billing/serialized.py", SERIALIZED)
    return shared_host


def test_in_parallel_beside_a_real_installation_that_stays_untouched(shop: Host) -> None:
    shop.run("-W", "error", "manage.py", "test", "billing", "--parallel", "2", "--settings", "shop.several")
    assert shop.states() == {}


def test_on_sqlite_without_the_environment_file(shop: Host) -> None:
    said = shop.manage("test", "billing", "--settings", "shop.on_sqlite", FENCEWATCH_ENV_FILE="missing.env")
    assert said.count("on SQLite, tests cannot check row locks") == 1


@pytest.mark.long
def test_a_kept_database_starts_empty(shop: Host) -> None:
    run = ("test", "billing.tests.SharedData", "billing.serialized", "--keepdb")
    try:
        shop.manage(*run)
        shop.sql("INSERT INTO fencewatch_test_queue VALUES ('item', 'a', 'b', 0, '{}')", database="test_shop")
        shop.manage(*run)
    finally:
        shop.sql("DROP DATABASE test_shop")


def test_neither_the_test_environment_nor_the_name_of_a_database_makes_a_test(shop: Host) -> None:
    shop.sql("CREATE DATABASE test_real OWNER shop")
    in_a_shell = "\n    from django.test.utils import setup_test_environment; setup_test_environment()"
    assert shop.as_view(ENQUEUE + in_a_shell + ENQUEUE, SHOP_DATABASE="test_real").count("refused:") == 2


def test_outside_tests_sqlite_takes_no_jobs(host: Host) -> None:
    shutil.copy(SHOP / "jobs.py", host.folder / "billing/jobs.py")
    host.append("shop/settings.py", ON_SQLITE.strip().splitlines()[1].strip())
    assert "fencewatch.W010" in host.manage("migrate")
    assert "refused: Outside tests, Fencewatch needs PostgreSQL" in host.as_view(ENQUEUE)


@pytest.mark.long
def test_the_real_schema_on_request(shop: Host) -> None:
    shop.write(
        "billing/real.py",
        """
        from django.db import connection
        from django.test import TestCase
        from billing import jobs, tests

        class Real(tests.Producers):
            def test_the_table(self):
                jobs.note.enqueue(key="1", text="a")
                with connection.cursor() as cursor:
                    cursor.execute("SELECT operation_id FROM fencewatch.work_item")
                    assert cursor.fetchall() == [("billing.note/1",)]
                self.assertRaisesMessage(AssertionError, "TEST_SCHEMA", tests.run_jobs)
        """,
    )
    shop.sql("ALTER ROLE shop SUPERUSER")
    try:
        assert "Ran 5 tests" in shop.manage("test", "billing.real", FENCEWATCH_TEST_SCHEMA="1")
    finally:
        shop.sql("ALTER ROLE shop NOSUPERUSER")
