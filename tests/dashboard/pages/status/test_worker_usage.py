"""The Workers page shows which job types hold a worker's slots and connections, and which are starved."""

import copy
import math
from typing import Any

import pytest
from django.db import connections
from django.test import Client

from fencewatch.workitems.worker import presence
from tests.factories.items import add_job_type
from tests.factories.people import add_person, signed_in
from tests.factories.worker_reports import STARVING, pass_minutes, report_usage, report_work

CONNECTIONS, SLOTS = 'id="lacks-connections"', 'id="lacks-slots"'
COLUMN = 'class="c-usage"'


@pytest.fixture
def client(tenants: tuple[str, str]) -> Client:
    add_job_type()
    return signed_in(add_person("noor", None))


def shown(client: Client) -> str:
    response = client.get("/workers/")
    assert response.status_code == 200
    return " ".join(response.content.decode().split())


def test_a_worker_shows_the_share_of_each_job_type_with_the_largest_first(client: Client) -> None:
    report_usage(STARVING | {"starved": {}})
    report_work("older/2/bbbb")
    body = shown(client)
    assert "10 of 50 slots, 10 of 10 connections" in body
    assert body.index("billing.newsletter: 6 slots, 6 connections, <strong>2 hung") < body.index("billing.invoice: 4")
    assert "Starved" not in body


@pytest.mark.parametrize(
    ("lacks", "remedy", "other"),
    [
        ("slots", "--concurrency", "FENCEWATCH_WORKER_CONNECTIONS"),
        ("connections", "FENCEWATCH_WORKER_CONNECTIONS", "--concurrency"),
    ],
)
def test_workers_that_lack_the_same_share_one_warning(client: Client, lacks: str, remedy: str, other: str) -> None:
    report_usage(STARVING | {"starved": {"billing.book": lacks}}, "a/1/aaaa")
    report_usage(STARVING | {"starved": {"billing.book": lacks, "<i>mail": lacks}}, "b/1/bbbb")
    report_usage(STARVING | {"starved": {}}, "c/1/cccc")
    body = shown(client)
    assert body.count(f'id="lacks-{lacks}">&lt;i&gt;mail, billing.book cannot start') == 1
    for words in ("on 2 workers", "billing.newsletter</strong> (12)", "4 of their handlers", remedy):
        assert words in body
    assert body.count(f"billing.book lacks {lacks}") == 2
    assert other not in body
    assert "<i>" not in body


def test_a_user_of_some_tenants_sees_no_usage(client: Client, tenants: tuple[str, str]) -> None:
    member = signed_in(add_person("ada", tenants[0]))
    report_usage(STARVING)
    for words in (COLUMN, "billing."):
        assert (words in shown(client), words in shown(member)) == (True, False)
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT has_column_privilege('fencewatch.worker_presence', 'usage', 'SELECT')")
        assert cursor.fetchone() == (False,)


@pytest.mark.parametrize("then", ["falls silent", "ends", "reports none"])
def test_an_outdated_usage_is_not_shown(client: Client, superuser: Any, then: str) -> None:
    report_usage(STARVING)
    assert CONNECTIONS in shown(client)
    if then == "falls silent":
        pass_minutes(superuser, 1)
    elif then == "ends":
        presence.report_end("host/1/aaaa", using="worker")
    else:
        report_work()
    assert CONNECTIONS not in shown(client)


def test_a_malformed_usage_hides_only_itself(client: Client) -> None:
    malformed = [
        *("null", "[]", '"text"', "{}", "1e9999", "[" * 5_000 + "]" * 5_000),
        *(STARVING | {"slots": wrong} for wrong in ("50", -1, 1.5, True, None, 10**30)),
        *(STARVING | {"job_types": wrong} for wrong in ([], {"a": 1}, {"a": {}}, {"a": []})),
        STARVING | {"starved": ["billing.book"]},
        STARVING | {"padding": "x" * 200_000},
    ]
    for number, usage in enumerate(malformed):
        report_usage(usage, f"bad/{number}/aaaa")
    report_usage(STARVING | {"later": 1, "starved": {"a": "memory", "b": {}, "c": "slots"}}, "good/1/bbbb")
    body = shown(client)
    assert body.count(">bad</th>") == len(malformed)
    assert (body.count('class="shares"'), body.count("</span> c lacks"), body.count(" lacks ")) == (1, 1, 1)
    assert (SLOTS in body, CONNECTIONS in body) == (True, False)


def test_only_a_change_of_the_starved_job_types_is_reported_at_once(
    client: Client, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(presence, "REPORT_SECONDS", math.inf)
    worker = presence.Presence("host/1/aaaa", [], slots=50)
    usage: dict[str, Any] = copy.deepcopy(STARVING)

    def stored() -> Any:
        worker.report(held=0, rate=0, sleeps=False, usage=usage)
        return superuser.execute("SELECT usage FROM worker_presence").fetchone()[0]

    assert stored() == STARVING
    usage["job_types"].clear()
    assert stored() == STARVING
    usage["starved"].clear()
    assert stored() == usage
