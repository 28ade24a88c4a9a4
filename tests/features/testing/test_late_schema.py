"""A test database gets the real schema when a test first needs it, with variables alone as with fencewatch.env."""

from textwrap import dedent, indent

import pytest

from tests.fixtures.host import WATCH_PROCESSES, Host

JOBS = """
    @job(harmless=True, owner="billing")
    def note(work, text): ...
"""
START = """
import psycopg
from django.db import connection
from django.test import TestCase, TransactionTestCase
from billing.jobs import note
from billing.models import Tenant
from fencewatch.workitems.errors import UnknownTenant

def has_schema():
    with psycopg.connect(**connection.get_connection_params()) as other:
        return other.execute("SELECT to_regnamespace('fencewatch') IS NOT NULL").fetchone()[0]

class Case(%s):
    def test_it(self):
"""
FUNCTION = """
    from django.db import migrations

    class Migration(migrations.Migration):
        dependencies = [("billing", "0001_initial")]
        operations = [migrations.RunSQL(
            "CREATE FUNCTION home() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN fencewatch.tenant_of(NULL); END'"
        )]
"""


@pytest.fixture(scope="module")
def shop(shared_host: Host) -> Host:
    shared_host.write_jobs(JOBS)
    shared_host.append("shop/settings.py", WATCH_PROCESSES)
    return shared_host


def run_test(host: Host, body: str, *, base: str = "TestCase", **variables: str) -> None:
    host.write("billing/case.py", START % base + indent(dedent(body), " " * 8))
    assert "Ran 1 test" in host.manage("test", "billing.case", **variables)


def test_a_test_that_uses_no_job_installs_nothing_and_starts_no_process(shop: Host) -> None:
    before = shop.records("process")
    run_test(shop, "Tenant.objects.create(); assert not has_schema()")
    assert shop.records("process") == before


def test_the_first_enqueue_installs_it_also_while_the_test_holds_a_snapshot(shop: Host) -> None:
    body = """
        Tenant.objects.bulk_create([Tenant(name="a"), Tenant(name="b")])
        assert not has_schema()
        for tenant in Tenant.objects.iterator(chunk_size=1):
            with self.assertNumQueries(0):
                assert note.enqueue(key=tenant.name, text="a").outcome == "enqueued"
        self.assertRaises(UnknownTenant, note.enqueue, key="1", tenant="west", text="a")
        assert has_schema()
    """
    run_test(shop, body, **shop.as_container())
    assert shop.states() == {}


@pytest.mark.long
def test_the_first_statement_that_names_it_installs_it(shop: Host) -> None:
    body = """
        assert not has_schema()
        with connection.cursor() as cursor:
            cursor.execute("SELECT fencewatch.tenant_of(NULL)")
            assert cursor.fetchall() == [("test",)]
    """
    run_test(shop, body)


@pytest.mark.long
@pytest.mark.parametrize(
    ("base", "variables"),
    [
        ("TransactionTestCase", {}),
        ("TestCase", {"FENCEWATCH_TEST_SCHEMA": "1"}),
        ("TestCase", {"PGOPTIONS": r"-c default_transaction_isolation=repeatable\ read"}),
    ],
)
def test_it_is_there_from_the_start_where_waiting_would_show(shop: Host, base: str, variables: dict[str, str]) -> None:
    run_test(shop, "assert has_schema()", base=base, **variables)


@pytest.mark.long
def test_it_is_there_from_the_start_for_a_function_of_the_project_that_uses_it(host: Host) -> None:
    host.write_jobs(JOBS)
    host.write("billing/migrations/0002_home.py", FUNCTION)
    run_test(host, "connection.cursor().execute('SELECT home()')")


def test_the_first_enqueue_installs_it_whatever_the_test_has_patched(shop: Host) -> None:
    body = """
        import contextlib, os
        from unittest import mock
        with contextlib.chdir("/"), mock.patch.dict(os.environ, clear=True):
            with mock.patch("subprocess.run"), mock.patch("subprocess.Popen"):
                note.enqueue(key="one", text="a")
        assert has_schema()
    """
    run_test(shop, body)
