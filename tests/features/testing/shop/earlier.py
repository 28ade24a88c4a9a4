"""A project's tests from before the stand-in queue, which rely on the real schema."""

# ruff: noqa: F403, F405, PT027 - as a project may have written them

import hashlib

from billing.jobs import note
from billing.models import Tenant
from django.core.management import call_command
from django.db import connection
from django.test import TestCase, TransactionTestCase

from fencewatch import testing
from fencewatch.testing import *
from fencewatch.workitems.errors import UnknownTenant

BODY = b'{"text":"a","version":1}'
TRIGGER = f"""
    CREATE FUNCTION welcome() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM fencewatch.submit(NULL, ARRAY['billing.note/' || NEW.name],
            ARRAY['\\x{hashlib.sha256(BODY).hexdigest()}'::bytea], ARRAY['billing.note'], ARRAY[NULL::timestamptz],
            ARRAY['{BODY.decode()}'::bytea], NULL);
        RETURN NEW;
    END $$;
    CREATE TRIGGER welcome AFTER INSERT ON {Tenant._meta.db_table} FOR EACH ROW EXECUTE FUNCTION welcome()
"""


def assert_enqueued(key):
    with connection.cursor() as cursor:
        cursor.execute("SELECT state FROM fencewatch.work_item WHERE operation_id = %s", [f"billing.note/{key}"])
        assert cursor.fetchall() == [("queued",)]


class Producers(testing.ProducerTests, TestCase):
    def produce(self, intent, tenant, changed=False):
        note.enqueue(key=intent, tenant=tenant, text=str(changed))


class RolledBack(TestCase):
    def test_the_table(self):
        with self.assertNumQueries(0):
            note.enqueue(key="1", text="a")
        assert_enqueued("1")

    def test_a_trigger(self):
        connection.cursor().execute(TRIGGER)
        Tenant.objects.create(name="ada")
        assert_enqueued("ada")
        assert note.enqueue(key="ada", text="a").outcome == "replay"

    def test_an_unknown_tenant(self):
        self.assertRaises(UnknownTenant, note.enqueue, key="1", tenant="west", text="a")
        assert ProducerTests.tenants[0] == "test"


class Flushed(TransactionTestCase):
    def test_a_migration_keeps_the_jobs(self):
        note.enqueue(key="before", text="a")
        call_command("migrate", verbosity=0)
        assert_enqueued("before")
