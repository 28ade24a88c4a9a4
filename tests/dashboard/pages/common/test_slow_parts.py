"""When the query for one part of a page times out, the page names that part and shows the rest."""

from typing import Any

import pytest
from django.db import connections
from django.test import Client

from fencewatch.workitems.states import State
from tests.factories.history import old_snapshot
from tests.factories.items import add_job_type, make_item
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in
from tests.fixtures.cluster import Cluster, Database


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Client:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    make_item(State.QUARANTINED, tenants[0], "strange")
    return signed_in(add_person("ada", None))


def beside_lock(superuser: Any, table: str, client: Client, address: str, **headers: str) -> Any:
    with connections["default"].cursor() as cursor:
        cursor.execute("SET lock_timeout = '20ms'")  # so the test need not wait for the limit of a part
    with superuser.transaction():
        superuser.execute(f"LOCK TABLE {table}")
        return client.get(address, headers=headers)


@pytest.mark.parametrize(
    ("table", "address", "name", "rest"),
    [
        ("minute_total", "/", "does not show the rates .", "Oldest unknown"),
        ("waiting_count", "/", "does not show unknown, quarantined and failed items .", "Stalled 0"),
        ("taken_cause", "/", "does not show who has taken each cause .", "Unknown test.job"),
        ("task_run", "/", "does not show late tasks .", "Unknown test.job"),
        ("rollup", "/", "does not show the charts .", "Takeover rate"),
        ("outbox", "/", "does not show outcomes that were not sent .", "Unknown test.job"),
        ("work_item", "/", "claimed and stalled items; queued items", "No worker"),
        ("waiting_count", "/work/", "Items, not counted in time", "2 shown"),
        ("waiting_count", "/inbox/", "does not show invalid payloads .", "Decisions for"),
        ("work_item", "/workers/", "does not show the claims of each worker .", "Workers"),
        ("batch", "/", "batches; batches that do not move; the next steps .", "Requests ? to decide"),
        ("twin", "/work/{}/", "does not show answers, requests and references; what you may do .", "Timeline"),
        ("twin", "/inbox/", "does not show suspected duplicates .", "1 test.job"),
        (
            "work_event",
            "/work/{}/",
            "the history; answers, requests and references; what you may do .",
            "Nobody knows whether",
        ),
    ],
)
def test_a_page_names_what_it_leaves_out_and_never_calls_that_calm(
    ada: Client, superuser: Any, tenants: tuple[str, str], table: str, address: str, name: str, rest: str
) -> None:
    address = address.format(digest_of(tenants[0]))
    answer = beside_lock(superuser, table, ada, address)
    assert answer.status_code == 200
    assert name in text(answer)
    assert rest in text(answer)
    calm = (
        "All clear",
        "No item needs",
        "Nothing to decide",
        "None.",
        "Read only",
        "No more automatic",
    )
    assert not [words for words in calm if words in text(answer)]
    whole = ada.get(address, headers={"HX-Request": "true", "If-None-Match": answer["ETag"]})
    assert whole.status_code == 200
    assert name not in text(whole)


def test_a_list_without_its_items_keeps_its_filters_and_an_open_one_keeps_its_rows(ada: Client, superuser: Any) -> None:
    answer = beside_lock(superuser, "work_item", ada, "/work/?type=test.job")
    assert "This page does not show the items." in text(answer)
    assert '<option value="test.job" selected>' in answer.text
    poll = beside_lock(superuser, "work_item", ada, "/work/", hx_request="true")
    assert (poll.status_code, poll["Fencewatch-Fault"]) == (503, "The database took too long")


def test_an_old_snapshot_is_named_even_if_it_makes_the_work_table_too_slow(
    ada: Client, superuser: Any, cluster: Cluster, database: Database
) -> None:
    with old_snapshot(cluster, database):
        connections["keeper"].cursor().execute("SELECT fencewatch.note_snapshots()")
        superuser.execute("UPDATE held_snapshot SET since = since - interval '1 hour'")
        assert "monthly report" in text(beside_lock(superuser, "work_item", ada, "/"))


def test_an_unchanged_poll_is_answered_without_the_count_of_requests(ada: Client, superuser: Any) -> None:
    path = "/work/?state=succeeded"  # the next step of an open item reads the batches too
    for _ in range(2):  # the ETag changes once a minute
        poll = {"HX-Request": "true", "If-None-Match": ada.get(path)["ETag"]}
        answer = beside_lock(superuser, "batch", ada, path, **poll)
        if answer.status_code == 304:
            break
    assert (answer.status_code, answer["Fencewatch-To-Decide"]) == (304, "?")
    assert ada.get(path, headers=poll)["Fencewatch-To-Decide"] == "0"
