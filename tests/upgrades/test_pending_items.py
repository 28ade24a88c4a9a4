"""Jobs at the presets' providers keep their keys and definitions, and what was pending at an upgrade ends rightly."""

import json
import shutil
from pathlib import Path

import pytest
from django.conf import settings
from django.core.management import call_command

from fencewatch.demo import servers
from fencewatch.workitems.db.tenancy import add_tenant, install_context_key
from tests.factories import provider_stories as stories
from tests.factories.jobs import make_due
from tests.factories.provider_stories import STORIES, Teller, at_stripe
from tests.factories.replies_server import serving
from tests.fixtures.cluster import TENANTS
from tests.fixtures.processes import wait_until
from tests.upgrades.hosts import Hosts
from tests.upgrades.releases import FORMATS, code_of

pytestmark = [pytest.mark.long, pytest.mark.programs]
NORTH = next(iter(TENANTS))
TOLD = {
    **{
        name: STORIES[name]
        for name in (
            *("a second card pays", "a seller's payout is paid", "an order's capture is declined later"),
            *("two payouts are paid", "a payout is returned", "a payout on the last page fails"),
        )
    },
    "a refund succeeds": at_stripe("POST /v1/refunds", "refund", "/v1/refunds/re", "pending", "succeeded"),
    "a refund is cancelled": at_stripe(
        "POST /v1/refunds", "refund", "/v1/refunds/re", "pending", "canceled", end=stories.failed("canceled")
    ),
    "a quote was accepted": at_stripe("POST /v1/quotes/qt_#/accept", "quote", "/v1/quotes/qt", "accepted", "accepted"),
    "a subscription expires": at_stripe(
        *("POST /v1/subscriptions", *stories.SUBSCRIPTION, "incomplete", "incomplete_expired"),
        end=stories.failed("incomplete_expired"),
    ),
}
ENQUEUE = """
import django, json, sys
django.setup()
from preset_jobs import JOBS
for provider, key, arguments in json.loads(sys.argv[2]):
    JOBS[provider].enqueue(tenant=sys.argv[1], key=key, **arguments)
"""


def test_items_that_are_pending_at_the_upgrade_end_rightly_without_another_call(database, superuser, tmp_path):
    hosts, teller = Hosts(release=code_of(FORMATS[3]), database=database, folder=tmp_path), Teller(TOLD)
    shutil.copy(Path(stories.__file__).with_name("preset_jobs.py"), tmp_path)
    (tmp_path / "enqueue_all.py").write_text(ENQUEUE)
    superuser.execute("DROP SCHEMA fencewatch CASCADE")
    hosts.run("migrate")
    install_context_key(key=settings.CONTEXT_KEY)
    add_tenant(tenant_id=NORTH)
    definitions = "SELECT name, fingerprint, system, moved_at FROM job_type ORDER BY name"
    keys = "SELECT idempotency_key FROM work_item ORDER BY item_id"

    with serving() as server:
        server.answer = teller.answer
        variables = {"FENCEWATCH_JOB_MODULES": "preset_jobs", "PROVIDER_URL": server.url}

        def work_until(release, is_over):
            worker = hosts.start(release, "fencewatch", "worker", **variables)
            try:
                wait_until(
                    lambda: not hosts.ask(f"SELECT FROM work_item WHERE NOT ({is_over})"), what=is_over, process=worker
                )
            finally:
                servers.end(worker, seconds=120)

        items = json.dumps([(story.provider, name, teller.arguments(name)) for name, story in TOLD.items()])
        for command in (("fencewatch", "sync_job_types"), ("enqueue_all", NORTH, items)):
            assert hosts.start("old", *command, **variables).wait(300) == 0, hosts.log("old")
        teller.holds_back = True
        work_until("old worker", "pending_since IS NOT NULL")
        before = hosts.ask(definitions), hosts.ask(keys)

        call_command("migrate", verbosity=0)
        teller.holds_back = False
        make_due(superuser)
        work_until("new worker", "state NOT IN ('queued', 'claimed')")

    assert teller.results(superuser) == teller.expected()
    assert (hosts.ask(definitions), hosts.ask(keys)) == before
