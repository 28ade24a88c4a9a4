import json
import time
from collections import Counter
from typing import Any
from uuid import uuid4

import pytest
from django.db import connections
from django.test import Client
from django.urls import reverse

from fencewatch.workitems.features.shadow.facts import Facts
from fencewatch.workitems.features.shadow.ledger import Count
from fencewatch.workitems.features.shadow.record import Record, TakenOver, name_of
from tests.factories.celery_events import Teller
from tests.factories.people import add_person, signed_in

BROKER = "redis://cache:6379/0"
ID = "0b9ad2a1-9a3c-4c53-b7dd-3c2b2d9bd7a1"
FACTS = Facts(redelivery_seconds=20, acked_late=("shop.invoice", "shop.export"), workers=2, events_per_second=14.2)


@pytest.fixture
def client(tenants: tuple[str, str]) -> Client:
    return signed_in(add_person("noor", tenants[0]))


@pytest.fixture
def record(database: Any) -> Record:
    record = Record(BROKER)
    assert record.begin()
    record.report(FACTS, sees_all=True, is_whole=True)
    return record


def write(record: Record) -> None:
    """An operation that ran twice, one with an id of the application's own that was lost, and a clean task."""
    teller, now = Teller(), time.monotonic()
    teller.ledger.acked_late = FACTS.acked_late
    teller.tell(
        *teller.run(ID, now - 100, now - 55, "a@shop"),
        *teller.run(ID, now - 80, now - 35, "b@shop"),
        *teller.run("invoice of canary-customer", now - 90, worker="c@shop", task="shop.mail"),
        *teller.run("clean", now - 90, now - 78, task="shop.export"),
    )
    teller.ledger.process_ended("c@shop", at=now - 60)
    counts, findings = teller.found(now)
    record.add(counts, list(findings.values()), FACTS)


def shown(client: Client) -> str:
    return " ".join(client.get(reverse("shadow")).content.decode().split())


def clean_since(superuser: Any, task: str) -> Any:
    return superuser.execute("SELECT fencewatch.shadow_clean_since(%s)", [task]).fetchone()[0]


def test_without_an_application_the_page_says_how_to_watch_one(client: Client) -> None:
    assert "fencewatch shadow redis://" in shown(client)


def test_the_page_says_what_happened_and_why(client: Client, record: Record) -> None:
    assert "No task has run yet" in shown(client)
    write(record)
    page = shown(client)
    for words in (ID, "Was lost", "a@shop", "b@shop", "45 s, succeeded", "Clean for", "Watched since"):
        assert words in page
    assert "A worker had it for 45 s, but the broker delivers a task again after 20 s." in page
    assert "A worker had one for 12 s, and after 20 s the broker delivers it again." in page
    assert "canary-customer" not in page


def test_only_random_ids_are_shown(record: Record) -> None:
    assert record.label(ID) == ID
    for own in ("invoice of canary-customer", ID.upper(), "6fa459ea-ee8a-3ca4-894e-db77e160355e"):
        assert record.label(own).startswith("id_")
    assert name_of("redis://ada:secret@cache:6379/0?password=x") == BROKER


def test_a_task_is_clean_since_its_last_finding_and_the_last_gap(record: Record, superuser: Any) -> None:
    assert clean_since(superuser, "shop.export") is None
    write(record)
    first = clean_since(superuser, "shop.export")
    assert first is not None
    assert clean_since(superuser, "shop.invoice") is not None

    superuser.execute(
        "UPDATE shadow_period SET watched_until = watched_until - interval '50 s', began_at = began_at - interval '1 h'"
    )
    superuser.execute("UPDATE shadow_task SET watched_since = watched_since - interval '50 min'")
    long_ago = clean_since(superuser, "shop.export")
    assert long_ago < first
    assert clean_since(superuser, "shop.invoice") > first - (first - long_ago) / 2  # because of the finding
    record.report(FACTS, sees_all=True, is_whole=True)
    write(record)
    assert clean_since(superuser, "shop.export") == long_ago

    superuser.execute("UPDATE shadow_period SET watched_until = watched_until - interval '61 s'")
    assert clean_since(superuser, "shop.export") is None
    record.report(FACTS, sees_all=False, is_whole=True)  # it is behind
    assert clean_since(superuser, "shop.export") is None
    record.report(FACTS, sees_all=True, is_whole=True)
    assert clean_since(superuser, "shop.export") is None  # it has not run since the gap
    write(record)
    assert clean_since(superuser, "shop.export") > first
    record.report(FACTS, sees_all=True, is_whole=False)  # events got lost
    assert clean_since(superuser, "shop.export") is None


OTHER = "redis://other:6379/0"


def rows(superuser: Any, columns: str, table: str, *, of: str = BROKER) -> list[Any]:
    found: list[Any] = superuser.execute(f"SELECT {columns} FROM {table} WHERE application = %s", [of]).fetchall()
    return sorted(found)


@pytest.fixture
def other(record: Record) -> Record:
    """The record of a second application, which has the same tasks."""
    made = Record(OTHER)
    assert made.begin()
    made.report(FACTS, sees_all=True, is_whole=True)
    write(record)
    write(made)
    return made


def test_applications_of_two_brokers_are_watched_apart(record: Record, other: Record, superuser: Any) -> None:
    for columns, table in (("task, runs, lost", "shadow_task"), ("task, lost", "shadow_finding")):
        assert rows(superuser, columns, table) == rows(superuser, columns, table, of=OTHER) != []

    since = [dict(rows(superuser, "task, watched_since", "shadow_task", of=name)) for name in (BROKER, OTHER)]
    other.report(FACTS, sees_all=True, is_whole=False)  # only the other one has lost events
    record.report(FACTS, sees_all=True, is_whole=True)
    assert [len(rows(superuser, "began_at", "shadow_period", of=name)) for name in (BROKER, OTHER)] == [1, 2]
    assert clean_since(superuser, "shop.export") == since[0]["shop.export"]
    write(record)
    write(other)
    assert dict(rows(superuser, "task, watched_since", "shadow_task")) == since[0]
    begun_anew = dict(rows(superuser, "task, watched_since", "shadow_task", of=OTHER))
    assert all(begun_anew[task] > at for task, at in since[1].items())
    assert clean_since(superuser, "shop.export") == begun_anew["shop.export"]

    other.end()
    assert rows(superuser, "watcher IS NULL", "shadow_application") == [(False,)]


def test_a_finding_counts_although_its_broker_is_not_watched_any_more(other: Record, superuser: Any) -> None:
    found_at = dict(rows(superuser, "task, last_finding_at", "shadow_task", of=OTHER))["shop.invoice"]
    superuser.execute(
        "UPDATE shadow_period SET watched_until = watched_until - interval '61 s' WHERE application = %s", [OTHER]
    )
    assert clean_since(superuser, "shop.invoice") == found_at


def test_time_in_which_the_watcher_is_behind_does_not_count(record: Record, superuser: Any) -> None:
    until = "SELECT watched_until FROM shadow_period ORDER BY began_at"
    before = superuser.execute(until).fetchall()
    record.report(FACTS, sees_all=False, is_whole=True)
    assert superuser.execute(until).fetchall() == before
    record.report(FACTS, sees_all=True, is_whole=False)  # a new period, since events got lost
    record.report(FACTS, sees_all=True, is_whole=True)
    (old, new) = superuser.execute(until).fetchall()
    assert [old] == before
    assert new > old


def test_what_is_known_later_about_a_run_is_no_new_run(record: Record, superuser: Any) -> None:
    write(record)
    before = rows(superuser, "task, runs, watched_since, last_run_at", "shadow_task")
    record.report(FACTS, sees_all=True, is_whole=False)
    record.add({task: Count(ended_late=1) for task, *_ in before}, [], FACTS)
    assert rows(superuser, "task, runs, watched_since, last_run_at", "shadow_task") == before
    write(record)
    after = rows(superuser, "task, runs, watched_since, last_run_at", "shadow_task")
    assert all(new[1:] > old[1:] and new[3] > old[3] for new, old in zip(after, before, strict=True))


def test_of_each_task_the_newest_thousand_findings_stay(record: Record, other: Record, superuser: Any) -> None:
    def put(*found: Any) -> None:
        superuser.execute(
            "SELECT put_shadow_findings(%(of)s, (SELECT watcher FROM shadow_application WHERE application = %(of)s),"
            " %(found)s)",
            {"of": BROKER, "found": json.dumps(found)},
        )

    def finding(**more: Any) -> dict[str, Any]:
        nothing = {"overlapped": False, "ended_late": False, "lost": False, "because": "", "runs": [{}, {}]}
        return {"finding_id": str(uuid4()), "task": "shop.invoice", "label": "x"} | nothing | more

    superuser.execute(
        "UPDATE shadow_finding SET found_at = found_at - interval '1 day' WHERE application = %s", [OTHER]
    )
    ((others, *_), *_) = before = rows(superuser, "finding_id, because", "shadow_finding", of=OTHER)
    silent = finding(lost=True, runs=[{}])
    put(silent)
    put(silent | {"lost": False})  # its worker answers again
    put(*(finding() for _ in range(1_000)))
    superuser.execute(
        "UPDATE shadow_finding SET found_at = now() WHERE application = %s OR task = 'shop.mail'", [OTHER]
    )
    put(finding(), finding(finding_id=str(others), because="not ours"))
    assert Counter(rows(superuser, "task", "shadow_finding")) == {("shop.invoice",): 1_000, ("shop.mail",): 1}
    assert rows(superuser, "finding_id, because", "shadow_finding", of=OTHER) == before


def test_one_process_watches_an_application(record: Record, superuser: Any) -> None:
    other = Record(BROKER)
    assert not other.begin()
    with pytest.raises(TakenOver):
        other.report(FACTS, sees_all=True, is_whole=True)
    superuser.execute("UPDATE shadow_application SET reported_at = reported_at - interval '11 s'")
    assert other.begin()
    with pytest.raises(TakenOver):
        record.report(FACTS, sees_all=True, is_whole=True)
    write(record)
    assert superuser.execute("SELECT count(*) FROM shadow_task").fetchone() == (0,)
    record.end()
    assert not record.begin()
    other.end()
    assert record.begin()
    assert record.begin()  # after its connection was cut


def test_old_findings_are_removed(record: Record, superuser: Any) -> None:
    write(record)
    superuser.execute("UPDATE shadow_finding SET found_at = found_at - interval '91 days' WHERE lost")
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.forget(10)")
    assert superuser.execute("SELECT lost FROM shadow_finding").fetchall() == [(False,)]
