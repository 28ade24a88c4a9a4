"""A project's own tests, in shop/, pass wherever the project runs them. Outside tests, nothing is dropped."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.fixtures.host import Host
from tests.fixtures.warm import RUN_SECONDS

SHOP = Path(__file__).with_name("shop")
ON_SQLITE = """
    from shop.settings import *
    DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": BASE_DIR / "shop.sqlite3"}}
"""
SEVERAL_DATABASES = """
    import warnings; warnings.simplefilter("error")
    from shop.settings import *
    DATABASES["replica"] = {**DATABASES["default"], "TEST": {"MIRROR": "default"}}
    DATABASES["archive"] = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
"""
WITH_TASKS = """
    from shop.settings import *
    TASKS = {"default": {"BACKEND": "fencewatch.tasks.Backend"}}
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


def add_the_tests(host: Host) -> Host:
    shutil.copy(SHOP / "jobs.py", host.folder / "billing/jobs.py")
    shutil.copy(SHOP / "cases.py", host.folder / "billing/tests.py")
    return host


@pytest.fixture(scope="module")
def shop(shared_host: Host) -> Host:
    add_the_tests(shared_host)
    shared_host.write("accounts/jobs.py", "raise RuntimeError('the jobs.py of another library')")
    shared_host.write("shop/on_sqlite.py", ON_SQLITE)
    shared_host.write("shop/several.py", SEVERAL_DATABASES)
    shared_host.write("billing/serialized.py", SERIALIZED)
    return shared_host


def test_in_parallel_beside_a_real_installation_that_stays_untouched(shop: Host) -> None:
    shop.manage("test", "billing", "--parallel", "2", "--settings", "shop.several")
    assert shop.states() == {}


def test_on_sqlite_without_the_environment_file(shop: Host) -> None:
    said = shop.manage("test", "billing", "--settings", "shop.on_sqlite", FENCEWATCH_ENV_FILE="missing.env")
    assert said.count("on SQLite, tests cannot check row locks") == 1


def test_with_fixtures_a_live_server_a_frozen_clock_and_tasks(shop: Host) -> None:
    shutil.copy(SHOP / "surroundings.py", shop.folder / "billing")
    shop.write("billing/fixtures/tenant.json", '[{"model": "billing.tenant", "pk": 1, "fields": {"name": "ada"}}]')
    shop.write("shop/with_tasks.py", WITH_TASKS)
    assert "Ran 10 tests" in shop.manage("test", "billing.surroundings", "--settings", "shop.with_tasks")


@pytest.mark.long
@pytest.mark.parametrize("settings", ["shop.settings", "shop.on_sqlite"])
def test_without_the_app_an_enqueue_names_the_fix(shop: Host, settings: str) -> None:
    shop.write("shop/no_app.py", f"from {settings} import *\nINSTALLED_APPS.remove('fencewatch')")
    said = shop.manage("test", "billing.tests.AllDatabases.test_one", "--settings", "shop.no_app", status=1)
    assert 'To test jobs, add "fencewatch" to INSTALLED_APPS.' in said


@pytest.mark.long
@pytest.mark.parametrize("settings", ["shop.settings", "shop.on_sqlite"])
def test_in_spawned_processes_as_on_macos(shop: Host, settings: str) -> None:
    code = """if __name__ == "__main__":
        import multiprocessing, django.core.management
        multiprocessing.set_start_method("spawn")
        django.core.management.execute_from_command_line("manage.py test billing --parallel 2".split())
    """
    shop.write("spawn.py", code)
    environment = shop.environment | {"DJANGO_SETTINGS_MODULE": settings}
    subprocess.run([sys.executable, "spawn.py"], cwd=shop.folder, env=environment, check=True, timeout=RUN_SECONDS)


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
    add_the_tests(host).append("shop/settings.py", ON_SQLITE.strip().splitlines()[1].strip())
    assert "fencewatch.W010" in host.manage("migrate")
    assert "refused: Outside tests, Fencewatch needs PostgreSQL" in host.as_view(ENQUEUE)


@pytest.mark.long
def test_the_real_schema_on_request(host: Host) -> None:
    add_the_tests(host).write(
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
    host.sql("ALTER ROLE shop SUPERUSER")
    assert "Ran 5 tests" in host.manage("test", "billing.real", FENCEWATCH_TEST_SCHEMA="1")
