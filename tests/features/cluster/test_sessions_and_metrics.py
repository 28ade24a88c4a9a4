"""What the pages keep between requests, with three databases."""

import re
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from django.conf import settings
from django.test import Client, override_settings

from fencewatch.dashboard.pages.status import metrics
from fencewatch.dashboard.people import sessions
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.people import add_person, signed_in
from tests.fixtures.several import Three


def test_without_any_database_pages_say_so_and_nobody_is_signed_out(three: Three) -> None:
    omar = signed_in(add_person("omar", None))
    omar.raise_request_exception = False
    with three.away("main"), three.away("east"), three.away("west"):
        page, health = omar.get("/"), omar.get("/health/")
    assert (page.status_code, page["Refresh"]) == (503, "10")
    assert omar.get("/").status_code == 200
    assert health.status_code == 503


def test_a_database_that_lacks_a_session_signs_nobody_out_by_answering_first(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = signed_in(add_person("omar", None)).cookies[settings.SESSION_COOKIE_NAME].value
    for added_later in ("east", "west"):
        three.superusers[added_later].execute("DELETE FROM django_session")
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 0)
    monkeypatch.setattr(sessions, "SECONDS", 60)
    with ThreadPoolExecutor() as threads, three.superusers["main"].transaction():
        three.superusers["main"].execute("LOCK django_session")
        loaded = threads.submit(sessions.SessionStore(key).load)
        wait([loaded], timeout=1)
    assert loaded.result()


def test_each_database_has_its_own_metrics(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    add_job_type()
    three.add_tenant("tenant-orient", label="Orient", to="east")
    with shards.on_shard("east"):
        make_item(State.UNKNOWN, "tenant-orient")
    monkeypatch.setattr(metrics, "CACHE_SECONDS", 600)
    monkeypatch.setattr(metrics, "kept", metrics._Cache())
    prometheus = Client(headers={"Authorization": "Bearer token"})
    with override_settings(METRICS_TOKEN="token"):
        answers = [prometheus.get(address) for address in ("/metrics", "/in/east/metrics")]
    assert [re.findall(r"fencewatch_unknown_items\{.*test.job.*\} (\d+)", one.text) for one in answers] == [
        ["0"],
        ["1"],
    ]
